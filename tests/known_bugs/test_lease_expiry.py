"""Leases when a new worker reuses a dead worker's name, and when heartbeats are as rare as the settings allow."""

import pytest

from django_pgbroker.conf import read_settings
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import Execution, Worker
from tests.maintenance.waiting import wait_until
from tests.worker_processes import jobs
from tests.worker_processes.processes import SHORT_LEASE

pytestmark = pytest.mark.slow


def test_job_is_reclaimed_although_its_dead_worker_appears_alive(start_process, tracker, rows):
    """The dead worker's row even has a fresh heartbeat, but recovery depends only on the job's lease."""
    first = start_process("--concurrency", "1", "--no-maintenance", settings=SHORT_LEASE)
    handle = tracker.enqueue(jobs.gated, gate="open")
    wait_until(lambda: tracker.count("begun") == 1, "it runs")
    second = start_process("--concurrency", "1")
    first.kill()
    tracker.open("open")
    rows.run(
        "update pgbroker.worker set heartbeat_at = now() + interval '1 hour', (name, hostname, process_id) ="
        " (select name, hostname, process_id from pgbroker.worker order by id desc limit 1)"
    )
    assert len(set(Worker.objects.values_list("name", "hostname", "process_id"))) == 1

    wait_until(lambda: handle.status() is JobState.COMPLETED, "it runs again")

    assert second.is_alive
    lost, done = Execution.objects.order_by("lease_token")
    assert (lost.outcome, done.outcome) == (Outcome.LOST, Outcome.COMPLETED)


@pytest.mark.parametrize(
    ("lease", "job", "workers"),
    [(5, 11, 2), pytest.param(5, 60, 4, marks=pytest.mark.drill)],
)
def test_jobs_that_outlast_several_leases_run_once(start_process, tracker, lease, job, workers):
    """The heartbeat interval is half a lease, the longest that the settings accept."""
    settings = {"LEASE_SECONDS": lease, "HEARTBEAT_SECONDS": lease / 2}
    with pytest.raises(ConfigurationError, match="HEARTBEAT_SECONDS"):
        read_settings({**settings, "HEARTBEAT_SECONDS": lease / 2 + 0.01}, ["default"])
    running = [
        start_process("--concurrency", str(20 // workers), settings=settings, wait=False) for _ in range(workers)
    ]
    for worker in running:
        worker.wait_until_ready()
    handles = [tracker.enqueue(jobs.sleepy, seconds=job) for _ in range(20)]

    wait_until(lambda: all(handle.status().is_finished for handle in handles), "all are done", seconds=3 * job + 60)

    assert {handle.status() for handle in handles} == {JobState.COMPLETED}
    assert set(Execution.objects.values_list("attempt", "outcome")) == {(1, Outcome.COMPLETED)}
    assert tracker.count("begun") == tracker.count("done") == Execution.objects.count() == 20
    assert not any(worker.has_logged("lease.lost") for worker in running)
