"""A half-open connection, whose peer is gone without closing it, is detected and replaced."""

from queue import SimpleQueue

import psycopg
import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Execution
from django_pgbroker.runtime.db import listener
from django_pgbroker.runtime.db.connections import open_connection
from django_pgbroker.runtime.db.listener import Listener
from tests.known_bugs.processes import start_through
from tests.maintenance.waiting import wait_until
from tests.worker_processes import jobs

pytestmark = [pytest.mark.slow, pytest.mark.oldest]


def test_listener_detects_a_half_open_connection_and_reconnects(proxy, proxied_alias, rows, monkeypatch):
    monkeypatch.setattr(listener, "_PROBE_SECONDS", 0.2)
    notifications = SimpleQueue()
    ears = Listener(proxied_alias, "ears", "2s")
    ears.listen(listener.CHANNEL, notifications.put)
    try:
        assert notifications.get(timeout=60) is None
        [held] = proxy.withhold_responses("listener ears")
        rows.run("select pg_notify('pgbroker_wake', 'unheard')")
        assert notifications.get(timeout=60) is None, "a new connection triggers a full poll"
        assert not held.passes.is_set()
        rows.run("select pg_notify('pgbroker_wake', 'heard')")
        assert notifications.get(timeout=60) == "heard"
    finally:
        ears.stop()
        ears.thread.join(60)
    assert not ears.thread.is_alive()


def test_statement_on_a_half_open_connection_times_out(proxy, proxied_alias):
    """Poll cycles, heartbeats, maintenance tasks and notifications all use this kind of connection."""
    with open_connection(proxied_alias, "silent", statement_timeout="1s") as connection:
        proxy.withhold_responses("silent")
        with pytest.raises(psycopg.OperationalError):
            connection.execute("select 1")
        assert connection.closed


def test_slow_response_is_not_treated_as_a_dead_connection(proxied_alias):
    with open_connection(proxied_alias, "slow", statement_timeout="5s") as connection:
        [[found]] = connection.execute("select 1 from pg_sleep(1)").fetchall()
    assert found == 1


def test_heartbeat_reconnects_and_keeps_its_leases(tracker, proxy):
    """The heartbeat's statement timeout is one second here, so the leases are renewed well before they expire."""
    with start_through(proxy, HEARTBEAT_SECONDS=1, LEASE_SECONDS=30) as worker:
        handle = tracker.enqueue(jobs.gated, gate="open")
        wait_until(lambda: tracker.count("begun"), "it runs")
        assert proxy.withhold_responses("listener")
        wait_until(lambda: worker.has_logged("lease.renewal_failed"), "the silence is noticed")
        wait_until(lambda: worker.has_logged("lease.renewal_resumed"), "the leases are kept again")
        tracker.open("open")
        wait_until(lambda: handle.status() is JobState.COMPLETED, "it is done")
    assert Execution.objects.get().attempt == 1


@pytest.mark.drill
def test_with_default_timeouts_only_one_job_waits_for_the_detection(tracker, proxy):
    """Each wait ends before the next poll, so only a replaced connection can start these jobs."""
    with start_through(proxy, POLL_MAX_SECONDS=60, POLL_MIN_SECONDS=60) as worker:
        for role in ("listener", "worker"):
            assert proxy.withhold_responses(role)
            first = tracker.enqueue(jobs.quick)
            wait_until(lambda first=first: first.status() is JobState.COMPLETED, f"{role} reconnects", 55)
            for _ in range(3):
                handle = tracker.enqueue(jobs.quick)
                wait_until(lambda handle=handle: handle.status() is JobState.COMPLETED, "it is notified", 30)
        assert worker.is_alive
        assert len(worker.lines) < 30, worker.output
