"""A job context for calling a handler without a database, and the stand-in for its ``JobLink`` to a worker."""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from itertools import count
from typing import Any, Self

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.failures.saved_errors import restore_error
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.progress import Progress
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.schedules.occurrence_header import JobOccurrence
from django_pgbroker.domain.stops import Stop, StopKind
from django_pgbroker.domain.workflows.parent_results import ParentResult, ParentResults
from django_pgbroker.operations.workflows.canvas import Step, read_steps
from django_pgbroker.store.progress import CURSOR, FAILED, SavedValue, name_failure
from django_pgbroker.worker.handlers.context import JobContext, running_job
from django_pgbroker.worker.handlers.link import find_deadline
from django_pgbroker.worker.handlers.progress import ProgressBuffer
from django_pgbroker.worker.handlers.steps import StepStore

_ids = count(1)


class RecordingLink:
    """Records a handler's reports in a test. ``now`` returns the database's time in epoch seconds."""

    def __init__(self, now: Callable[[], float | None]) -> None:
        self._now = now
        self.stop: Stop | None = None
        self.buffer = ProgressBuffer()
        self.reports: list[Progress] = []

    def find_stop(self, lease_token: int) -> Stop | None:
        return self.stop

    def deadline_of(self, claim: ClaimedJob, elapsed_seconds: float) -> datetime | None:
        return find_deadline(claim, elapsed_seconds, self._now())

    def beat(self, lease_token: int) -> None:
        """Do nothing, because leases don't expire in a test."""

    def report_progress(self, job_id: int, lease_token: int, progress: Progress) -> None:
        self.reports.append(progress)
        self.buffer.report(job_id, lease_token, progress)

    def mark_has_steps(self, job_id: int, lease_token: int) -> None:
        self.buffer.mark(job_id, lease_token)


class _Memory(StepStore):
    """Keep steps in memory."""

    def __init__(self, link: RecordingLink, saved: Mapping[str, Any]) -> None:
        super().__init__(0, 0, link, "", get_settings().result_limit_bytes)
        self._failed: dict[str, SavedValue] = {}
        for name, value in saved.items():
            if isinstance(value, BaseException):
                self._save_failure(name_failure(name), value)
            else:
                self.store(name, value)
        self._known |= self._failed
        self._load(self._known)

    @property
    def steps(self) -> dict[str, Any]:
        failed = {
            name.removeprefix(FAILED): restore_error(self._decode(name, saved)) for name, saved in self._failed.items()
        }
        return failed | {name: self.recall(name) for name in self._known if name != CURSOR and name not in self._failed}

    def _write(self, name: str, saved: SavedValue) -> None:
        self._known[name] = saved

    def _write_failure(self, name: str, saved: SavedValue) -> bool:
        self._failed[name] = saved
        return True

    def _can_store(self, saved: SavedValue) -> bool:
        return True

    def _is_in_transaction(self) -> bool:
        return False


class FakeJobContext(JobContext):
    """A `JobContext` that needs no database. Each argument sets the attribute of the same name.

    Inside `with FakeJobContext()`, `current_job()` returns the context.

    Args:
        results: The results of the job's dependencies, as a list or as a dict by name.
        steps: The results of the steps that an earlier attempt finished, by name. An exception stands for a failure
            that it handled.

    Attributes:
        progress_reports (list): The `(done, total, stage)` of each call to `progress()`.
        added (list): The steps that the handler has passed to `add()`.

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
        self.added: list[Step] = []

    def add(self, *steps: Step | Iterable[Step]) -> None:
        """Record the steps in `added`."""
        self.added += read_steps("ctx.add", steps)

    @property
    def steps(self) -> dict[str, Any]:
        """The results of all finished steps, and the exceptions of handled failures, by name."""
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
