"""Test the watchdog, which acts when leases are about to expire during an outage or the main loop is stuck."""

import asyncio
import logging
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from unittest import mock

import psycopg
import pytest

from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.stops import LEASE_NOT_RENEWED, JobStopped
from django_pgbroker.runtime import clocks
from django_pgbroker.runtime.stopping import Stopping
from django_pgbroker.worker.handlers.interruption import Interruptible
from django_pgbroker.worker.health import LOOP_LIMIT_SECONDS
from django_pgbroker.worker.session import Session
from django_pgbroker.worker.state import WorkerState
from tests.maintenance.waiting import wait_until
from tests.worker.test_leases import outcomes
from tests.worker.test_outage import database_setting, disconnect_worker
from tests.worker.test_renewals import HEARTBEAT_SECONDS, LEASE_SECONDS, backdate_failure, long_leases
from tests.worker.timing import ManualClock

__all__ = ["long_leases"]


@contextmanager
def outage(rows, worker):
    """Terminate the worker's connections and make new connections read-only."""
    wait_until(lambda: worker.worker.session, "the worker is connected")
    with database_setting(rows, "default_transaction_read_only = on"):
        rows.run(
            "select pg_terminate_backend(pid, 5000) from pg_stat_activity"
            " where datname = current_database() and application_name ~ '^pgbroker (worker|listener) '"
        )
        wait_until(worker.worker.health.is_database_down, "the worker notices")
        yield


@pytest.mark.slow
def test_outage_keeps_finished_results_and_stops_running_jobs(declare, start, gate, rows):
    release, runs = threading.Event(), []

    @declare(max_attempts=1)
    def short():
        gate.wait()
        runs.append("short")
        return "kept"

    @declare(max_attempts=1)
    def blocked_in_c():
        gate.arrived.release()
        release.wait(60)
        runs.append("blocked")

    @declare(max_attempts=1)
    async def waiting():
        gate.arrived.release()
        try:
            await asyncio.sleep(0 if release.is_set() else 60)
        finally:
            runs.append("waiting")

    kept, *stopped = short.enqueue(), blocked_in_c.enqueue(), waiting.enqueue()
    worker = start(concurrency=2)
    gate.wait_until_arrived(3)
    with outage(rows, worker):
        gate.open()
        wait_until(worker.worker._state.has_unsaved_results, "the short job finishes")
        backdate_failure(worker.worker, 2 * LEASE_SECONDS)
        wait_until(lambda: "waiting" in runs, "the async handler is cancelled")
        assert worker.worker.health.liveness_failure() is None
        release.set()
    worker.worker._keeper.request_heartbeat()

    wait_until(lambda: all(each.status() is JobState.COMPLETED for each in (kept, *stopped)), "all complete")
    assert not worker.is_killed.is_set()
    assert (kept.result(), outcomes(kept)) == ("kept", [Outcome.COMPLETED])
    assert [outcomes(each) for each in stopped] == [[Outcome.INTERRUPTED, Outcome.COMPLETED]] * 2
    assert (runs.count("short"), runs.count("blocked")) == (1, 1)
    assert worker.drain() == 0


@pytest.mark.slow
def test_worker_exits_before_lease_of_unstoppable_handler_expires(declare, start, gate, rows):
    @declare()
    def blocked_in_c():
        gate.wait()

    blocked_in_c.enqueue()
    worker = start(concurrency=2)
    gate.wait_until_arrived()
    with outage(rows, worker):
        backdate_failure(worker.worker, LEASE_SECONDS - HEARTBEAT_SECONDS / 8)
        assert worker.is_killed.wait(60)


@contextmanager
def blocked_logging(caplog, event):
    """Block the thread that logs ``event``, like a hung log handler. Yields a flag that is set when it blocks."""
    is_blocked, release = threading.Event(), threading.Event()

    def block(record):
        if getattr(record, "event", None) == event:
            is_blocked.set()
            release.wait()
        return True

    with caplog.at_level(logging.INFO, "django_pgbroker"), caplog.filtering(block):
        try:
            yield is_blocked
        finally:
            release.set()


def assert_exits_as_stuck(worker, is_blocked, caplog):
    assert is_blocked.wait(60)
    with caplog.handler.lock:  # The watchdog's own message cannot be logged either.
        worker.worker.health.loop_limit_seconds = 0.0
        assert worker.is_killed.wait(60)


@pytest.mark.slow
@pytest.mark.parametrize("event", ["worker.draining", "worker.stopped"])
def test_worker_stuck_in_logging_during_shutdown_exits(declare, start, gate, caplog, event):
    @declare()
    def running():
        gate.wait()

    running.enqueue()
    worker = start(concurrency=1)
    gate.wait_until_arrived()
    with blocked_logging(caplog, event) as is_blocked:
        worker.worker.stopping.request_drain()
        wait_until(lambda: is_blocked.is_set() or "worker.draining" in caplog.text, "it drains")
        gate.open()
        assert_exits_as_stuck(worker, is_blocked, caplog)


@pytest.mark.slow
def test_worker_stuck_in_logging_after_reconnect_exits(start, rows, caplog):
    worker = start(concurrency=1)
    wait_until(lambda: worker.worker.health.readiness_failure() is None, "it is ready")
    with blocked_logging(caplog, "worker.database_back") as is_blocked:
        disconnect_worker(rows)
        assert_exits_as_stuck(worker, is_blocked, caplog)


@pytest.mark.slow
def test_a_worker_that_waits_for_a_connection_is_not_stuck(start, rows, gate, monkeypatch):
    worker = start(concurrency=1)
    health, reconnect = worker.worker.health, Session.reconnect
    wait_until(lambda: health.readiness_failure() is None, "it is ready")
    monkeypatch.setattr(Session, "reconnect", lambda session: (gate.wait(), reconnect(session)))
    disconnect_worker(rows)
    gate.wait_until_arrived()

    health.loop_limit_seconds = 0.0
    watchdog = worker.worker._watchdog
    assert [watchdog._is_loop_stuck() for _ in range(3)] == [False] * 3
    health.loop_limit_seconds = LOOP_LIMIT_SECONDS


@pytest.mark.slow
def test_a_worker_that_is_asked_to_stop_late_in_an_outage_exits(declare, start, gate, rows, settings):
    settings.PGBROKER = {**settings.PGBROKER, "DRAIN_SECONDS": 0.5}
    refuse = mock.patch("django_pgbroker.worker.connections.open_gateway", side_effect=psycopg.OperationalError)

    @declare()
    def short():
        gate.wait()

    handle = short.enqueue()
    worker = start(concurrency=2)  # With a free slot, it polls and notices the outage.
    gate.wait_until_arrived()
    with refuse, outage(rows, worker):
        gate.open()
        wait_until(worker.worker._state.has_unsaved_results, "the job finishes")
        backdate_failure(worker.worker, 2 * LEASE_SECONDS)
        assert worker.drain() == 1
    assert handle.status() is JobState.RUNNING


def test_an_interrupted_handler_leaves_no_logging_lock_held():
    handler, region = logging.NullHandler(), Interruptible()
    handler.lock = threading.RLock()

    def log_like_python_3_12():
        region.enter()
        try:
            handler.acquire()
            region.throw(LEASE_NOT_RENEWED, lambda: True)
            wait_until(lambda: False, "the interrupt arrives")
        finally:
            region.leave()

    with pytest.raises(JobStopped):
        log_like_python_3_12()

    with pytest.raises(RuntimeError, match="un-acquired"):
        handler.release()


def test_awake_clock_ignores_time_while_process_was_suspended(monkeypatch):
    time = ManualClock()
    monkeypatch.setattr(clocks, "time", type("Time", (), {"monotonic": time}))
    clock = clocks.AwakeClock(max_step=2.0)
    time.now += 1.5
    assert clock() == 1.5
    time.now += 300
    assert clock() == 3.5


def test_a_health_probe_does_not_hide_a_result_from_the_watchdog(gate):
    state = WorkerState(Stopping())
    put = state.inbox.put
    put(AttemptResult(1, 1, Outcome.COMPLETED, JobState.COMPLETED))
    state.inbox.put = lambda item: (gate.wait(), put(item))

    with ThreadPoolExecutor() as threads:
        probe = threads.submit(state.has_unsaved_results)
        gate.wait_until_arrived()
        watchdog = threads.submit(state.has_unsaved_results)
        wait([watchdog], timeout=0.1)  # A chance to answer too early. The right answer doesn't depend on it.
        gate.open()
    assert (probe.result(), watchdog.result()) == (True, True)
