"""Long jobs that outlive their workers: kills, deploys and frozen processes cost at most one step."""

import signal

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import ArchivedJob, Execution, Job, JobProgress, JobStep
from tests.maintenance.waiting import wait_until
from tests.worker_processes import jobs
from tests.worker_processes.processes import SHORT_LEASE

pytestmark = pytest.mark.slow

DEPLOYS = 4
STEPS = 2 * DEPLOYS


def test_a_job_of_many_steps_survives_deploys_and_runs_each_step_once(start, tracker):
    """In each rolling deploy, the new worker starts before the old one receives SIGTERM in the middle of a step."""
    handle = tracker.enqueue(jobs.stepwise, steps=STEPS)
    worker, pids = start("--concurrency", "1"), []
    for deploy in range(DEPLOYS):
        last = 2 * deploy
        wait_until(lambda last=last: tracker.count(f"begun {last}"), "the last step of this worker has begun")
        after = start("--concurrency", "1")
        worker.send(signal.SIGTERM)
        wait_until(lambda worker=worker: worker.has_logged("worker.draining"), "it drains")
        tracker.open(f"step {last}")
        tracker.open(f"step {last + 1}")
        assert worker.wait() == 0
        pids += [worker.pid, after.pid]
        worker = after
    wait_until(lambda: handle.status() is JobState.COMPLETED, "the last worker completes it")

    assert [tracker.count(f"begun {number}") for number in range(STEPS)] == [1] * STEPS
    assert [tracker.count(f"done {number}") for number in range(STEPS)] == [1] * STEPS
    assert handle.result() == pids
    job = ArchivedJob.objects.get(pk=handle.id)
    assert (job.attempt, job.interruptions, job.deaths) == (1, DEPLOYS, 0)
    assert job.progress == {"done": STEPS, "total": STEPS, "stage": f"step {STEPS - 1}"}
    outcomes = Execution.objects.filter(job_id=handle.id).order_by("lease_token").values_list("outcome", flat=True)
    assert list(outcomes) == [Outcome.INTERRUPTED] * DEPLOYS + [Outcome.COMPLETED]
    assert not JobStep.objects.exists()


def test_kill_during_a_step_repeats_only_that_step(start, tracker):
    for number in range(4):
        tracker.open(f"step {number}")
    tracker.open("die in 2")
    handle = tracker.enqueue(jobs.stepwise, steps=4)
    start("--concurrency", "1", settings=SHORT_LEASE, wait=False)
    wait_until(lambda: tracker.count("begun 2"), "it comes to the third step and dies")
    start("--concurrency", "1")
    wait_until(lambda: handle.status() is JobState.COMPLETED, "the other worker completes it")

    assert [tracker.count(f"begun {number}") for number in range(4)] == [1, 1, 2, 1]
    assert [tracker.count(f"done {number}") for number in range(4)] == [1] * 4
    assert ArchivedJob.objects.get(pk=handle.id).deaths == 1


def test_kill_during_a_compensation_does_not_resume_the_failed_step(start, tracker):
    handle = tracker.enqueue(jobs.saga)
    start("--concurrency", "1", settings=SHORT_LEASE, wait=False)
    wait_until(lambda: tracker.count("begun refund"), "it comes to the refund and dies")
    start("--concurrency", "1")
    wait_until(lambda: handle.status() is JobState.COMPLETED, "the other worker completes it")

    assert (tracker.count("ship"), tracker.count("refund")) == (0, 1)


def test_rows_written_with_the_cursor_are_stored_exactly_once(start, tracker):
    handle = tracker.enqueue(jobs.import_rows, rows=12, dies_at=7)
    first = start("--concurrency", "1", settings=SHORT_LEASE, wait=False)
    wait_until(lambda: not first.is_alive, "it dies in the middle of a row", seconds=60)
    assert [tracker.count(f"row {number}") for number in range(12)] == [1] * 7 + [0] * 5
    start("--concurrency", "1")
    wait_until(lambda: handle.status() is JobState.COMPLETED, "the other worker completes it")
    assert [tracker.count(f"row {number}") for number in range(12)] == [1] * 12


def test_resumed_frozen_worker_cannot_overwrite_steps_or_progress(start, tracker):
    """The frozen worker's step finishes after another worker has started the same step."""
    handle = tracker.enqueue(jobs.stepwise, steps=2)
    frozen = start("--concurrency", "1", settings=SHORT_LEASE)
    wait_until(lambda: tracker.count("begun 0"), "it is in the first step")
    frozen.freeze()
    other = start("--concurrency", "1")
    wait_until(lambda: tracker.count("begun 0") == 2, "the other worker has taken the job over")
    tracker.open("step 0")
    wait_until(lambda: tracker.count("begun 1"), "it has come to the second step")
    [remembered] = JobStep.objects.filter(job_id=handle.id)
    frozen.send(signal.SIGCONT)
    wait_until(lambda: frozen.has_logged("lease.lost") or not frozen.is_alive, "the frozen worker has noticed")

    assert [step.result for step in JobStep.objects.filter(job_id=handle.id)] == [other.pid]
    assert JobStep.objects.get().lease_token == remembered.lease_token
    wait_until(JobProgress.objects.filter(done=1).exists, "the progress is that of the other worker")
    assert JobProgress.objects.get().lease_token == Job.objects.get(pk=handle.id).lease_token
    tracker.open("step 1")
    wait_until(lambda: handle.status() is JobState.COMPLETED, "the other worker completes it")
    assert handle.result() == [other.pid, other.pid]
