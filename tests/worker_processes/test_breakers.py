"""A circuit breaker doesn't get stuck when a worker dies while running its probe job."""

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import Breaker, BreakerChange, Execution, Job
from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import SHORT_LEASE

pytestmark = pytest.mark.slow

OPEN, HALF_OPEN, CLOSED = 1, 2, 0


def count_moves(origin, target):
    return BreakerChange.objects.filter(from_state=origin, to_state=target).count()


def test_breaker_reopens_when_its_probe_is_killed_and_the_next_probe_closes_it(start, tracker, executor_jobs):
    options = ("--concurrency", "2", "--settings", "tests.worker_processes.executor_settings")
    workers = [start(*options, settings=SHORT_LEASE) for _ in range(2)]
    handles = [tracker.enqueue(executor_jobs.guarded) for _ in range(6)]
    wait_until(lambda: count_moves(CLOSED, OPEN) == 1, "both fail, and the breaker opens once")
    wait_until(lambda: count_moves(HALF_OPEN, OPEN) >= 1, "a trial has failed: nothing else runs any more", seconds=30)
    tracker.open("deadly")
    wait_until(lambda: tracker.count("killed") == 1, "the job on trial kills its worker", seconds=30)
    wait_until(lambda: sum(worker.is_alive for worker in workers) == 1, "it is dead")

    lost = Execution.objects.filter(outcome=Outcome.LOST)
    wait_until(lost.exists, "the job is reclaimed")
    failed = count_moves(HALF_OPEN, OPEN)
    wait_until(lambda: count_moves(HALF_OPEN, OPEN) > failed, "the breaker opens again")
    tracker.open("healthy")

    wait_until(
        lambda: {handle.status() for handle in handles} == {JobState.COMPLETED}, "all are done in the end", seconds=60
    )
    wait_until(lambda: Breaker.objects.get(name="type:scenario.guarded").state == CLOSED, "the breaker is closed")
    assert not Job.objects.exists()
    assert count_moves(CLOSED, OPEN) == 1
    assert tracker.count("done") == 6
