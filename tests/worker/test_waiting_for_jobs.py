"""Test which running jobs a worker waits for before it exits."""

import asyncio
import threading
import time

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.in_process import runner
from django_pgbroker.models import Execution, Job, Worker
from django_pgbroker.operations.actions.workers import drain_worker
from django_pgbroker.worker.shutdown import RECYCLED
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def no_grace_period(settings, tolerate_late_heartbeats):
    settings.PGBROKER = {"POLL_MAX_SECONDS": 0.1, "LEASE_SECONDS": 120, "HEARTBEAT_SECONDS": 0.5, "DRAIN_SECONDS": 0}


def outcomes(handle):
    return [Outcome(each.outcome) for each in Execution.objects.filter(job_id=handle.id).order_by("lease_token")]


def wait_for_renewal_while_draining(handle):
    wait_until(lambda: Worker.objects.filter(draining_at__isnull=False).exists(), "the worker drains")
    job = Job.objects.filter(pk=handle.id)
    renewed = job.filter(lease_expires_at__gt=job.get().lease_expires_at)
    wait_until(renewed.exists, "the lease is renewed", seconds=10)


@pytest.fixture
def long_job(declare, gate):
    @declare()
    def long_job(ctx):
        gate.wait()
        ctx.raise_if_stopped()

    return long_job


def test_operators_drain_waits_for_running_jobs(long_job, start, gate):
    handle = long_job.enqueue()
    worker = start()
    gate.wait_until_arrived()
    drain_worker(Worker.objects.get().id, actor="ada")
    wait_for_renewal_while_draining(handle)
    gate.open()
    assert worker.join() == 0
    assert outcomes(handle) == [Outcome.COMPLETED]


def test_memory_limit_waits_for_running_jobs(long_job, declare, start, gate):
    handle, quick = long_job.enqueue(), declare("tests.quick")(lambda: None)
    worker = start(max_memory_mb=1)
    gate.wait_until_arrived()
    quick.enqueue()
    wait_for_renewal_while_draining(handle)
    gate.open()
    assert worker.join() == RECYCLED
    assert outcomes(handle) == [Outcome.COMPLETED]


def test_signal_ends_the_wait_of_a_drain(long_job, start, gate):
    handle = long_job.enqueue()
    worker = start()
    gate.wait_until_arrived()
    worker.worker.stopping.request_finish()
    wait_for_renewal_while_draining(handle)
    assert worker.drain() == 0
    assert (outcomes(handle), handle.status()) == ([Outcome.INTERRUPTED], JobState.PENDING)


def test_signal_waits_for_at_most_once_jobs_and_stops_the_others(declare, start, gate):
    started, stopped = threading.Semaphore(0), []

    @declare(at_most_once=True)
    def once(ctx):
        gate.wait()
        ctx.raise_if_stopped()

    @declare(at_most_once=True)
    async def once_async(ctx):
        await asyncio.to_thread(gate.wait)
        ctx.raise_if_stopped()

    @declare()
    def busy():
        try:
            started.release()
            for _ in range(6000):
                time.sleep(0.01)
        finally:
            stopped.append("thread")

    @declare()
    async def busy_async():
        try:
            started.release()
            await asyncio.sleep(60)
        finally:
            stopped.append("task")

    kept, others = [once.enqueue(), once_async.enqueue()], [busy.enqueue(), busy_async.enqueue()]
    worker = start()
    gate.wait_until_arrived(2)
    assert all(started.acquire(timeout=60) for _ in others)
    worker.worker.stopping.request_drain()
    wait_until(lambda: all(each.status() is JobState.PENDING for each in others), "the others are released")
    wait_until(lambda: len(stopped) == 2, "their handlers have ended", seconds=10)
    wait_for_renewal_while_draining(kept[0])
    gate.open()
    assert worker.join() == 0
    assert [outcomes(each) for each in (*kept, *others)] == [[Outcome.COMPLETED]] * 2 + [[Outcome.INTERRUPTED]] * 2


def test_web_process_waits_for_an_at_most_once_job(declare, gate, broker_database, monkeypatch):
    monkeypatch.setattr(runner, "STOP_SECONDS", 0.5)

    @declare(at_most_once=True)
    def once():
        gate.wait()

    handle = once.enqueue()
    workers, checks = runner.InProcessWorkers(), []
    threading.Thread(target=workers.run, daemon=True).start()
    gate.wait_until_arrived()
    (worker,) = workers._workers.values()
    worker.stopping.request_drain()
    wait_until(lambda: worker.awaits_jobs, "the grace period is over")

    def finish_late():
        checks.append(1)
        if len(checks) == 7:
            gate.open()
            monkeypatch.setattr(runner, "STOP_SECONDS", 60)
            workers._stop_by += 60

    workers.stop(finish_late)
    assert outcomes(handle) == [Outcome.COMPLETED]
