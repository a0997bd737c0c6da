"""The tracer that gives each handler its own Sentry scope, and reports its outcome."""

import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any, NamedTuple

import sentry_sdk
from sentry_sdk import Scope
from sentry_sdk.crons import capture_checkin
from sentry_sdk.scope import ScopeType, use_isolation_scope, use_scope

from django_pgbroker import telemetry
from django_pgbroker.contrib.sentry import spans
from django_pgbroker.contrib.sentry.crons import CheckIn, plan_check_in
from django_pgbroker.contrib.sentry.events import Event, Hint, build_failure, scrub
from django_pgbroker.domain.internal_headers import SENTRY_CHECK_IN_HEADER, SENTRY_TRACE_HEADER
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.redaction import Secrets, active_secrets
from django_pgbroker.domain.states import FAILURES, JobState
from django_pgbroker.runtime.sent_messages import is_recording
from django_pgbroker.runtime.tracing import FLUSH_SECONDS, Identify, ScheduledRun, Sent, Tracer

#: A client can send baggage of any size, and it would be stored with each job.
_MAX_HEADER_LENGTH = 1_024

#: The states in which a failed job is not retried without an operator.
_GIVEN_UP = (JobState.DEAD, JobState.PARKED)

_is_untraced = ContextVar("pgbroker_sentry_untraced", default=False)


class Options(NamedTuple):
    report_retries: bool
    monitored_schedules: tuple[str, ...]
    propagate_traces: bool
    include_local_variables: bool


@dataclass
class _Call:
    """The Sentry state of one call of a handler. The jobs of a chunk share it."""

    isolation: Scope
    current: Scope
    secrets: Secrets | None
    keeps_variables: bool
    span: Any = None
    #: The exceptions that were sent by ID, and the fingerprints of the failures without one.
    reported: dict[int, object] = field(default_factory=dict)

    @contextmanager
    def activate(self) -> Iterator[None]:
        with use_isolation_scope(self.isolation), use_scope(self.current):
            yield

    def process_event(self, event: Event, hint: Hint) -> Event:
        if exc_info := hint.get("exc_info"):
            self.reported[id(exc_info[1])] = exc_info[1]
        if fingerprint := hint.get("pgbroker_fingerprint"):
            event.setdefault("fingerprint", fingerprint)  # The handler may have set its own.
        scrub(event, self.secrets, keeps_variables=self.keeps_variables)
        return event


@dataclass
class _Attempt:
    job: JobIdentity
    call: _Call
    check_in: CheckIn | None = None
    error: BaseException | None = None
    is_muted: bool = False


class SentryTracer(Tracer):
    def __init__(self, options: Options) -> None:
        self._options = options
        #: Has the tags that the settings add. Requests and jobs only change copies of it.
        self._base_scope = sentry_sdk.get_isolation_scope()
        #: By job ID and fencing token. The thread that removes an attempt reports its outcome.
        self._running: dict[tuple[int, int], _Attempt] = {}
        self._has_warned = False

    def send[S: Sent](self, jobs: Sequence[NewJob], store: Callable[[Sequence[NewJob]], S]) -> S:
        with self._cleaning_up() as stack:
            span = None
            with self._ignoring_errors():
                names = {job.spec.job_type for job in jobs}
                span = stack.enter_context(spans.start_publish(names.pop() if len(names) == 1 else "enqueue_many"))
                jobs = _set_header(jobs, SENTRY_TRACE_HEADER, self._describe_trace())
            stored = store(jobs)
            if span is not None:
                with self._ignoring_errors():
                    spans.set_attributes(span, _describe_messages([job.spec.queue for job in jobs], stored.ids))
            return stored

    def _describe_trace(self) -> dict[str, str] | None:
        if _is_untraced.get() or not self._options.propagate_traces:
            return None
        headers = sentry_sdk.get_current_scope().iter_trace_propagation_headers()
        return {name: value for name, value in headers if len(value) <= _MAX_HEADER_LENGTH}

    def create(self, job: NewJob) -> NewJob:
        return job

    def schedule(self, job: NewJob, run: ScheduledRun) -> NewJob:
        if is_recording():  # A test's check-in would change the state of production's monitor.
            return job
        with self._ignoring_errors():
            if any(fnmatchcase(run.schedule, pattern) for pattern in self._options.monitored_schedules):
                [job] = _set_header([job], SENTRY_CHECK_IN_HEADER, plan_check_in(run, job.spec.tenant))
        return job

    @contextmanager
    def untraced(self) -> Iterator[None]:
        with self._cleaning_up() as stack:
            stack.callback(_is_untraced.reset, _is_untraced.set(True))
            with self._ignoring_errors():
                stack.enter_context(sentry_sdk.isolation_scope())
                stack.enter_context(spans.drop_streamed_spans())
            yield

    @contextmanager
    def process(
        self, claims: Sequence[ClaimedJob], identify: Identify, *, is_chunk: bool = False
    ) -> Iterator[list[AttemptResult]]:
        results: list[AttemptResult] = []
        with self._cleaning_up() as stack:
            with self._ignoring_errors():
                self._start(stack, claims, [identify(claim) for claim in claims])
            try:
                with self._cleaning_up() as inner:
                    spans.drop_spans_with_secrets(inner)
                    yield results
            finally:
                attempts = {claim.id: self._running.pop((claim.id, claim.lease_token), None) for claim in claims}
                self._finish([(attempt, result) for result in results if (attempt := attempts[result.job_id])])

    def _start(self, stack: ExitStack, claims: Sequence[ClaimedJob], jobs: Sequence[JobIdentity]) -> None:
        call = self._make_call(jobs)
        stack.enter_context(call.activate())
        attempts = [
            _Attempt(job, call, _read_header(claim, SENTRY_CHECK_IN_HEADER))
            for job, claim in zip(jobs, claims, strict=True)
        ]
        for claim, attempt in zip(claims, attempts, strict=True):
            self._running[claim.id, claim.lease_token] = attempt
        attributes = _list_tags(jobs) | _describe_messages([job.queue for job in jobs], [job.job for job in jobs])
        if len(claims) == 1:
            attributes["messaging.message.retry.count"] = claims[0].attempt - 1
        with self._ignoring_errors():
            call.span = stack.enter_context(
                spans.start_root(str(jobs[0].job_type), self._find_trace(claims), attributes)
            )
        for attempt in attempts:
            if attempt.check_in:
                _send_check_in(attempt.check_in, "ok" if attempt.check_in.get("ends_at_start") else "in_progress")

    def _make_call(self, jobs: Sequence[JobIdentity]) -> _Call:
        isolation, current = self._base_scope.fork(), Scope(ty=ScopeType.CURRENT)
        call = _Call(isolation, current, active_secrets.get(), self._options.include_local_variables)
        isolation.clear_breadcrumbs()
        isolation.set_tags(_list_tags(jobs))
        isolation.add_event_processor(call.process_event)  # type: ignore[arg-type]
        current.set_transaction_name(str(jobs[0].job_type), source="task")
        return call

    def _find_trace(self, claims: Sequence[ClaimedJob]) -> dict[str, str]:
        """Return no headers for a chunk whose jobs come from different traces."""
        first, *others = (_read_header(claim, SENTRY_TRACE_HEADER) or {} for claim in claims)
        return first if self._options.propagate_traces and all(each == first for each in others) else {}

    def note_error(self, claim: ClaimedJob, error: BaseException | None, *, is_muted: bool) -> None:
        if attempt := self._running.get((claim.id, claim.lease_token)):
            attempt.error, attempt.is_muted = error, is_muted

    def end_unfinished(
        self, claim: ClaimedJob, identify: Identify, result: AttemptResult, *, is_muted: bool = False
    ) -> None:
        with self._ignoring_errors():
            attempt = self._running.pop((claim.id, claim.lease_token), None)
            if attempt is None:  # It ran in a child process.
                attempt = self._make_attempt(identify(claim), self._find_trace([claim]))
                attempt.check_in = _read_header(claim, SENTRY_CHECK_IN_HEADER)
            attempt.is_muted = is_muted
            self._finish([(attempt, result)])

    def end_revoked(self, job: JobIdentity, result: AttemptResult) -> None:
        with self._ignoring_errors():
            self._finish([(self._make_attempt(job, {}), result)])

    def _make_attempt(self, job: JobIdentity, trace: dict[str, str]) -> _Attempt:
        call = self._make_call([job])
        with call.activate():
            spans.continue_trace(trace)
        return _Attempt(job, call)

    def _finish(self, outcomes: Sequence[tuple[_Attempt, AttemptResult]]) -> None:
        """Report the outcomes of one call. Jobs that failed with the same exception share an event."""
        if not outcomes:
            return
        call = outcomes[0][0].call
        failures: dict[tuple[int, bool], list[tuple[_Attempt, AttemptResult]]] = {}
        for attempt, result in outcomes:
            if self._should_report(attempt, result):
                key = (_identify_failure(attempt, result), result.next_state in _GIVEN_UP)
                failures.setdefault(key, []).append((attempt, result))
        with self._ignoring_errors(), call.activate():
            # If some of those jobs will be retried, the event is about the others.
            for key in sorted(failures, key=lambda key: not key[1]):
                attempt, result = failures[key][0]
                if key[0] not in call.reported:
                    call.reported[key[0]] = attempt.error
                    with self._ignoring_errors():
                        _send_failure([each.job for each, _ in failures[key]], result, attempt.error)
            for attempt, result in outcomes:
                _finish_check_in(attempt.check_in, result)
            if call.span is not None:
                spans.set_status(call.span, has_failed=any(_has_failed(result) for _, result in outcomes))

    def _should_report(self, attempt: _Attempt, result: AttemptResult) -> bool:
        is_wanted = self._options.report_retries or result.next_state in _GIVEN_UP
        return is_wanted and _has_failed(result) and not attempt.is_muted

    def flush(self) -> None:
        with self._ignoring_errors():
            sentry_sdk.flush(FLUSH_SECONDS)

    @contextmanager
    def _cleaning_up(self) -> Iterator[ExitStack]:
        """Return a stack whose cleanup never raises, and never sees the block's exception."""
        stack = ExitStack()
        try:
            yield stack
        finally:
            with self._ignoring_errors():
                stack.close()

    @contextmanager
    def _ignoring_errors(self) -> Iterator[None]:
        """The SDK doesn't catch every error of a project's samplers and transports."""
        try:
            yield
        except Exception as error:
            if not self._has_warned:
                self._has_warned = True
                with suppress(Exception):
                    message = "Could not report to Sentry. Jobs are unaffected. This is logged only once."
                    telemetry.warning("tracing.failed", message, exc_info=error)


def _has_failed(result: AttemptResult) -> bool:
    return result.outcome in FAILURES or result.next_state is JobState.DEAD


def _identify_failure(attempt: _Attempt, result: AttemptResult) -> int:
    if attempt.error is not None:
        return id(attempt.error)
    return result.error.fingerprint if result.error else 0


def _send_failure(jobs: Sequence[JobIdentity], result: AttemptResult, error: BaseException | None) -> None:
    event, hint = build_failure(result, error)
    tags = _list_tags(jobs) | {"pgbroker.outcome": result.outcome.label, "pgbroker.next_state": result.next_state.label}
    group = result.outcome.label
    if result.error:
        group = tags["pgbroker.fingerprint"] = f"{result.error.fingerprint:016x}"
    event["level"] = "error" if result.next_state in _GIVEN_UP else "warning"
    event["contexts"] = {"pgbroker": {"jobs": [job.job for job in jobs], "reason": result.reason}}
    hint["pgbroker_fingerprint"] = ["django_pgbroker", str(jobs[0].job_type), group]
    sentry_sdk.capture_event(event, hint, tags=tags)  # type: ignore[arg-type]


def _finish_check_in(check_in: CheckIn | None, result: AttemptResult) -> None:
    """A run stays in progress while its job waits for a retry."""
    if check_in is None or check_in.get("ends_at_start"):
        return
    if result.next_state in _GIVEN_UP:
        _send_check_in(check_in, "error")
    elif result.next_state.is_finished:
        _send_check_in(check_in, "ok")


def _send_check_in(check_in: CheckIn, status: str) -> None:
    capture_checkin(check_in["slug"], check_in["id"], status, monitor_config=check_in["config"])


def _list_tags(jobs: Sequence[JobIdentity]) -> dict[str, Any]:
    """Return the fields that have the same value for all jobs."""
    found = zip(JobIdentity._fields, map(set, zip(*jobs, strict=True)), strict=True)
    return {f"pgbroker.{name}": str(*values) for name, values in found if len(values) == 1 and None not in values}


def _describe_messages(queues: Sequence[str | None], ids: Sequence[int]) -> dict[str, Any]:
    """Return the span attributes that Sentry's queue monitoring reads."""
    attributes: dict[str, Any] = {"messaging.system": "pgbroker"}
    if len(set(queues)) == 1:
        attributes["messaging.destination.name"] = queues[0]
    if len(ids) == 1:
        return attributes | {"messaging.message.id": str(ids[0])}
    return attributes | {"messaging.batch.message_count": len(ids)}


def _set_header(jobs: Sequence[NewJob], name: str, value: object) -> Sequence[NewJob]:
    """Replace the header, or remove it if ``value`` is empty. A clone has the headers of its original."""

    def merge(text: str | None) -> str | None:
        headers = {key: each for key, each in json.loads(text or "{}").items() if key != name}
        headers |= {name: value} if value else {}
        return json.dumps(headers) if headers else None

    merged = {text: merge(text) for text in {job.headers for job in jobs}}
    return [job._replace(headers=merged[job.headers]) for job in jobs]


def _read_header(claim: ClaimedJob, name: str) -> Any:
    """Return ``None`` if the header is missing, or if it isn't an object. SQL can enqueue any headers."""
    value = json.loads(claim.headers).get(name) if claim.headers and name in claim.headers else None
    return value if isinstance(value, dict) else None
