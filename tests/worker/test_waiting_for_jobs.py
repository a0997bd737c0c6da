"""Test which running jobs a worker waits for before it exits."""

import pytest

from django_pgbroker.domain.states import JobState, Outcome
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
