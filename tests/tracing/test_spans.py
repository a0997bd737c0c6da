"""The spans that the real SDK records for a worker in this process."""

import asyncio
from collections import Counter
from datetime import timedelta

import pytest
from asgiref.sync import async_to_sync
from django.db import connection
from opentelemetry import baggage, context, trace
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import SpanKind

from django_pgbroker import Cancel, PgbrokerError, Snooze, chain, chord, clone_job, enqueue_many, redrive_jobs
from django_pgbroker.backend.handler import report_failure
from django_pgbroker.middleware.tracing import OpenTelemetryTracer, TracingMiddleware
from django_pgbroker.models import JobPayload, Worker
from django_pgbroker.registry import registry
from django_pgbroker.signals import job_cancelled, job_dead
from tests.django_tasks_backend import api, functions
from tests.maintenance.waiting import wait_until
from tests.sensitive_arguments.keys import MARKER, OLD
from tests.worker.workers import QUICK

pytestmark = [pytest.mark.oldest, pytest.mark.usefixtures("broker_database")]

TRACED = {**QUICK, "MIDDLEWARE": ["django_pgbroker.middleware.tracing.TracingMiddleware"]}


class Spans:
    def __init__(self):
        self.provider, self._exporter = TracerProvider(shutdown_on_exit=False), InMemorySpanExporter()
        self.provider.add_span_processor(SimpleSpanProcessor(self._exporter))
        self.start = self.provider.get_tracer("tests").start_as_current_span

    def named(self, prefix=""):
        return [span for span in self._exporter.get_finished_spans() if span.name.startswith(prefix)]

    def of(self, handle):
        return [span for span in self.named("process") if span.attributes.get("messaging.message.id") == str(handle.id)]


@pytest.fixture(autouse=True)
def spans(settings, monkeypatch):
    """The global provider can only be set once per process, so it is patched."""
    spans = Spans()
    settings.PGBROKER = TRACED
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: spans.provider)
    monkeypatch.setattr(TracingMiddleware, "pgbroker_tracer", OpenTelemetryTracer())
    return spans


@pytest.fixture
def echo(declare):
    return declare("tests.echo")(lambda value=1: value)


def traces(*spans):
    return [span.context.trace_id for span in spans]


def parents(*spans):
    return [span.parent and span.parent.span_id for span in spans]


def ids(*spans_or_links):
    return [each.context.span_id for each in spans_or_links]


@pytest.mark.parametrize("kind", ["thread", "atomic", "async", "async in a thread"])
def test_one_trace_from_the_caller_through_every_attempt(spans, declare, run_until_empty, kind):
    def handler(ctx):
        with spans.start("inner"):
            pass
        if ctx.attempt == 1:
            raise ValueError

    async def async_handler(ctx):
        await asyncio.sleep(0)
        handler(ctx)

    options = {"atomic": kind == "atomic", "executor": "async" if kind == "async" else "thread"}
    flaky = declare("tests.flaky", **options)(async_handler if "async" in kind else handler)
    with spans.start("request") as request:
        handle = flaky.using(tenant="acme", correlation_id="r-1").enqueue()
    run_until_empty()

    [send], [first, second] = spans.named("send default"), spans.named("process default")
    assert set(traces(*spans.named())) == set(traces(request))
    assert parents(send, first, second, *spans.named("inner")) == ids(request, send, send, first, second)
    assert ids(*second.links) == ids(send)
    assert (send.kind, second.kind) == (SpanKind.PRODUCER, SpanKind.CONSUMER)
    assert (first.status.is_ok, second.status.is_ok) == (False, True)
    assert first.attributes["error.type"] == "builtins.ValueError"
    assert send.attributes["messaging.message.id"] == str(handle.id)
    assert dict(second.attributes) == {
        "messaging.system": "pgbroker",
        "messaging.operation.name": "process",
        "messaging.operation.type": "process",
        "messaging.destination.name": "default",
        "messaging.message.id": str(handle.id),
        "messaging.message.conversation_id": "r-1",
        "messaging.client.id": str(Worker.objects.get().pk),
        "pgbroker.job_type": "tests.flaky",
        "pgbroker.tenant": "acme",
        "pgbroker.attempt": 2,
        "pgbroker.outcome": "completed",
        "pgbroker.next_state": "completed",
    }


def test_overlapping_async_jobs_keep_their_own_traces(spans, declare, echo, run_until_empty):
    barrier = asyncio.Barrier(2)

    @declare(timeout=30)
    async def parent():
        await barrier.wait()
        await echo.aenqueue()

    handles = [parent.enqueue(), parent.enqueue()]
    run_until_empty()

    attempts = [spans.of(handle)[0] for handle in handles]
    assert Counter(traces(*spans.named())) == dict.fromkeys(traces(*attempts), 4)
    assert set(parents(*spans.named("send"))) == {None, *ids(*attempts)}


@pytest.mark.parametrize(
    ("enqueue", "count"),
    [
        pytest.param(lambda echo: async_to_sync(echo.aenqueue)(), 1, id="aenqueue"),
        pytest.param(lambda echo: enqueue_many([echo.s(), echo.s()]), 2, id="many"),
        pytest.param(lambda echo: chain(echo.s(), chord([echo.s(), echo.s()], echo.s())).enqueue(), 4, id="workflow"),
    ],
)
def test_async_batch_and_workflow_enqueues_continue_the_trace(spans, echo, run_until_empty, enqueue, count):
    with spans.start("request") as request:
        enqueue(echo)
    run_until_empty()
    assert traces(*spans.named("process")) == traces(request) * count


def test_a_batch_has_one_span_with_the_shared_attributes(spans, echo):
    enqueue_many([echo.s(), echo.using(queue="mail").s()])
    [send] = spans.named()
    assert (send.name, send.attributes["messaging.batch.message_count"]) == ("send", 2)
    assert send.attributes["pgbroker.job_type"] == "tests.echo"
    assert not {"messaging.destination.name", "messaging.message.id"} & set(send.attributes)


def test_django_task_continues_the_trace(spans, settings, monkeypatch, request, run_until_empty):
    monkeypatch.setattr(registry, "_by_name", {})
    request.addfinalizer(lambda: [signal.disconnect(report_failure) for signal in (job_dead, job_cancelled)])
    settings.TASKS = {"default": {"BACKEND": api.BROKER}}
    with spans.start("request") as caller:
        result = api.task(functions.add).enqueue(1, 2)
    run_until_empty()
    result.refresh()
    assert (result.args, result.return_value) == ([1, 2], 3)
    assert traces(*spans.named("process")) == traces(caller)


def test_each_occurrence_has_one_trace_for_its_attempts(spans, schedules, declare, run_until_empty):
    declare("tests.report", max_attempts=2)(lambda: 1 / 0)
    anchor = schedules.now.replace(microsecond=0)
    for name in ("first", "second"):
        schedules.add(
            name, job="tests.report", arguments={}, every=600, anchor=anchor, since=anchor - timedelta(minutes=1)
        )
    assert schedules.tick().made == 2
    run_until_empty()
    first, second = traces(*spans.named("create"))
    assert Counter(traces(*spans.named("process"))) == {first: 2, second: 2}


def test_each_job_of_a_chunk_has_a_span_in_its_own_trace(spans, declare, run_until_empty):
    @declare(chunk=10, arguments=dict, max_attempts=1)
    def push(jobs):
        with spans.start("inner"):
            max(jobs, key=lambda job: job.id).fail(ValueError())

    handles = [push.enqueue(), push.enqueue()]
    run_until_empty()

    [good], [bad] = map(spans.of, handles)
    [chunk] = [span for span in spans.named() if span.attributes.get("messaging.batch.message_count") == 2]
    assert parents(good, bad, *spans.named("inner")) == ids(*spans.named("send"), chunk)
    assert (good.status.is_ok, bad.status.is_ok) == (True, False)
    assert set(ids(*chunk.links)) == set(parents(good, bad))
    assert chunk.context.span_id in ids(*good.links)


@pytest.mark.parametrize(("directive", "outcome"), [(Snooze(600), "snoozed"), (Cancel("obsolete"), "cancelled")])
def test_snooze_and_cancel_are_not_errors(spans, declare, start, directive, outcome):
    handle = declare("tests.directed")(lambda: directive).enqueue()
    start()
    wait_until(lambda: spans.of(handle), "the attempt has ended")
    [span] = spans.of(handle)
    assert (span.status.is_ok, span.attributes["pgbroker.outcome"]) == (True, outcome)


def test_a_failed_commit_is_an_error(spans, declare, run_until_empty):
    @declare(atomic=True, max_attempts=1)
    def conflicting():
        with connection.cursor() as cursor:
            cursor.execute(
                "create temp table twice (n int unique initially deferred); insert into twice values (1), (1)"
            )

    handle = conflicting.enqueue()
    run_until_empty()
    assert spans.of(handle)[0].attributes["error.type"].endswith("IntegrityError")


def test_span_ends_when_handler_is_abandoned(spans, settings, declare, gate, start):
    settings.PGBROKER = {**TRACED, "STOP_GRACE_SECONDS": 0.2}

    @declare(timeout=1, max_attempts=1)
    def stuck():
        gate.wait()

    handle = stuck.enqueue()
    worker = start()
    wait_until(lambda: spans.of(handle), "the handler is abandoned")
    gate.open()
    worker.drain()
    [span] = spans.of(handle)
    assert (span.status.is_ok, span.attributes["pgbroker.outcome"]) == (False, "timed_out")


@pytest.mark.parametrize("options", [{}, {"sensitive": ["card"]}])
def test_spans_contain_no_arguments(spans, settings, declare, run_until_empty, options):
    settings.PGBROKER = {**TRACED, "ENCRYPTION_KEYS": [OLD]}

    @declare(**options)
    def charge(ctx, card):
        return int(card) if ctx.attempt == 1 else card

    handle = charge.enqueue(card=MARKER)
    run_until_empty()
    assert len(spans.of(handle)) == 2
    assert MARKER not in "".join(span.to_json() for span in spans.named())


def test_a_failed_enqueue_records_only_the_class_of_its_error(spans, echo):
    echo.using(idempotency_key=MARKER).enqueue(1)
    with pytest.raises(PgbrokerError) as raised:
        echo.using(idempotency_key=MARKER).enqueue(2)
    span = spans.named()[-1]
    assert span.attributes["error.type"].endswith(raised.typename)
    assert (span.status.is_ok, span.status.description, span.events) == (False, None, ())


def test_baggage_is_not_stored(echo):
    token = context.attach(baggage.set_baggage("user", MARKER))
    try:
        echo.enqueue()
    finally:
        context.detach(token)
    assert set(JobPayload.objects.get().headers) == {"traceparent"}


@pytest.mark.parametrize(("declared", "options"), [({"unique": True}, {}), ({}, {"idempotency_key": "once"})])
def test_a_job_from_another_trace_is_still_a_duplicate(spans, declare, run_until_empty, declared, options):
    once = declare("tests.once", **declared)(lambda: None).using(**options)
    assert once.enqueue().id == once.enqueue().id
    run_until_empty()
    first, second = spans.named("send")
    assert second.attributes["pgbroker.duplicates"] == 1
    assert traces(*spans.named("process")) == traces(first) != traces(second)


def test_a_redrive_keeps_the_trace_and_a_clone_does_not(spans, declare, run_until_empty):
    handle = declare("tests.broken", max_attempts=1)(lambda: 1 / 0).enqueue()
    run_until_empty()
    with spans.start("admin") as admin:
        clone = clone_job(handle.id, actor="ops")
        redrive_jobs([handle.id], actor="ops")
    run_until_empty()
    assert traces(*spans.of(handle)) == traces(spans.named("send")[0]) * 2
    assert traces(*spans.of(clone)) == traces(admin)


def test_malformed_headers_start_a_new_trace(spans, echo, rows, run_until_empty):
    values = ['"nonsense"', "7", "null", "[[]]", '{"a": 1}', f'"00-{"0" * 32}-{"0" * 16}-01"']
    handles = []
    for headers in [None, "[]", "7", *(f'{{"traceparent": {value}, "tracestate": {value}}}' for value in values)]:
        handles.append(echo.enqueue())
        rows.run("update pgbroker.job_payload set headers = %s::jsonb where job_id = %s", headers, handles[-1].id)
    run_until_empty()
    assert {handle.result() for handle in handles} == {1}
    assert parents(*spans.named("process")) == [None] * len(handles)


def test_the_jobs_of_an_unsampled_request_are_not_recorded(spans, echo, run_until_empty):
    with trace.use_span(trace.NonRecordingSpan(trace.SpanContext(1, 2, is_remote=True))):
        handle = echo.enqueue()
    run_until_empty()
    assert (handle.result(), spans.named()) == (1, [])


@pytest.mark.parametrize("method", ["on_start", "on_end"])
def test_a_broken_span_processor_fails_no_job(spans, echo, run_until_empty, method):
    spans.provider.add_span_processor(type("Broken", (SpanProcessor,), {method: lambda *args, **kwargs: 1 / 0})())
    handle = echo.enqueue()
    run_until_empty()
    assert handle.result() == 1


def test_a_broken_sampler_fails_no_job_and_is_logged_once(spans, echo, run_until_empty, caplog, monkeypatch):
    monkeypatch.setattr(spans.provider.sampler, "should_sample", lambda *args, **kwargs: 1 / 0)
    handle = echo.enqueue()
    run_until_empty()
    assert handle.result() == 1
    assert [getattr(record, "event", None) for record in caplog.records].count("tracing.failed") == 1


def test_without_a_provider_no_headers_are_stored(spans, monkeypatch, echo, run_until_empty):
    spans.provider = trace.NoOpTracerProvider()
    monkeypatch.setattr(TracingMiddleware, "pgbroker_tracer", OpenTelemetryTracer())
    handle = echo.enqueue()
    assert JobPayload.objects.get().headers is None
    run_until_empty()
    assert handle.result() == 1
