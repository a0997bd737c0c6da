"""A job context for calling a handler directly, without a database."""

import time
from collections.abc import Mapping, Sequence
from itertools import count
from typing import Any, Self

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.schedules.occurrence_header import JobOccurrence
from django_pgbroker.domain.stops import Stop, StopKind
from django_pgbroker.domain.workflows.parent_results import ParentResult, ParentResults
from django_pgbroker.store.progress import CURSOR
from django_pgbroker.testing.link import RecordingLink
from django_pgbroker.worker.handlers.context import JobContext, running_job
from django_pgbroker.worker.handlers.steps import StepStore

_ids = count(1)


class _Memory(StepStore):
    """Keep steps in memory, as an atomic job does."""

    def __init__(self, link: RecordingLink, saved: Mapping[str, Any]) -> None:
        super().__init__(0, 0, link, "", get_settings().result_limit_bytes, is_atomic=True)
        self._is_read = True
        for name, value in saved.items():
            self.store(name, value)

    @property
    def steps(self) -> dict[str, Any]:
        return {name: value for name, value in self._known.items() if name != CURSOR}

    def _is_in_transaction(self) -> bool:
        return False


class FakeJobContext(JobContext):
    """A `JobContext` that needs no database. Each argument sets the attribute of the same name.

    Inside `with FakeJobContext()`, `current_job()` returns the context.

    Args:
        results: The results of the job's dependencies, as a list or as a dict by name.
        steps: The results of the steps that an earlier attempt finished, by name.

    Attributes:
        progress_reports (list): The `(done, total, stage)` of each call to `progress()`.

    Examples:
        ```python
        ctx = FakeJobContext(attempt=2, steps={"download": "report.csv"})
        import_report(url, ctx=ctx)
        ```
    """

    def __init__(
        self,
        *,
        job_type: str = "test",
        queue: str = "default",
        tenant: str = DEFAULT_TENANT,
        attempt: int = 1,
        max_attempts: int = 3,
        correlation_id: str | None = None,
        headers: Mapping[str, Any] | None = None,
        results: Sequence[Any] | Mapping[str, Any] = (),
        signals: Mapping[str, Any] | None = None,
        steps: Mapping[str, Any] | None = None,
        cursor: Any = None,
        occurrence: JobOccurrence | None = None,
    ) -> None:
        job_id = next(_ids)
        claim = ClaimedJob._make([None] * len(ClaimedJob._fields))._replace(
            id=job_id, lease_token=job_id, attempt=attempt, max_attempts=max_attempts, correlation_id=correlation_id
        )
        self._recorder = link = RecordingLink(time.time)
        self._saved = _Memory(link, {**(steps or {}), CURSOR: cursor})
        super().__init__(claim, job_type, queue, tenant, link=link, make_step_store=lambda _: self._saved, database="")
        self.headers = dict(headers or {})
        self.signals = dict(signals or {})
        self.occurrence = occurrence
        self.results = _make_results(results)
        self.progress_reports = link.reports

    @property
    def steps(self) -> dict[str, Any]:
        """The results of all finished steps, by name."""
        return self._saved.steps

    def request_stop(self) -> None:
        """Ask the handler to stop, as a worker does when it shuts down."""
        self._recorder.stop = Stop(StopKind.DRAINING, "stop requested by the test")

    def __enter__(self) -> Self:
        self._token = running_job.set(lambda: self)
        return self

    def __exit__(self, *_: object) -> None:
        running_job.reset(self._token)


def _make_results(results: Sequence[Any] | Mapping[str, Any]) -> ParentResults:
    """Store each result as its index, so that the handler receives the objects that the test passed."""
    named = list(results.items() if isinstance(results, Mapping) else [(None, value) for value in results])
    found = [ParentResult(next(_ids), name, str(index)) for index, (name, _) in enumerate(named)]
    return ParentResults(found, load=lambda index: named[int(index)][1])
