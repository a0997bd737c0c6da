"""The interface to ``middleware.tracing`` and ``contrib.sentry``, so that nothing else imports their libraries."""

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from typing import NamedTuple, Protocol

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.schedules.occurrence_states import Cause
from django_pgbroker.domain.schedules.recurrence import Recurrence
from django_pgbroker.lazy import lazy_function
from django_pgbroker.plugins import import_middleware
from django_pgbroker.runtime.redaction import uses_sentry

#: How long an exiting process waits for its spans to be exported.
FLUSH_SECONDS = 2.0

_find_job_scopes = lazy_function("django_pgbroker.contrib.sentry.job_scopes.find_job_scopes")

type Identify = Callable[[ClaimedJob], JobIdentity]


class Sent(Protocol):
    @property
    def ids(self) -> Sequence[int]: ...

    @property
    def duplicates(self) -> Collection[int]: ...


class ScheduledRun(NamedTuple):
    """The schedule occurrence that a new job belongs to."""

    schedule: str
    recurrence: Recurrence
    cause: Cause
    is_group: bool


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

    def end_unfinished(
        self, claim: ClaimedJob, identify: Identify, result: AttemptResult, *, is_muted: bool = False
    ) -> None:
        """Record an attempt whose handler didn't start, was abandoned or died with its process."""

    def flush(self) -> None:
        """Export the finished spans before the process exits, waiting up to ``FLUSH_SECONDS``."""

    def note_error(self, claim: ClaimedJob, error: BaseException | None, *, is_muted: bool) -> None:
        """Receive the exception of an attempt inside ``process()``. Its outcome contains only text."""
        return

    def end_revoked(self, job: JobIdentity, result: AttemptResult) -> None:
        """Record a failed attempt that maintenance took from its worker."""
        return

    def schedule(self, job: NewJob, run: ScheduledRun) -> NewJob:
        """Receive the job of an occurrence before it is stored, or the first job of its run group."""
        return job

    def untraced(self) -> AbstractContextManager[None]:
        """Keep the queries of a maintenance task out of traces."""
        return nullcontext()


class _TracerPair(Tracer):
    """Forwards each call to two tracers."""

    def __init__(self, outer: Tracer, inner: Tracer) -> None:
        self._outer, self._inner = self._both = outer, inner

    def send[S: Sent](self, jobs: Sequence[NewJob], store: Callable[[Sequence[NewJob]], S]) -> S:
        return self._outer.send(jobs, lambda traced: self._inner.send(traced, store))

    def create(self, job: NewJob) -> NewJob:
        return self._inner.create(self._outer.create(job))

    @contextmanager
    def process(
        self, claims: Sequence[ClaimedJob], identify: Identify, *, is_chunk: bool = False
    ) -> Iterator[list[AttemptResult]]:
        with (
            self._outer.process(claims, identify, is_chunk=is_chunk) as copied,
            self._inner.process(claims, identify, is_chunk=is_chunk) as results,
        ):
            yield results
            copied.extend(results)

    def end_unfinished(
        self, claim: ClaimedJob, identify: Identify, result: AttemptResult, *, is_muted: bool = False
    ) -> None:
        for tracer in self._both:
            tracer.end_unfinished(claim, identify, result, is_muted=is_muted)

    def flush(self) -> None:
        for tracer in self._both:
            tracer.flush()

    def note_error(self, claim: ClaimedJob, error: BaseException | None, *, is_muted: bool) -> None:
        for tracer in self._both:
            tracer.note_error(claim, error, is_muted=is_muted)

    def end_revoked(self, job: JobIdentity, result: AttemptResult) -> None:
        for tracer in self._both:
            tracer.end_revoked(job, result)

    def schedule(self, job: NewJob, run: ScheduledRun) -> NewJob:
        return self._inner.schedule(self._outer.schedule(job, run), run)

    @contextmanager
    def untraced(self) -> Iterator[None]:
        with self._outer.untraced(), self._inner.untraced():
            yield


#: Functions that return the tracer of an integration that isn't a middleware, or ``None`` while it is off.
tracer_finders: list[Callable[[], Tracer | None]] = []


def find_tracer() -> Tracer | None:
    """Return ``None`` if tracing is off. Raises ``ConfigurationError`` if a middleware cannot be imported."""
    tracer = _find_middleware_tracer()
    for find in tracer_finders:
        if found := find():
            tracer = _TracerPair(tracer, found) if tracer else found
    return tracer


def find_job_tracer() -> Tracer | None:
    """Like ``find_tracer()``, for running jobs."""
    tracer = find_tracer()
    scopes: Tracer | None = _find_job_scopes() if uses_sentry() else None
    return _TracerPair(scopes, tracer) if scopes and tracer else scopes or tracer


def _find_middleware_tracer() -> Tracer | None:
    for path in get_settings().middleware:
        tracer: Tracer | None = getattr(import_middleware(path), "pgbroker_tracer", None)
        if tracer is not None:
            return tracer
    return None


def untraced() -> AbstractContextManager[None]:
    """Keep the block's queries out of traces."""
    with suppress(ConfigurationError):  # Maintenance doesn't need the middleware.
        if tracer := find_tracer():
            return tracer.untraced()
    return nullcontext()


def report_revoked(job: JobIdentity, result: AttemptResult) -> None:
    """Record a failed attempt that maintenance took from its worker."""
    with suppress(ConfigurationError):
        if tracer := find_tracer():
            tracer.end_revoked(job, result)


def exit_delay() -> float:
    """Return the extra seconds that an exiting process may need for ``flush_spans()``."""
    if (tracer := find_tracer()) is None:
        return 0.0
    return FLUSH_SECONDS * (2 if isinstance(tracer, _TracerPair) else 1)


def flush_spans() -> None:
    with suppress(ConfigurationError):  # It may be the reason that the process is exiting.
        if tracer := find_tracer():
            tracer.flush()
