"""Test failed lease renewals, stalled handlers and repeatedly interrupted jobs (B062)."""

import logging
import threading

import pytest
from django.db.backends.postgresql.base import DatabaseWrapper

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.store.leases import reclaim_jobs
from django_pgbroker.worker.handlers.link import HandlerHeartbeats
from django_pgbroker.worker.leases import LEASES_NOT_KEPT
from tests.maintenance.waiting import wait_until
from tests.messages import numbers_in
from tests.worker.test_leases import HEARTBEAT, QUICK_LEASES, events, outcomes
from tests.worker.timing import ManualClock

pytestmark = pytest.mark.slow

#: Long enough that no heartbeat is due during a test.
HEARTBEAT_SECONDS = 800
LEASE_SECONDS = 5 * HEARTBEAT_SECONDS


@pytest.fixture(autouse=True)
def long_leases(settings):
    settings.PGBROKER = {
        **QUICK_LEASES,
        "LEASE_SECONDS": LEASE_SECONDS,
        "HEARTBEAT_SECONDS": HEARTBEAT_SECONDS,
        "DRAIN_SECONDS": 300,
    }


def backdate_failure(worker, seconds):
    """Make a renewal fail, and pretend that the last successful renewal was ``seconds`` earlier."""
    keeper = worker._keeper
    keeper.request_heartbeat()
    wait_until(lambda: keeper._failures, "a renewal fails")
    keeper._tried_since -= seconds - HEARTBEAT_SECONDS
    keeper._renewed_at -= seconds


@pytest.fixture
def break_renewals(rows, monkeypatch):
    """Return a function that makes every renewal fail until ``monkeypatch.undo()`` is called."""
    params = DatabaseWrapper.get_connection_params

    def fail_for_the_keeper(wrapper):
        if threading.current_thread().name in ("pgbroker-lease-keeper", "pgbroker-listener"):
            raise RuntimeError("no connection for the keeper")
        return params(wrapper)

    def break_renewals():
        wait_until(lambda: rows.one("select count(clock_skew_seconds) from pgbroker.worker"), "the first heartbeat")
        monkeypatch.setattr(DatabaseWrapper, "get_connection_params", fail_for_the_keeper)
        rows.run(f"select pg_terminate_backend(pid, 5000) from ({HEARTBEAT}) as victim")

    return break_renewals


def test_three_failed_renewals_stop_handlers_and_worker_before_expiry(
    declare, start, gate, rows, break_renewals, *, caplog
):
    was_running, seen = [], []

    @declare()
    def polite(ctx):
        seen.append(ctx.should_stop())
        gate.wait()
        wait_until(ctx.should_stop, "the handler is asked to stop", seconds=30)
        was_running.append(rows.state_of(ctx.id) is JobState.RUNNING)
        # An idle worker would wait for another heartbeat interval before it gives up.
        wait_until(lambda: events(caplog, "worker.gave_up"), "the worker gives up")
        return "kept"

    handle = polite.enqueue()
    worker = start(concurrency=1)
    gate.wait_until_arrived()
    break_renewals()
    backdate_failure(worker.worker, 3 * HEARTBEAT_SECONDS)
    gate.open()
    assert worker.join() == LEASES_NOT_KEPT
    assert (seen, was_running) == ([False], [True])
    assert handle.result() == "kept"
    assert rows.one("select stop_reason from pgbroker.worker") == "stopped"


def test_unresponsive_job_is_released_before_lease_expires(declare, start, gate, rows, break_renewals):
    @declare()
    def deaf():
        gate.wait()

    handle = deaf.enqueue()
    worker = start(concurrency=1)
    gate.wait_until_arrived()
    break_renewals()
    backdate_failure(worker.worker, 4 * HEARTBEAT_SECONDS)  # the lease has one heartbeat interval left
    assert worker.join() == LEASES_NOT_KEPT
    assert worker.worker.left_running == 1
    assert handle.status() is JobState.PENDING
    assert outcomes(handle) == [Outcome.INTERRUPTED]


def test_idle_worker_exits_when_renewals_fail(start, rows, break_renewals, settings):
    settings.PGBROKER = QUICK_LEASES
    worker = start(concurrency=1)
    break_renewals()
    assert worker.join() == LEASES_NOT_KEPT


def test_worker_survives_two_failed_renewals(declare, start, gate, break_renewals, monkeypatch, caplog):  # noqa: PLR0917
    @declare()
    def slow():
        gate.wait()

    handle = slow.enqueue()
    with caplog.at_level(logging.INFO, "django_pgbroker"):
        worker = start(concurrency=1)
        gate.wait_until_arrived()
        break_renewals()
        backdate_failure(worker.worker, 2 * HEARTBEAT_SECONDS)
        wait_until(lambda: worker.worker._keeper._failures >= 2, "two renewals have failed")
        monkeypatch.undo()
        wait_until(lambda: events(caplog, "lease.renewal_resumed"), "it renews again")
        gate.open()
        wait_until(lambda: handle.status() is JobState.COMPLETED, "it finished")
    assert worker.drain() == 0


def test_cpu_bound_handlers_do_not_starve_renewals(declare, start, rows, settings, tolerate_late_heartbeats):
    # With ten busy threads besides this one, getting the GIL takes about 50 ms each time.
    settings.PGBROKER = QUICK_LEASES
    release = threading.Event()

    @declare()
    def burn():
        number = 0
        while not release.is_set():
            number += 1

    handles = [burn.enqueue() for _ in range(10)]
    try:
        start(concurrency=10)
        wait_until(lambda: rows.one("select count(*) from pgbroker.job where state = 1") == 10, "all of them burn")
        first = rows.one("select max(lease_expires_at) from pgbroker.job")
        renewed = "select min(lease_expires_at) >= %s::timestamptz + interval '1 s' from pgbroker.job"
        wait_until(lambda: rows.one(renewed, first), "every lease is renewed")
    finally:
        release.set()
    wait_until(lambda: not Job.objects.exists(), "all finished")
    assert {tuple(outcomes(handle)) for handle in handles} == {(Outcome.COMPLETED,)}


def test_heartbeat_keeps_lease_and_stalled_handler_loses_it(
    declare, start, rows, caplog, *, settings, monkeypatch, tolerate_late_heartbeats
):
    settings.PGBROKER = QUICK_LEASES
    clock, beats = ManualClock(), set()
    monkeypatch.setattr(HandlerHeartbeats.__init__, "__defaults__", (clock,))
    release = threading.Event()
    runs = []

    @declare(heartbeat_timeout=1)
    def diligent(ctx):
        while not release.wait(0.05):
            now = clock.now
            ctx.heartbeat()
            beats.add(now)
        return "kept"

    @declare(heartbeat_timeout=1, max_attempts=2)
    def stuck(ctx):
        runs.append(ctx.attempt)
        if ctx.attempt == 1:
            wait_until(ctx.should_stop, "the handler is asked to stop")
            assert release.wait(60)

    kept, lost = diligent.enqueue(), stuck.enqueue()
    start(concurrency=2)
    wait_until(lambda: runs, "it runs")
    for _ in range(2):
        clock.now += 0.75
        wait_until(lambda: clock.now in beats, "the diligent handler sends a heartbeat")
    wait_until(lambda: events(caplog, "lease.stalled"), "the stall is noticed")
    rows.run("update pgbroker.job set lease_expires_at = now()")
    renewed = "select lease_expires_at > now() from pgbroker.job where id = %s"
    wait_until(lambda: rows.one(renewed, kept.id), "the diligent handler's lease is renewed")

    def is_reclaimed():
        return [taken.id for taken in reclaim_jobs(rows.gateway, batch=10)] == [lost.id]

    wait_until(is_reclaimed, "the stalled job's lease has expired")
    assert [record.fields["job"] for record in caplog.records if getattr(record, "event", "") == "lease.stalled"] == [
        lost.id
    ]
    release.set()
    wait_until(lambda: lost.status() is JobState.COMPLETED, "the second attempt ran")
    wait_until(lambda: kept.status().is_finished, "the diligent one has ended too")
    assert kept.result() == "kept"
    assert runs == [1, 2]
    assert outcomes(lost) == [Outcome.LOST, Outcome.COMPLETED]
    assert outcomes(kept) == [Outcome.COMPLETED]


def test_exceeding_max_interruptions_makes_dead_letter(declare, start, gate, settings):
    settings.PGBROKER = {**settings.PGBROKER, "DRAIN_SECONDS": 0.05}

    @declare(max_interruptions=1)
    def endless():
        gate.wait()

    handle = endless.enqueue()
    for expected in (JobState.PENDING, JobState.DEAD):
        worker = start(concurrency=1)
        gate.wait_until_arrived()
        assert worker.drain() == 0
        assert handle.status() is expected
    dead = ArchivedJob.objects.get(pk=handle.id)
    assert (dead.interruptions, dead.deaths) == (2, 0)
    assert set(numbers_in(dead.reason)) == {2, 1}
    assert outcomes(handle) == [Outcome.INTERRUPTED, Outcome.INTERRUPTED]
