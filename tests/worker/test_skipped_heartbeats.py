"""Test that a heartbeat that skips the worker's locked row is sent again without waiting for the interval.

The worker locks the row itself when it joins or leaves its wake groups, which is when it starts and when it drains.
"""

import threading

import pytest

from django_pgbroker.models import Worker
from django_pgbroker.worker import leases
from tests.maintenance.waiting import wait_until
from tests.worker.test_leases import events

pytestmark = pytest.mark.slow

#: Long enough that no heartbeat is due during a test.
HEARTBEAT_SECONDS = 3600


@pytest.fixture(autouse=True)
def rare_heartbeats(settings):
    settings.PGBROKER = {"POLL_MAX_SECONDS": 0.1, "HEARTBEAT_SECONDS": HEARTBEAT_SECONDS, "DRAIN_SECONDS": 300}


@pytest.fixture
def locks(other_gateway, monkeypatch):
    """Return a list that says, for each of the next heartbeats, whether the worker's row is locked while it runs."""
    record, planned = leases.record_heartbeat, []

    def record_heartbeat(*args, **kwargs):
        if not (planned and planned.pop(0)):
            return record(*args, **kwargs)
        with other_gateway.transaction():
            other_gateway.connection.execute("select id from pgbroker.worker for no key update").fetchall()
            return record(*args, **kwargs)

    monkeypatch.setattr(leases, "record_heartbeat", record_heartbeat)
    return planned


def wait_for_first_heartbeat():
    wait_until(Worker.objects.filter(clock_skew_seconds__isnull=False).exists, "the first heartbeat is recorded")


def test_skipped_first_heartbeat_is_sent_again(locks, start):
    locks += [True, True]
    start()
    wait_for_first_heartbeat()
    assert not locks


def test_drain_is_recorded_after_a_skipped_heartbeat(locks, declare, start, gate):
    @declare()
    def stuck():
        gate.wait()

    stuck.enqueue()
    worker = start()
    gate.wait_until_arrived()
    wait_for_first_heartbeat()
    locks += [True, True]
    worker.worker.stopping.request_drain()
    wait_until(lambda: Worker.objects.get().draining_at, "the drain is recorded")
    assert not locks


def test_retries_back_off_to_the_interval_and_start_over_after_a_heartbeat(locks, start, settings, monkeypatch, caplog):
    settings.PGBROKER = {**settings.PGBROKER, "LISTEN": False}  # Without wake groups, only the test locks the row.
    waits, run = [], leases.LeaseKeeper._run

    class RecordedWakeup(threading.Event):
        def wait(self, timeout):
            waits.append(timeout)
            return super().wait(0 if locks else None)

    def run_without_waiting(keeper, owner):
        keeper._wakeup = RecordedWakeup()
        run(keeper, owner)

    monkeypatch.setattr(leases.LeaseKeeper, "_run", run_without_waiting)
    locks += [*[True] * 20, False, True]
    start()
    wait_until(lambda: len(waits) == 23, "all planned heartbeats are sent")
    _, first, *_, last, after_success, first_again = waits
    assert max(first, first_again) <= 0.1
    assert min(last, after_success) > 0.8 * HEARTBEAT_SECONDS
    assert max(waits) <= HEARTBEAT_SECONDS
    assert not events(caplog, "lease.renewal_failed")
