"""The guarantees about transactions, outages and dead letters, with real worker processes."""

from datetime import timedelta

import pytest
from django.db import transaction
from django.utils import timezone

from django_pgbroker import JobHandle, JobNotFound, JobState
from django_pgbroker.domain.states import Outcome
from tests.maintenance.waiting import wait_until
from tests.worker.test_outage import database_setting
from tests.worker_processes import jobs
from tests.worker_processes.processes import ManageProcess, database_of_this_run
from tests.worker_processes.test_kill import outcomes

pytestmark = pytest.mark.slow


def test_a_job_runs_only_if_its_transaction_commits(start, tracker, rows):
    start()
    handles = {}
    for commits in (False, True):
        with transaction.atomic():
            handles[commits] = jobs.quick.enqueue()
            later = rows.one("select pgbroker.enqueue('scenario.quick')")
            wait_until(lambda job_id=later: JobHandle(job_id).status() is JobState.COMPLETED, "a later job runs")
            assert tracker.count("done", handles[commits].id) == 0
            transaction.set_rollback(not commits)

    handles[True].wait(60)
    assert [tracker.count("done", handle.id) for handle in handles.values()] == [0, 1]
    with pytest.raises(JobNotFound):
        handles[False].status()


def test_an_outage_keeps_finished_work_and_requeues_running_jobs(start, tracker, rows, tmp_path):
    interrupted = tmp_path / "interrupted"
    worker = start("--no-maintenance", settings={"LEASE_SECONDS": 12})
    finished = tracker.enqueue(jobs.disconnect_worker)
    running = tracker.enqueue(jobs.until_interrupted, path=str(interrupted))
    wait_until(lambda: tracker.count("begun") == 2, "both jobs run")

    with database_setting(rows, "default_transaction_read_only = on"):
        tracker.open("outage")
        wait_until(interrupted.exists, "the running handler is interrupted")
        assert finished.status() is JobState.RUNNING

    assert finished.wait(60) == "kept"
    running.wait(60)
    assert outcomes(finished) == [Outcome.COMPLETED]
    assert outcomes(running) == [Outcome.INTERRUPTED, Outcome.COMPLETED]
    assert worker.is_alive


@pytest.mark.expects_errors("job.dead")
def test_a_dead_letter_outlives_the_history(start, tracker, schedules):
    dead, completed = tracker.enqueue(jobs.hopeless, left=0), jobs.quick.enqueue()
    assert start("--until-empty", wait=False).wait() == 0

    schedules.set_clock(timezone.now() + timedelta(days=3650))
    reaper = ManageProcess(("pgbroker_reaper", "--once"), {}, database_of_this_run())

    assert reaper.wait() == 0, reaper.output
    assert dead.status() is JobState.DEAD
    with pytest.raises(JobNotFound):
        completed.status()
