"""A job keeps its concurrency limit or sequence while its code runs, even when its attempt is over."""

import asyncio

import pytest
from asgiref.sync import sync_to_async

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.maintenance.reclaim import OverdueJobMonitor
from django_pgbroker.models import Execution, Job
from django_pgbroker.worker import claims
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.slow

LIMIT, SEQUENCE = {"concurrency": 1}, {"sequence_key": "account"}


@pytest.fixture(autouse=True)
def quick_stops(settings, monkeypatch, tolerate_late_heartbeats):
    settings.PGBROKER = {**settings.PGBROKER, "STOP_GRACE_SECONDS": 0.1, "LEASE_SECONDS": 120, "HEARTBEAT_SECONDS": 0.5}
    monkeypatch.setattr(claims, "_REPORT_SECONDS", 0)


@pytest.fixture
def runs():
    return []


@pytest.fixture
def blocking(declare, gate, runs):
    """Declare a job whose first run is blocked in C code, where ``JobStopped`` can't reach it."""

    def work():
        runs.append("start")
        try:
            if len(runs) == 1:
                gate.wait()
        finally:
            runs.append("end")

    async def work_async():
        await asyncio.to_thread(work)

    async def work_sensitive():
        await sync_to_async(work)()

    handlers = {None: work, "to_thread": work_async, "sync_to_async": work_sensitive}
    return lambda call=None, **options: declare(**options)(handlers[call])


def outcomes(handle):
    return [Outcome(each.outcome) for each in Execution.objects.filter(job_id=handle.id).order_by("lease_token")]


def wait_for_report(caplog):
    wait_until(lambda: "handler.holds_limit" in [getattr(each, "event", "") for each in caplog.records], "a report")


def test_timed_out_job_keeps_its_limit_but_not_its_slot(blocking, declare, start, gate, runs, *, caplog, rows):
    work, unlimited = blocking(timeout=1, **LIMIT), declare("tests.unlimited")(lambda: None)
    first, second = work.enqueue(), work.enqueue()
    start(concurrency=1)
    wait_for_report(caplog)
    other = unlimited.enqueue()
    wait_until(lambda: other.status() is JobState.COMPLETED, "the slot is free")

    rows.run("update pgbroker.job set started_at = now() - interval '1 hour' where id = %s", first.id)
    overdue = OverdueJobMonitor().tick(rows.gateway, batch=10)
    assert (overdue.moved, len(overdue.reports), first.status()) == (0, 1, JobState.RUNNING)

    gate.open()
    wait_until(lambda: first.status() is second.status() is JobState.COMPLETED, "both complete")
    assert runs == ["start", "end"] * 3
    assert outcomes(first) == [Outcome.TIMED_OUT, Outcome.COMPLETED]


@pytest.mark.parametrize(("executor", "call"), [("async", "sync_to_async"), ("thread", "to_thread")])
def test_sync_call_of_a_cancelled_async_job_keeps_its_sequence(blocking, start, gate, runs, caplog, *, executor, call):
    work = blocking(call, executor=executor, **SEQUENCE)
    first, second = work.enqueue(), work.enqueue()
    start()
    gate.wait_until_arrived()
    first.cancel()
    wait_for_report(caplog)
    assert first.status() is JobState.RUNNING
    gate.open()
    wait_until(lambda: second.status() is JobState.COMPLETED, "the next job runs")
    assert (runs, first.status()) == (["start", "end"] * 2, JobState.CANCELLED)


def test_stalled_handler_keeps_its_lease_and_times_out(blocking, start, gate, caplog):
    handle = blocking(heartbeat_timeout=1, max_attempts=1, **LIMIT).enqueue()
    start()
    wait_for_report(caplog)
    job = Job.objects.filter(pk=handle.id)
    wait_until(job.filter(lease_expires_at__gt=job.get().lease_expires_at).exists, "its lease is renewed", seconds=10)
    gate.open()
    wait_until(lambda: outcomes(handle) == [Outcome.TIMED_OUT], "it has timed out")


def test_shutdown_keeps_a_limit_until_the_worker_exits(blocking, declare, start, gate, settings, *, caplog):
    settings.PGBROKER = {**settings.PGBROKER, "DRAIN_SECONDS": 0}
    is_done = []

    @declare(at_most_once=True)
    def once():
        gate.arrived.release()
        wait_until(lambda: is_done, "the test lets it finish")

    handle, _ = blocking(**LIMIT).enqueue(), once.enqueue()
    worker = start()
    gate.wait_until_arrived(2)
    worker.worker.stopping.request_drain()
    wait_for_report(caplog)
    assert handle.status() is JobState.RUNNING
    is_done.append(True)
    assert worker.join() == 0
    assert (handle.status(), outcomes(handle)) == (JobState.PENDING, [Outcome.INTERRUPTED])


def test_shutdown_stops_a_handler_before_it_frees_its_sequence(blocking, start, gate, settings, monkeypatch, *, caplog):
    settings.PGBROKER = {**settings.PGBROKER, "DRAIN_SECONDS": 0}
    handle = blocking(**SEQUENCE).enqueue()
    worker = start()
    gate.wait_until_arrived()
    monkeypatch.setattr(worker.worker._drain, "_stop_seconds", 60)
    worker.worker.stopping.request_drain()
    wait_for_report(caplog)
    assert handle.status() is JobState.RUNNING
    gate.open()
    assert worker.join() == 0
    assert outcomes(handle) == [Outcome.INTERRUPTED]
