"""Trace jobs with OpenTelemetry, following its semantic conventions for messaging."""

import atexit
import json
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import Any

from django.core.exceptions import MiddlewareNotUsed

from django_pgbroker import telemetry
from django_pgbroker.domain.failures.classification import name_class
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import FAILURES, JobState
from django_pgbroker.runtime.tracing import FLUSH_SECONDS, Identify, Sent, Tracer

try:
    from opentelemetry import trace
    from opentelemetry.context import Context
    from opentelemetry.trace import Link, Span, SpanKind, StatusCode
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator
except ImportError as error:
    raise ImportError("Tracing requires OpenTelemetry. Run `pip install 'django-pgbroker[otel]'`") from error

#: Not the global propagator, which would store a client's baggage with the job.
_PROPAGATOR = TraceContextTextMapPropagator()

_MESSAGE_ID = "messaging.message.id"
_DESTINATION = "messaging.destination.name"
_BATCH_SIZE = "messaging.batch.message_count"

#: Span attributes for the fields that ``JobSpec`` and ``JobIdentity`` have in common.
_ATTRIBUTES = {
    "queue": _DESTINATION,
    "correlation_id": "messaging.message.conversation_id",
    "job_type": "pgbroker.job_type",
    "tenant": "pgbroker.tenant",
}


class OpenTelemetryTracer(Tracer):
    """Spans never include an exception's message or traceback, because either can quote arguments."""

    def __init__(self) -> None:
        self._tracer = trace.get_tracer("django_pgbroker")
        #: The spans of running attempts, by job ID and fencing token. The thread that removes a span ends it.
        self._running: dict[tuple[int, int], Span] = {}
        self._has_warned = False

    def send[S: Sent](self, jobs: Sequence[NewJob], store: Callable[[Sequence[NewJob]], S]) -> S:
        span = self._start("send", SpanKind.PRODUCER, _shared_attributes([job.spec for job in jobs]))
        result: dict[str, Any] = {_BATCH_SIZE: len(jobs)} if len(jobs) > 1 else {}
        try:
            with _activate(span):
                stored = store(_inject(span, jobs))
        except BaseException as error:
            self._end(span, result | {"error.type": name_class(type(error))})
            raise
        if len(jobs) == 1:
            result[_MESSAGE_ID] = str(stored.ids[0])
        if stored.duplicates:
            result["pgbroker.duplicates"] = len(stored.duplicates)
        self._end(span, result)
        return stored

    def create(self, job: NewJob) -> NewJob:
        span = self._start("create", SpanKind.PRODUCER, _shared_attributes([job.spec]))
        self._end(span, {})
        return _inject(span, [job])[0]

    @contextmanager
    def process(
        self, claims: Sequence[ClaimedJob], identify: Identify, *, is_chunk: bool = False
    ) -> Iterator[list[AttemptResult]]:
        chunk = self._start_chunk(claims, identify) if is_chunk else trace.INVALID_SPAN
        for claim in claims:
            span = self._running[claim.id, claim.lease_token] = self._start_attempt(claim, identify(claim), chunk)
        results: list[AttemptResult] = []
        try:
            with _activate(chunk if is_chunk else span):
                yield results
        finally:
            outcomes = {result.job_id: _outcome_attributes(result) for result in results}
            for claim in claims:
                if running := self._running.pop((claim.id, claim.lease_token), None):
                    self._end(running, outcomes.get(claim.id, {}))
            self._end(chunk, {})

    def end_unfinished(
        self, claim: ClaimedJob, identify: Identify, result: AttemptResult, *, is_muted: bool = False
    ) -> None:
        span = self._running.pop((claim.id, claim.lease_token), None)
        if span is None:  # It was lost with the child process.
            started = time.time_ns() - result.run_microseconds * 1000
            span = self._start_attempt(claim, identify(claim), start_time=started)
        self._end(span, _outcome_attributes(result))

    def flush(self) -> None:
        provider: Any = trace.get_tracer_provider()
        if not hasattr(provider, "force_flush"):
            return
        with self._ignoring_errors():
            # The SDK ignores the timeout of force_flush(), and then waits for the collector again at exit.
            thread = threading.Thread(target=provider.force_flush, name="pgbroker-spans", daemon=True)
            thread.start()
            thread.join(FLUSH_SECONDS)
            if thread.is_alive():
                atexit.unregister(provider.shutdown)
                message = f"Dropped the spans that were not exported within {FLUSH_SECONDS:g}s. Check the collector."
                telemetry.warning("tracing.not_flushed", message)

    def _start_chunk(self, claims: Sequence[ClaimedJob], identify: Identify) -> Span:
        attributes = _shared_attributes([identify(claim) for claim in claims]) | {_BATCH_SIZE: len(claims)}
        links = _link(trace.get_current_span(_extract(claim)) for claim in claims)
        return self._start("process", SpanKind.CONSUMER, attributes, context=Context(), links=links)

    def _start_attempt(
        self, claim: ClaimedJob, job: JobIdentity, chunk: Span = trace.INVALID_SPAN, start_time: int | None = None
    ) -> Span:
        attributes = _shared_attributes([job])
        attributes |= {_MESSAGE_ID: str(job.job), "messaging.client.id": str(job.worker)}
        attributes["pgbroker.attempt"] = job.attempt
        parent = _extract(claim)
        links = _link([trace.get_current_span(parent), chunk])
        return self._start("process", SpanKind.CONSUMER, attributes, context=parent, links=links, start_time=start_time)

    def _start(self, operation: str, kind: SpanKind, attributes: dict[str, Any], **options: Any) -> Span:
        name = f"{operation} {attributes.get(_DESTINATION, '')}".rstrip()
        common = {
            "messaging.system": "pgbroker",
            "messaging.operation.name": operation,
            "messaging.operation.type": operation,
        }
        with self._ignoring_errors():
            return self._tracer.start_span(name, kind=kind, attributes=common | attributes, **options)
        return trace.INVALID_SPAN  # type: ignore[unreachable]

    def _end(self, span: Span, attributes: Mapping[str, Any]) -> None:
        with self._ignoring_errors():
            span.set_attributes(attributes)
            if "error.type" in attributes:
                span.set_status(StatusCode.ERROR)
            span.end()

    @contextmanager
    def _ignoring_errors(self) -> Iterator[None]:
        """The SDK may not catch the errors of a project's samplers and span processors."""
        try:
            yield
        except Exception as error:
            if not self._has_warned:
                self._has_warned = True
                with suppress(Exception):
                    message = "Could not record a span. Jobs are unaffected. This is logged only once."
                    telemetry.warning("tracing.failed", message, exc_info=error)


def _activate(span: Span) -> AbstractContextManager[Span]:
    return trace.use_span(span, record_exception=False, set_status_on_exception=False)


def _link(spans: Iterable[Span]) -> list[Link]:
    contexts = {context.span_id: context for span in spans if (context := span.get_span_context()).is_valid}
    return [Link(context) for context in contexts.values()]


def _shared_attributes(jobs: Sequence[object]) -> dict[str, Any]:
    """Return the attributes that have the same value for all jobs."""
    found = {name: {getattr(job, field) for job in jobs} for field, name in _ATTRIBUTES.items()}
    return {name: values.pop() for name, values in found.items() if len(values) == 1 and None not in values}


def _outcome_attributes(result: AttemptResult) -> dict[str, str]:
    attributes = {"pgbroker.outcome": result.outcome.label, "pgbroker.next_state": result.next_state.label}
    if result.outcome in FAILURES or result.next_state is JobState.DEAD:
        attributes["error.type"] = result.error.error_class if result.error else result.outcome.label
        if result.error:
            attributes["pgbroker.fingerprint"] = f"{result.error.fingerprint:016x}"
    return attributes


def _inject(span: Span, jobs: Sequence[NewJob]) -> Sequence[NewJob]:
    carrier: dict[str, str] = {}
    _PROPAGATOR.inject(carrier, trace.set_span_in_context(span))
    if not carrier:
        return jobs
    merged = {headers: _merge(headers, carrier) for headers in {job.headers for job in jobs}}
    return [job._replace(headers=merged[job.headers]) for job in jobs]


def _merge(headers: str | None, carrier: dict[str, str]) -> str:
    """Replace any earlier trace context. A clone has that of its original."""
    kept = {name: value for name, value in json.loads(headers or "{}").items() if name not in _PROPAGATOR.fields}
    return json.dumps(kept | carrier)


def _extract(claim: ClaimedJob) -> Context:
    """Return the context that the job was enqueued in, or an empty one if its headers are missing or malformed."""
    try:
        return _PROPAGATOR.extract(json.loads(claim.headers or "{}"), Context())
    except Exception:
        return Context()


class TracingMiddleware:
    """Record OpenTelemetry spans for each enqueue and each attempt. Requires the `otel` extra.

    Its position in the list doesn't matter. An attempt's span always includes the other middleware.

    Examples:
        ```python
        PGBROKER = {"MIDDLEWARE": ["django_pgbroker.middleware.tracing.TracingMiddleware"]}
        ```
    """

    sync_capable = True
    async_capable = True
    pgbroker_tracer = OpenTelemetryTracer()

    def __init__(self, call_next: object) -> None:
        # The executor calls the tracer. The chain sees neither chunks, nor an atomic job's commit, nor the outcome.
        raise MiddlewareNotUsed
