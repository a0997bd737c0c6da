"""Every log event about a job has the same identifying fields."""

import ast
import re
from pathlib import Path

import pytest

from django_pgbroker import Snooze
from django_pgbroker.maintenance.reclaim import OverdueJobMonitor, Reclaimer
from django_pgbroker.models import JobPayload, Worker
from django_pgbroker.worker.handlers.job_log import job_log
from tests.maintenance.waiting import wait_until

ROOT = Path(__file__).parents[2]
OPTIONS = {"queue": "mail", "tenant": "acme", "correlation_id": "request-1"}


def find_incomplete_events(source):
    """Yield the log calls that name a job or a `job.*` event, and don't pass `about`."""
    for call in ast.walk(ast.parse(source)):
        if not isinstance(call, ast.Call):
            continue
        head = [ast.unparse(each) for each in (call.func, *call.args[:2])]
        events = [each for each in head if re.fullmatch(r"f?'[a-z_]+\.([a-z_]+|\{.*\})'", each)]
        is_logged = events or any(each.startswith("telemetry.") for each in head)
        keywords = {each.arg for each in call.keywords}
        names_job = keywords & {"job", "job_id", "token", "attempt"} or any("'job." in each for each in events)
        if is_logged and names_job and "about" not in keywords:
            yield ast.unparse(call)


def test_every_job_event_in_the_source_passes_the_identity():
    sources = [path.read_text() for path in (ROOT / "django_pgbroker").rglob("*.py")]
    assert [call for source in sources if "telemetry" in source for call in find_incomplete_events(source)] == []


@pytest.mark.parametrize(
    "call",
    [
        "telemetry.info('job.new', 'Text.')",
        "log(f'job.{outcome}', 'Text.', **fields)",
        "partial(telemetry.error, 'lease.new', 'Text.', job=1)",
        "telemetry.emit(level, event, 'Text.', token=1)",
    ],
)
def test_the_source_check_finds_an_incomplete_event(call):
    assert list(find_incomplete_events(call)) == [call]


def check_events(caplog, handle, job_type):
    """Check the fields of all records about a job, and return their events and attempts."""
    expected = {"job": handle.id, "job_type": job_type, "worker": Worker.objects.get().pk, **OPTIONS}
    records = [each for each in caplog.records if "job" in getattr(each, "fields", {})]
    for record in records:
        assert record.fields.items() >= expected.items(), record.event
    return {(record.event, record.fields["attempt"]) for record in records}


def test_events_of_a_failing_job(declare, run_until_empty, caplog):
    errors = [Snooze(1), ValueError(), ValueError()]

    @declare(max_attempts=2, on_dead=lambda failure: 1 / 0)
    def failing(ctx):
        raise errors.pop(0)

    handle = failing.using(**OPTIONS).enqueue()
    with caplog.at_level("INFO", "django_pgbroker"):
        run_until_empty("mail")

    expected = {("job.snoozed", 1), ("job.failed", 1), ("job.dead", 2), ("hook.failed", 2)}
    assert check_events(caplog, handle, "tests.failing") == expected


def test_events_of_a_completed_job(declare, run_until_empty, caplog):
    @declare()
    def unstorable(ctx):
        ctx.logger.info("Working.")
        return object()

    handle = unstorable.using(**OPTIONS).enqueue()
    with job_log.enabled():
        run_until_empty("mail")

    expected = {("job.started", 1), (None, 1), ("result.not_stored", 1), ("job.completed", 1)}
    assert check_events(caplog, handle, "tests.unstorable") == expected


@pytest.mark.parametrize(
    ("task", "column", "event"),
    [(Reclaimer, "lease_expires_at", "lease.expired"), (OverdueJobMonitor, "started_at", "job.overdue")],
)
def test_events_of_a_reclaimed_job(declare, start, gate, rows, caplog, *, task, column, event):
    @declare(max_attempts=1)
    def slow(ctx):
        gate.wait()
        ctx.progress(1)

    def reclaim():
        rows.run(f"update pgbroker.job set {column} = now() - interval '1 day'")
        return [report() for report in task().tick(rows.gateway, 10).reports]

    caplog.set_level("INFO", "django_pgbroker")
    handle = slow.using(**OPTIONS).enqueue()
    worker = start("mail")
    gate.wait_until_arrived()
    wait_until(reclaim, "the job is reclaimed")
    gate.open()
    worker.drain()

    expected = {(event, 1), ("job.dead", 1), ("lease.lost", 1), ("progress.refused", 1)}
    assert check_events(caplog, handle, "tests.slow") == expected


def test_a_quiet_success_builds_no_identity(declare, run_until_empty, monkeypatch):
    monkeypatch.delattr("django_pgbroker.worker.handlers.link.JobIdentity")
    handle = declare("tests.quiet")(lambda: 1).enqueue()
    run_until_empty()
    assert handle.result() == 1


@pytest.mark.parametrize("header", ["abc-123", "", "x" * 201, "a\tb"], ids=["valid", "empty", "long", "tab"])
def test_the_documented_request_id_becomes_the_correlation_id(broker_database, declare, rf, header):
    scope = {"send_receipt": declare("tests.receipt")(lambda order_id: None)}
    exec(re.search(r"```python\n(import re\n.*?)```", (ROOT / "docs/run/metrics.md").read_text(), re.S)[1], scope)

    scope["checkout"](rf.post("/", headers={"X-Request-ID": header}), 1)

    assert JobPayload.objects.get().correlation_id == (header if header == "abc-123" else None)
