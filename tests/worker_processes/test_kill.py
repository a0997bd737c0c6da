"""Workers that die or freeze in the middle of a job (B038, B047, B050)."""

import signal
from datetime import timedelta

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import ArchivedJob, Execution
from django_pgbroker.store.leases import reclaim_jobs
from tests.maintenance.waiting import wait_until
from tests.worker_processes import jobs
from tests.worker_processes.processes import SHORT_LEASE

pytestmark = pytest.mark.slow


def outcomes(handle):
    found = Execution.objects.filter(job_id=handle.id).order_by("lease_token")
    return [Outcome(execution.outcome) for execution in found]


@pytest.fixture(params=["processes", "supervisor"])
def start_three(start, request):
    """Return a function that starts three workers with one slot each, separately or under one supervisor.

    That function returns another, which counts the commands that are still running.
    """

    def start_three():
        if request.param == "supervisor":
            supervisor = start(
                "--concurrency", "1", "--processes", "3", settings=SHORT_LEASE, wait=False
            ).wait_until_ready(3)
            return lambda: 1 if supervisor.is_alive else 0
        workers = [start("--concurrency", "1", settings=SHORT_LEASE, wait=False) for _ in range(3)]
        for worker in workers:
            worker.wait_until_ready()
        return lambda: sum(worker.is_alive for worker in workers)

    return start_three


def test_jobs_of_killed_workers_complete_elsewhere_after_their_leases_expire(start_three, tracker, rows):
    """One killed worker leaves its row behind, and the other's row is deleted."""
    count_living = start_three()
    handles = [tracker.enqueue(jobs.kill_the_first_time) for _ in range(2)]
    wait_until(lambda: tracker.count("begun") >= 2, "two workers run them and die")
    rows.run("delete from pgbroker.worker where id = (select max(worker_id) from pgbroker.job)")

    wait_until(lambda: {handle.status() for handle in handles} == {JobState.COMPLETED}, "the third one completes them")

    assert count_living() == 1
    assert tracker.count("done") == 2
    for handle in handles:
        assert outcomes(handle) == [Outcome.LOST, Outcome.COMPLETED]
        done = ArchivedJob.objects.get(pk=handle.id)
        assert (done.attempt, done.deaths) == (2, 1)
        lost = Execution.objects.get(job_id=handle.id, outcome=Outcome.LOST)
        assert lost.finished_at >= lost.leased_at + timedelta(seconds=SHORT_LEASE["LEASE_SECONDS"])


def test_outcome_from_a_frozen_worker_is_rejected_and_the_worker_continues(start, tracker, rows):
    zombie = start("--concurrency", "1", "--no-maintenance", settings=SHORT_LEASE, wait=False)
    other = start("--concurrency", "1", wait=False)
    zombie.wait_until_ready()
    other.wait_until_ready().freeze()
    handle = tracker.enqueue(jobs.gated, gate="open")
    wait_until(lambda: tracker.count("begun") == 1, "it runs")
    zombie.freeze()
    other.send(signal.SIGCONT)
    wait_until(lambda: tracker.count("begun") == 2, "another worker runs it too, for the lease is over")
    tracker.open("open")
    wait_until(lambda: handle.status() is JobState.COMPLETED, "the other worker completed it")
    winner = rows.one("select process_id from effect where what = 'done'")
    assert winner != zombie.pid

    zombie.send(signal.SIGCONT)

    wait_until(lambda: tracker.count("done") == 2, "the zombie finished its handler")
    wait_until(lambda: zombie.has_logged("lease.lost"), "it notices the lost lease")
    after = tracker.enqueue(jobs.quick)
    wait_until(lambda: after.status() is JobState.COMPLETED, "work goes on")
    zombie.send(signal.SIGTERM)
    assert zombie.wait() == 0
    assert outcomes(handle) == [Outcome.LOST, Outcome.COMPLETED]


def test_job_that_kills_its_worker_is_dead_after_max_attempts(start, tracker, rows, gateway):
    handle = tracker.enqueue(jobs.suicide)
    for attempt in (1, 2, 3):
        worker = start("--concurrency", "1", wait=False)
        assert worker.wait(40) == -signal.SIGKILL
        assert tracker.count("begun") == attempt
        rows.run("update pgbroker.job set lease_expires_at = now() - interval '1 s'")
        if attempt == 2:
            beside = tracker.enqueue(jobs.quick.using(priority="user"))
    wait_until(lambda: reclaim_jobs(gateway, batch=10), "its last claim is taken back")

    dead = ArchivedJob.objects.get(pk=handle.id)
    assert (dead.state, dead.reason, dead.attempt, dead.deaths) == (JobState.DEAD, "worker lost", 3, 3)
    assert outcomes(handle) == [Outcome.LOST] * 3
    assert beside.status() is JobState.COMPLETED, "other jobs keep flowing"


def test_only_the_jobs_that_crash_their_worker_become_dead_letters(start, tracker, rows, gateway):
    crashing = [tracker.enqueue(jobs.crash_in_company, jobs=3) for _ in range(2)]
    healthy = tracker.enqueue(jobs.gated.using(max_attempts=1), gate="open")
    statuses = []
    while 0 not in statuses:
        statuses.append(start("--until-empty", "--no-maintenance", "--concurrency", "3", wait=False).wait())
        tracker.open("open")
        rows.run("update pgbroker.job set lease_expires_at = now() - interval '1 s' where state = 1")
        reclaim_jobs(gateway, batch=10)

    assert statuses == [-signal.SIGKILL] * 4 + [0]
    archived = {job.id: (job.state, job.attempt, job.deaths) for job in ArchivedJob.objects.all()}
    assert [archived[handle.id] for handle in crashing] == [(JobState.DEAD, 1, 1)] * 2
    assert archived[healthy.id] == (JobState.COMPLETED, 1, 0)


@pytest.mark.expects_errors("job.dead")
def test_supervisor_replaces_each_killed_process_until_the_job_is_dead(start, tracker, rows):
    supervisor = start("--concurrency", "1", "--processes", "3", settings=SHORT_LEASE, wait=False).wait_until_ready(3)
    handle = tracker.enqueue(jobs.suicide)

    wait_until(lambda: handle.status() is JobState.DEAD, "its attempts are spent", seconds=90)

    assert tracker.count("begun") == 3
    assert outcomes(handle) == [Outcome.LOST] * 3
    wait_until(lambda: supervisor.output.count("worker.started") == 3 + 3, "each was followed by another", seconds=60)
    beside = tracker.enqueue(jobs.quick)
    wait_until(lambda: beside.status() is JobState.COMPLETED, "other jobs keep flowing")
    supervisor.send(signal.SIGTERM)
    assert supervisor.wait() == 0
