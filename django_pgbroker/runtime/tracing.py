"""The interface to ``middleware.tracing``, so that nothing else imports OpenTelemetry."""

from collections.abc import Callable, Collection, Sequence
from contextlib import AbstractContextManager, suppress
from typing import Protocol

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.plugins import import_middleware

#: How long an exiting process waits for its spans to be exported.
FLUSH_SECONDS = 2.0

type Identify = Callable[[ClaimedJob], JobIdentity]


class Sent(Protocol):
    @property
    def ids(self) -> Sequence[int]: ...

    @property
    def duplicates(self) -> Collection[int]: ...


class Tracer(Protocol):
    """Creates the spans for enqueueing and running jobs. Its methods never raise errors of their own."""

    def send[S: Sent](self, jobs: Sequence[NewJob], store: Callable[[Sequence[NewJob]], S]) -> S:
        """Call ``store`` in a span, and add the span's context to the jobs."""

    def create(self, job: NewJob) -> NewJob:
        """Give a job its own trace context, because it is stored together with unrelated jobs."""

    def process(
        self, claims: Sequence[ClaimedJob], identify: Identify, *, is_chunk: bool = False
    ) -> AbstractContextManager[list[AttemptResult]]:
        """Trace one call of a handler. Add the outcomes to the list before the block ends."""

    def end_unfinished(self, claim: ClaimedJob, identify: Identify, result: AttemptResult) -> None:
        """Record an attempt whose handler was abandoned or died with its process."""

    def flush(self) -> None:
        """Export the finished spans before the process exits, waiting up to ``FLUSH_SECONDS``."""


def find_tracer() -> Tracer | None:
    """Return ``None`` if tracing is off. Raises ``ConfigurationError`` if a middleware cannot be imported."""
    for path in get_settings().middleware:
        tracer: Tracer | None = getattr(import_middleware(path), "pgbroker_tracer", None)
        if tracer is not None:
            return tracer
    return None


def exit_delay() -> float:
    """Return the extra seconds that an exiting process may need for ``flush_spans()``."""
    return FLUSH_SECONDS if find_tracer() else 0.0


def flush_spans() -> None:
    with suppress(ConfigurationError):  # It may be the reason that the process is exiting.
        if tracer := find_tracer():
            tracer.flush()
