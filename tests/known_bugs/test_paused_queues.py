"""The claim statement checks for a pause, so not even a new worker claims from a paused queue."""

import pytest

from django_pgbroker import pause_queue, resume_queue
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Execution, Job
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.slow


def pause(rows):
    """Pause the default queue, and return the database time after the commit."""
    pause_queue("default", actor="test")
    return rows.one("select clock_timestamp()")


def test_new_workers_run_nothing_from_a_paused_queue(declare, start, rows):
    noop = declare("tests.noop")(lambda: 1)
    beside = declare("tests.beside", queue="beside")(lambda: 1)
    noop.enqueue()
    pause(rows)
    for _ in range(99):
        noop.enqueue()
    for _ in range(5):
        handle = beside.enqueue()
        worker = start("default,beside", concurrency=4)
        wait_until(lambda handle=handle: handle.status() is JobState.COMPLETED, "it works, on the other queue")
        assert worker.drain() == 0
    assert Execution.objects.filter(queue__name="default").count() == 0
    assert set(Job.objects.values_list("state", "attempt")) == {(JobState.PENDING, 0)}

    resume_queue("default", actor="test")
    start("default", concurrency=4)
    wait_until(lambda: not Job.objects.exists(), "all run")
    assert Execution.objects.filter(queue__name="default").count() == 100


def test_no_claim_starts_after_the_pause_and_running_jobs_finish(declare, start, rows, settings, gate):
    # Limit prefetching, or the two workers would claim every job before the pause.
    settings.PGBROKER = {"POLL_MAX_SECONDS": 0.1, "PREFETCH_LIMIT": 20}
    # The second half waits at the gate, so jobs remain however late the pause comes.
    work = declare("tests.work")(lambda number: number < 400 or gate.wait())
    for number in range(800):
        work.enqueue(number)
    for _ in range(2):
        start(concurrency=2)
    wait_until(Execution.objects.exists, "they run")
    paused_at = pause(rows)
    gate.open()
    wait_until(lambda: not Job.objects.filter(state=JobState.RUNNING).exists(), "what was claimed is done")
    left = Job.objects.count()

    assert left > 0, "the pause came too late to show anything"
    assert Execution.objects.latest("leased_at").leased_at <= paused_at
    # Wake the workers while the queue is still paused.
    rows.run("select pg_notify('pgbroker_wake', 'default')")
    resume_queue("default", actor="test")
    wait_until(lambda: not Job.objects.exists(), "all run", 30)
    assert Execution.objects.count() == 800


def test_retry_waits_while_the_queue_is_paused(declare, start, gate, rows):
    attempts = []

    @declare()
    def flaky():
        attempts.append(1)
        gate.wait()
        if len(attempts) == 1:
            raise ValueError("again")

    beside = declare("tests.beside", queue="beside")(lambda: 1)
    handle = flaky.enqueue()
    start("default,beside", concurrency=1)
    gate.wait_until_arrived()
    pause(rows)
    gate.open()
    wait_until(lambda: handle.status() is JobState.PENDING, "it failed and would run again")
    for _ in range(3):
        other = beside.enqueue()
        wait_until(lambda other=other: other.status() is JobState.COMPLETED, "the worker looks for work")
    assert (handle.status(), len(attempts)) == (JobState.PENDING, 1)
    resume_queue("default", actor="test")
    wait_until(lambda: handle.status() is JobState.COMPLETED, "it runs again")
    assert len(attempts) == 2
