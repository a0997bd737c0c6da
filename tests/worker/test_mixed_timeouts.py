"""Test that the thread pool recovers from timeouts of handlers that resist stopping."""

import hashlib
import threading
import time

import pytest
from django.db import connection

from django_pgbroker import JobState
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import ArchivedJob, Execution
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.slow

#: Kept low because each CPU-bound handler slows down all the others.
SLOTS = 25


@pytest.fixture(autouse=True)
def short_grace(settings):
    settings.PGBROKER = {"POLL_MAX_SECONDS": 0.1, "DRAIN_SECONDS": 10, "STOP_GRACE_SECONDS": 1}


def sleep_in_c(released):
    released.wait()


def swallow(released):
    while not released.is_set():
        try:
            time.sleep(0.01)
        except Exception:
            continue


def raise_in_finally(released):
    try:
        while not released.is_set():
            time.sleep(0.01)
    finally:
        raise ValueError("raised in finally")


def end_at_the_limit(_released):
    time.sleep(1.0)


def wait_in_sql(_released):
    with connection.cursor() as cursor:
        cursor.execute("select pg_sleep(20)")


def compute(released):
    while not released.is_set():
        hashlib.sha256(b"x" * 1000).digest()
        time.sleep(0.001)  # threads that never yield would starve the worker of the GIL


KINDS = [sleep_in_c, swallow, raise_in_finally, end_at_the_limit, wait_in_sql, compute]


def test_pool_keeps_its_capacity_after_100_mixed_timeouts(declare, start, gate, request):
    """After each kind of handler in KINDS has timed out, all slots can still run jobs concurrently."""
    released = threading.Event()
    request.addfinalizer(released.set)

    @declare(timeout=1, max_attempts=1)
    def awful(kind):
        KINDS[kind](released)

    @declare()
    def gated():
        gate.wait()

    handles = [awful.enqueue(kind=number % len(KINDS)) for number in range(100)]
    worker = start(concurrency=SLOTS, max_hung=1000).worker
    wait_until(lambda: ArchivedJob.objects.count() == 100, "all have ended", seconds=150)
    states = {handle.status() for handle in handles}
    assert states <= {JobState.DEAD, JobState.COMPLETED}
    timed_out = Execution.objects.filter(outcome=Outcome.TIMED_OUT).count()
    assert timed_out >= 100 - sum(KINDS[number % len(KINDS)] is end_at_the_limit for number in range(100))

    after = [gated.enqueue() for _ in range(SLOTS)]
    gate.wait_until_arrived(SLOTS)
    gate.open()
    wait_until(lambda: {handle.status() for handle in after} == {JobState.COMPLETED}, "every slot has run a job")
    released.set()
    wait_until(lambda: worker._pools.hung_count == 0, "the hung handlers have exited")
