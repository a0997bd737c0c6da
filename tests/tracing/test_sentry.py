"""What the real Sentry SDK sends for a worker in this process. CI runs this file with versions 2 and 3."""

import asyncio
import logging
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import datetime, timedelta

import pytest
import sentry_sdk
from asgiref.sync import sync_to_async
from croniter import croniter
from django.db import connection
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import CursorWrapper
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from sentry_sdk import integrations
from sentry_sdk.integrations.dedupe import DedupeIntegration
from sentry_sdk.integrations.django import DjangoIntegration, install_sql_hook
from sentry_sdk.integrations.logging import LoggingIntegration
from sentry_sdk.integrations.threading import ThreadingIntegration
from sentry_sdk.scope import global_event_processors

from django_pgbroker import Cancel, Discard, Snooze, run_schedule_now
from django_pgbroker.backend.handler import report_failure
from django_pgbroker.contrib.sentry import PgBrokerIntegration
from django_pgbroker.contrib.sentry.crons import describe_monitor, make_slug
from django_pgbroker.domain.schedules.cron import parse_cron
from django_pgbroker.domain.schedules.recurrence import Recurrence
from django_pgbroker.domain.states import JobState
from django_pgbroker.inline.memory import forget_all
from django_pgbroker.maintenance.reclaim import OverdueJobMonitor, Reclaimer
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.maintenance.scheduler import Scheduler
from django_pgbroker.middleware.tracing import OpenTelemetryTracer, TracingMiddleware
from django_pgbroker.models import JobPayload
from django_pgbroker.registry import registry
from django_pgbroker.runtime.signal_sender import flush_signals
from django_pgbroker.runtime.tracing import find_tracer, tracer_finders
from django_pgbroker.signals import job_cancelled, job_dead
from tests.django_tasks_backend import api, functions
from tests.maintenance.waiting import wait_until
from tests.sensitive_arguments.keys import MARKER, OLD
from tests.tracing.sentry import Received, error_of, frames_of, write_mute
from tests.worker.workers import QUICK

IS_VERSION_2 = sentry_sdk.VERSION.startswith("2.")
logger = logging.getLogger("tests.sentry")

#: The attributes that the integrations of these tests replace.
PATCHED = {
    CursorWrapper: ("execute", "executemany"),
    BaseDatabaseWrapper: ("connect", "_commit", "_rollback"),
    logging.Logger: ("callHandlers",),
    threading.Thread: ("start",),
    ThreadPoolExecutor: ("submit",),
}


class DjangoQueries(DjangoIntegration):
    """The rest of the integration patches too much of Django to undo. ``test_sentry_processes.py`` uses all of it."""

    setup_once = staticmethod(install_sql_hook)


class Sentry(Received, sentry_sdk.Transport):
    def __init__(self):
        Received.__init__(self)
        sentry_sdk.Transport.__init__(self)

    def capture_envelope(self, envelope):
        self.add(envelope)

    def init(self, sdk=(), **options):
        sentry_sdk.get_client().close()
        others = [DedupeIntegration(), LoggingIntegration(event_level=logging.ERROR), ThreadingIntegration()]
        sentry_sdk.init(
            transport=self,
            default_integrations=False,
            integrations=[*others, DjangoQueries(), PgBrokerIntegration(**options)],
            **{"traces_sample_rate": 1.0, "release": "1", "attach_stacktrace": True, **dict(sdk)},
        )

    def spans(self, op=None):
        sentry_sdk.flush()
        return super().spans(op)


@pytest.fixture
def sentry(broker_database, settings, monkeypatch):
    settings.PGBROKER = {**QUICK, "ENCRYPTION_KEYS": [OLD]}
    for owner, names in PATCHED.items():
        for name in names:
            monkeypatch.setattr(owner, name, getattr(owner, name))
    monkeypatch.setattr(integrations, "_processed_integrations", set())
    made = Sentry()
    with sentry_sdk.isolation_scope():
        made.init()
        yield made
        sentry_sdk.get_client().close()
    sentry_sdk.get_global_scope().set_client(None)
    global_event_processors.clear()
    tracer_finders.clear()


@contextmanager
def web_request(**headers):
    with sentry_sdk.isolation_scope():
        sentry_sdk.set_user({"id": "visitor"})
        continued = sentry_sdk.continue_trace(headers)
        span = sentry_sdk.start_transaction(continued) if IS_VERSION_2 else sentry_sdk.start_span(name="request")
        with span:
            yield span


def fail(**arguments):
    raise ValueError("no money")


def tags(sentry, name):
    return [event["tags"].get(f"pgbroker.{name}") for event in sentry.events]


def run_maintenance(task):
    MaintenanceRunner("default", [task], threading.Event()).run_once()


@pytest.mark.parametrize("kind", ["thread", "atomic", "async", "async in a thread"])
def test_each_attempt_has_its_own_scope_in_the_trace_of_the_request(sentry, declare, run_until_empty, kind):
    sentry.init(report_retries=True)
    sentry_sdk.set_tag("region", "eu")

    def handler(ctx):
        assert not ctx.headers
        if ctx.attempt == 1:
            sentry_sdk.set_user({"id": "alice"})
        sentry_sdk.add_breadcrumb(category="own", message=str(ctx.attempt))
        if ctx.attempt < 3:
            fail()

    async def async_handler(ctx):
        await sync_to_async(handler)(ctx)

    options = {"atomic": kind == "atomic", "executor": "async" if kind == "async" else "thread"}
    charge = declare("tests.charge", **options)(async_handler if "async" in kind else handler)
    with web_request() as request:
        handle = charge.using(tenant="acme").enqueue()
    run_until_empty(concurrency=1)

    assert [event.get("user") for event in sentry.events] == [{"id": "alice"}, None]
    for attempt, event in enumerate(sentry.events, 1):
        assert (error_of(event), event["level"], event["transaction"]) == ("ValueError", "warning", "tests.charge")
        crumbs = event["breadcrumbs"]["values"]
        assert [each["message"] for each in crumbs if each["category"] == "own"] == [str(attempt)]
        assert event["contexts"]["trace"]["trace_id"] == request.trace_id
        expected = {"job": handle.id, "job_type": "tests.charge", "queue": "default", "tenant": "acme"}
        assert {name: event["tags"][f"pgbroker.{name}"] for name in expected} == expected | {"job": str(handle.id)}
        assert (event["tags"]["pgbroker.attempt"], event["tags"]["region"]) == (str(attempt), "eu")
    [publish], attempts = sentry.spans("queue.publish"), sentry.spans("queue.process")
    assert (publish.trace_id, publish.parent_id) == (request.trace_id, request.span_id)
    assert {(each.name, each.parent_id, each.is_root) for each in attempts} == {("tests.charge", publish.span_id, True)}
    assert [each.is_ok for each in attempts] == [False, False, True]


def test_overlapping_async_jobs_keep_their_own_users(sentry, declare, run_until_empty):
    barrier = asyncio.Barrier(2)

    @declare(max_attempts=1, timeout=30)
    async def charge(ctx):
        sentry_sdk.set_user({"id": str(ctx.id)})
        await barrier.wait()
        fail()

    handles = [charge.enqueue(), charge.enqueue()]
    run_until_empty()
    assert [event["user"]["id"] for event in sentry.events] == tags(sentry, "job")
    assert set(tags(sentry, "job")) == {str(handle.id) for handle in handles}


@pytest.mark.parametrize(("report_retries", "attempts"), [(False, ["3"]), (True, ["1", "2", "3"])])
def test_one_event_per_failure_grouped_by_error(sentry, declare, run_until_empty, report_retries, attempts):
    def before_send(event, hint):
        assert getattr(hint.get("log_record"), "fields", None) is None
        return event

    sentry.init({"before_send": before_send}, report_retries=report_retries)
    declare(max_attempts=3)(fail).enqueue()
    run_until_empty()

    assert tags(sentry, "attempt") == attempts
    last = sentry.events[-1]
    assert (last["level"], frames_of(last)[-1]["function"]) == ("error", "fail")
    assert last["fingerprint"] == ["django_pgbroker", "tests.fail", last["tags"]["pgbroker.fingerprint"]]


def test_only_failures_are_reported(sentry, declare, run_until_empty):
    sentry.init(report_retries=True)
    directives = [Discard("closed"), Cancel("not wanted"), Snooze(1)]

    @declare()
    def decide():
        raise directives.pop()

    decide.enqueue(), decide.enqueue()
    run_until_empty(concurrency=1)
    assert not directives
    assert [error_of(event) for event in sentry.events] == ["Discard"]


def test_a_handler_can_log_errors_and_choose_its_fingerprint(sentry, declare, run_until_empty):
    @declare(max_attempts=1)
    def charge(logs_exception):
        logger.error("Card declined")
        sentry_sdk.get_current_scope().fingerprint = ["own"]
        try:
            fail()
        except ValueError:
            if logs_exception:
                logger.exception("Could not charge")
            raise

    ids = [str(charge.enqueue(logs_exception).id) for logs_exception in (False, True)]
    run_until_empty(concurrency=1)
    assert [error_of(event) for event in sentry.events] == [None, "ValueError"] * 2
    assert tags(sentry, "job") == sorted(ids * 2)
    assert [event.get("fingerprint") for event in sentry.events] == [None, ["own"]] * 2


def test_muted_errors_are_not_reported(sentry, rows, declare, start, run_until_empty):
    charge = declare(max_attempts=1)(fail)
    charge.enqueue()
    run_until_empty()
    [fingerprint] = tags(sentry, "fingerprint")
    rows.run(write_mute(fingerprint))
    wait_until(start().worker._state.breakers.list_muted, "a heartbeat has returned the muted error")
    handle = charge.enqueue()
    wait_until(lambda: handle.status() is JobState.DEAD, "the job is dead")
    assert len(sentry.events) == 1


def test_a_failed_django_task_is_reported_once(sentry, settings, monkeypatch, request, *, run_until_empty, caplog):
    monkeypatch.setattr(registry, "_by_name", {})
    request.addfinalizer(lambda: [signal.disconnect(report_failure) for signal in (job_dead, job_cancelled)])
    settings.TASKS = {"default": {"BACKEND": api.BROKER, "OPTIONS": {"JOB_OPTIONS": {"*": {"max_attempts": 1}}}}}
    api.task(functions.send_email).enqueue("Hello")
    run_until_empty()
    flush_signals(30)
    assert len([record for record in caplog.records if record.levelno == logging.ERROR]) == 2
    assert [error_of(event) for event in sentry.events] == ["ConnectionRefusedError"]


def test_jobs_of_a_chunk_share_an_event_only_if_they_share_an_exception(sentry, declare, run_until_empty):
    @declare(chunk=10, arguments=dict, max_attempts=1)
    def push(jobs):
        first, second, *_ = sorted(jobs, key=lambda job: job.id)
        first.complete()
        second.fail(KeyError())
        fail()

    _, second, *others = (push.enqueue().id for _ in range(4))
    run_until_empty()
    found = {error_of(event): sorted(event["contexts"]["pgbroker"]["jobs"]) for event in sentry.events}
    assert (found, len(sentry.events)) == ({"KeyError": [second], "ValueError": others}, 2)
    assert set(tags(sentry, "job")) == {str(second), None}
    assert [span.is_ok for span in sentry.spans("queue.process")] == [False]


def test_timed_out_and_abandoned_handlers_are_each_reported_once(sentry, settings, declare, gate, start):
    settings.PGBROKER = {**QUICK, "STOP_GRACE_SECONDS": 0.2}

    @declare(timeout=1, max_attempts=1)
    async def hang():
        await asyncio.Event().wait()

    @declare(timeout=1, max_attempts=1)
    def stuck():
        sentry_sdk.set_user({"id": "alice"})
        gate.wait()

    handles = [hang.enqueue(), stuck.enqueue()]
    worker = start()
    wait_until(lambda: all(handle.status() is JobState.DEAD for handle in handles), "both jobs are dead")
    gate.open()
    wait_until(lambda: len(sentry.spans("queue.process")) == 2, "the abandoned handler has returned")
    worker.drain()

    assert sorted(tags(sentry, "job_type")) == ["tests.hang", "tests.stuck"]
    assert {error_of(event) for event in sentry.events} == {"TimedOut"}
    assert [event["user"] for event in sentry.events if "user" in event] == [{"id": "alice"}]


def test_a_timeout_shows_where_the_handler_was(sentry, declare, run_until_empty):
    @declare(timeout=1, max_attempts=1)
    async def hang():
        await asyncio.Event().wait()

    hang.enqueue()
    run_until_empty()
    [event] = sentry.events
    assert "hang" in [frame["function"].rpartition(".")[2] for frame in frames_of(event)]


def test_a_job_that_is_interrupted_too_often_is_reported(sentry, settings, declare, gate, start):
    settings.PGBROKER = {**QUICK, "DRAIN_SECONDS": 0.1}
    sentry.init(report_retries=True)
    declare("tests.endless", max_interruptions=1)(lambda: gate.wait()).enqueue()  # noqa: PLW0108
    for expected in ([], ["interrupted"]):
        worker = start(concurrency=1)
        gate.wait_until_arrived()
        worker.drain()
        assert tags(sentry, "outcome") == expected


@pytest.mark.parametrize("report_retries", [False, True])
def test_maintenance_reports_lost_attempts(sentry, rows, report_retries):
    sentry.init(report_retries=report_retries)
    retried, dead, waiting = (rows.job(rows.queue(), JobState.RUNNING, lease_in=-1, attempt=n) for n in (1, 3, 2))
    rows.run("update pgbroker.job set started_at = null where id = %s", waiting)
    for report in Reclaimer().tick(rows.gateway, 10).reports:
        report()
    assert sorted(map(int, tags(sentry, "job"))) == [retried] * report_retries + [dead]
    assert {error_of(event) for event in sentry.events} == {"WorkerLost"}


@pytest.mark.parametrize(("takes_back", "error"), [(True, "TimedOut"), (False, None)])
def test_an_overdue_job_is_reported_once(sentry, settings, rows, takes_back, error):
    settings.PGBROKER = {"TAKE_BACK_OVERDUE": takes_back}
    rows.job(rows.queue(), JobState.RUNNING, attempt=3)
    rows.run("update pgbroker.job set timeout_seconds = 1, started_at = now() - interval '1 day'")
    for report in OverdueJobMonitor().tick(rows.gateway, 10).reports:
        report()
    assert [error_of(event) for event in sentry.events] == [error]


@pytest.mark.parametrize("is_included", [False, True])
def test_local_variables_are_sent_only_on_request(sentry, declare, run_until_empty, is_included):
    sentry.init(include_local_variables=is_included)
    later = declare("tests.later", queue="elsewhere")(lambda note: None)

    @declare(max_attempts=1)
    def charge(note):
        later.enqueue(note)
        logger.error("Card declined")
        fail()

    charge.enqueue(MARKER)
    run_until_empty()
    assert (MARKER in sentry.text) is is_included
    for event in sentry.events:
        assert ("vars" in next(each for each in frames_of(event) if each["function"].endswith("charge"))) is is_included
        assert not [each for each in frames_of(event) if "vars" in each and "django_pgbroker" in each["module"]]
    assert len(sentry.events) == 2


def test_sensitive_arguments_are_never_sent(sentry, declare, run_until_empty):
    sentry.init(include_local_variables=True)
    receipt = declare("tests.receipt")(lambda: None)

    def on_dead(failure):
        card = MARKER
        raise KeyError(card)

    @declare(max_attempts=1, sensitive=["card"], on_dead=on_dead)
    def charge(card):
        with connection.cursor() as cursor:
            cursor.execute(f"select '{card}', %s", [card])
        receipt.enqueue()
        sentry_sdk.set_context("payment", {"cards": [card]})
        sentry_sdk.set_extra("card", card.encode())
        sentry_sdk.add_breadcrumb(message=card, data={"card": card})
        with ThreadPoolExecutor() as threads:
            threads.submit(sentry_sdk.capture_message, card).result()
        logger.error("Declined: %s", card)
        raise RuntimeError("failed") from ValueError(card)

    with web_request() as request:
        charge.enqueue(MARKER)
    run_until_empty()
    flush_signals(30)

    assert [span.trace_id for span in sentry.spans("queue.process")] == [request.trace_id] * 2
    assert len(sentry.events) == 4
    assert error_of(sentry.events[2]) == "RuntimeError"
    assert MARKER not in sentry.text


def test_inline_jobs_do_not_share_the_scope_of_the_request(sentry, settings, declare, request):
    settings.PGBROKER = {"INLINE": True}
    request.addfinalizer(forget_all)

    @declare(max_attempts=2)
    def charge():
        sentry_sdk.set_tag("inner", "yes")
        fail()

    with web_request():
        charge.enqueue()
        sentry_sdk.capture_message("afterwards")
    failure, afterwards = sentry.events
    assert (failure.get("user"), failure["tags"]["inner"]) == (None, "yes")
    assert (afterwards["user"], afterwards.get("tags", {})) == ({"id": "visitor"}, {})
    assert failure["contexts"]["trace"]["trace_id"] == afterwards["contexts"]["trace"]["trace_id"]


def test_propagation_can_be_turned_off(sentry, declare, run_until_empty):
    sentry.init(propagate_traces=False)
    echo = declare("tests.echo")(lambda: None)
    with web_request() as request:
        echo.enqueue(), echo.enqueue()
    assert [payload.headers for payload in JobPayload.objects.all()] == [None, None]
    run_until_empty()
    assert len({request.trace_id, *(span.trace_id for span in sentry.spans("queue.process"))}) == 3


def test_large_baggage_is_not_stored(sentry, declare):
    with web_request(**{"sentry-trace": f"{'a' * 32}-{'b' * 16}-1", "baggage": f"sentry-release={'x' * 5000}"}):
        declare("tests.echo")(lambda: None).enqueue()
    stored = str(JobPayload.objects.get().headers)
    assert "a" * 32 in stored
    assert len(stored) < 200


def test_opentelemetry_works_at_the_same_time(sentry, settings, monkeypatch, declare, run_until_empty):
    provider, exporter = TracerProvider(shutdown_on_exit=False), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: provider)
    monkeypatch.setattr(TracingMiddleware, "pgbroker_tracer", OpenTelemetryTracer())
    settings.PGBROKER = {**QUICK, "MIDDLEWARE": ["django_pgbroker.middleware.tracing.TracingMiddleware"]}
    with web_request() as request:
        declare(max_attempts=1)(fail).enqueue()
    run_until_empty()

    send, process = exporter.get_finished_spans()
    assert (process.parent.span_id, process.status.is_ok) == (send.context.span_id, False)
    assert [event["contexts"]["trace"]["trace_id"] for event in sentry.events] == [request.trace_id]


def test_errors_in_sentry_do_not_affect_jobs(sentry, schedules, declare, run_until_empty, caplog):
    sentry.init({"traces_sampler": lambda context: 1 / 0}, report_retries=True, monitor_schedules=True)
    sentry.capture_envelope = lambda envelope: 1 / 0
    flaky = declare("tests.flaky")(lambda ctx: 1 / (ctx.attempt - 1))
    add_schedule(schedules, job="tests.flaky")
    schedules.tick()
    flaky.enqueue()
    run_until_empty()
    del sentry.capture_envelope
    assert schedules.rows.one("select count(*) from pgbroker.execution where outcome = 1") == 2
    assert [getattr(record, "event", None) for record in caplog.records].count("tracing.failed") == 1


def test_the_integration_is_off_without_a_dsn(sentry, monkeypatch):
    monkeypatch.delenv("SENTRY_DSN", raising=False)
    sentry_sdk.init(default_integrations=False, integrations=[PgBrokerIntegration()], release="1")
    assert find_tracer() is None


def add_schedule(schedules, name="daily.report", **options):
    anchor = schedules.now.replace(microsecond=0)
    schedules.add(name, every=7200, anchor=anchor, since=anchor - timedelta(minutes=1), **options)


@pytest.mark.parametrize(("failures", "status", "overlap"), [(1, "ok", "allow"), (2, "error", "queue_behind")])
def test_all_attempts_of_a_run_share_a_check_in(
    sentry, schedules, declare, run_until_empty, *, failures, status, overlap
):
    sentry.init(monitor_schedules=["daily.*"])
    declare("tests.report", max_attempts=2)(lambda ctx: ctx.attempt > failures or fail())
    for name in ("daily.report", "other"):
        add_schedule(schedules, name, job="tests.report", tenant="acme", overlap=overlap)
    sentry.spans(), sentry.items.clear()
    run_maintenance(Scheduler)
    assert not sentry.spans()
    run_schedule_now("daily.report", tenant="acme", actor="test")
    run_until_empty()

    assert [each["status"] for each in sentry.check_ins] == ["in_progress", "in_progress", status]
    [(slug, _)] = {(each["monitor_slug"], each["check_in_id"]) for each in sentry.check_ins}
    assert slug == "acme-daily-report"
    assert sentry.check_ins[0]["monitor_config"]["schedule"] == {"type": "interval", "value": 2, "unit": "hour"}
    attempts = sentry.spans("queue.process")
    assert len(attempts) == 6


@pytest.mark.records_messages
def test_a_projects_tests_do_not_check_in(sentry, schedules, declare, run_until_empty):
    sentry.init(monitor_schedules=True)
    declare("tests.step")(lambda: None)
    add_schedule(schedules, run_group={"jobs": {"a": {"job": "tests.step"}}})
    run_maintenance(Scheduler)
    run_until_empty()
    assert (len(sentry.spans("queue.process")), sentry.check_ins) == (1, [])


@pytest.mark.parametrize("is_monitored", [False, True])
def test_a_run_group_checks_in_once(sentry, schedules, declare, run_until_empty, is_monitored):
    if is_monitored:
        sentry.init(monitor_schedules=True)
    declare("tests.step")(lambda: None)
    step = {"job": "tests.step"}
    add_schedule(schedules, run_group={"jobs": {"a": {**step, "depends_on": ["b"]}, "b": step, "c": step}})
    run_maintenance(Scheduler)
    run_until_empty()
    assert len(sentry.spans("queue.process")) == 3
    assert [each["status"] for each in sentry.check_ins] == ["ok"] * is_monitored


@pytest.mark.parametrize(
    "cron", ["@daily", "*/15 9-17 * * mon-fri", "5 4 */2 jan,jul sun", "0 0 ? * 5-7", "7/20 * 1 * *"]
)
def test_the_monitor_expects_the_times_of_the_schedule(cron):
    config = describe_monitor(Recurrence(zone="Europe/Berlin", cron=cron, jitter=timedelta(seconds=90)))
    assert (config["timezone"], config["checkin_margin"]) == ("Europe/Berlin", 3)
    time = datetime(2027, 1, 1)
    expected = croniter(config["schedule"]["value"], time)
    for _ in range(50):
        time = parse_cron(cron).next_after(time)
        assert expected.get_next(datetime) == time


@pytest.mark.parametrize(
    "timing", [{"cron": "0 0 15W * *"}, {"cron": "0 0 13 * fri", "day_rule": "both"}, {"every": timedelta(seconds=90)}]
)
def test_no_monitor_is_described_if_sentry_cannot_express_the_schedule(timing):
    assert describe_monitor(Recurrence(zone="UTC", **timing)) is None


def test_different_names_get_different_valid_slugs():
    slugs = {
        make_slug(name, "default") for name in ("a" * 60, "a" * 61, "größe", "grüße", "報告", "2027", "Shop.Report")
    }
    assert len(slugs) == 7
    assert "shop-report" in slugs
    assert all(len(slug) <= 50 and slug.replace("-", "").isalnum() and slug.isascii() for slug in slugs)
