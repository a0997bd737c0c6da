"""Worker processes under a supervisor: killed workers, a killed supervisor, signals and control commands."""

import os
import re
import signal

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, Job, Worker
from tests.maintenance.waiting import wait_until
from tests.worker_processes import jobs
from tests.worker_processes.processes import SHORT_LEASE

pytestmark = pytest.mark.slow

SECONDS = 60


@pytest.fixture
def supervise(start):
    """Return a function that starts a supervisor and waits until all its workers are ready."""

    def supervise(processes, *arguments, settings=None):
        process = start("--processes", str(processes), *arguments, settings=settings, wait=False)
        return process.wait_until_ready(processes)

    return supervise


def workers():
    """Return the workers that have not stopped, oldest first."""
    return list(Worker.objects.filter(stopped_at=None).order_by("id"))


def stop_reasons():
    return list(Worker.objects.order_by("id").values_list("stop_reason", flat=True))


def test_killed_process_is_restarted_and_every_job_completes(supervise, tracker):
    supervisor = supervise(3, "--concurrency", "2", settings=SHORT_LEASE)
    handles = [tracker.enqueue(jobs.sleepy, seconds=0.05) for _ in range(100)]
    victim = workers()[-1]
    wait_until(lambda: tracker.count("done") > 20, "they work", seconds=SECONDS)
    # One job per slot, so that the victim holds one when it dies, however fast the others are.
    gated = [tracker.enqueue(jobs.gated, gate="open") for _ in range(6)]
    handles += gated
    held = Job.objects.filter(worker_id=victim.pk, pk__in=[handle.id for handle in gated])
    wait_until(held.exists, "the victim holds jobs", seconds=SECONDS)
    os.kill(victim.process_id, signal.SIGKILL)
    tracker.open("open")

    wait_until(lambda: supervisor.output.count("worker.started") == 4, "another one is started", seconds=SECONDS)
    ids = [handle.id for handle in handles]
    done = ArchivedJob.objects.filter(pk__in=ids, state=JobState.COMPLETED)
    wait_until(lambda: done.count() == len(ids), "all are done", seconds=SECONDS)

    assert re.search(r"WARNING supervisor\.worker_restarted: .*-9", supervisor.output)
    assert not Job.objects.exists()
    supervisor.send(signal.SIGTERM)
    assert supervisor.wait() == 0


def test_sigterm_drains_all_processes_under_load(supervise, tracker):
    supervisor = supervise(3, "--concurrency", "2")
    for _ in range(150):
        tracker.enqueue(jobs.sleepy, seconds=0.1)
    wait_until(lambda: tracker.count("begun") > 10, "they work", seconds=SECONDS)

    supervisor.send(signal.SIGTERM)

    assert supervisor.wait(SECONDS) == 0
    assert stop_reasons() == ["stopped"] * 3
    assert not Job.objects.filter(state=JobState.RUNNING).exists()
    assert tracker.count("begun") == tracker.count("done")
    assert Job.objects.filter(state=JobState.PENDING, attempt=0).count() == 150 - tracker.count("done")
    assert not supervisor.has_logged("supervisor.worker_restarted")


def test_sigterm_to_all_processes_at_once_drains_without_aborting(supervise, tracker):
    supervisor = supervise(2, "--concurrency", "1")
    handles = [tracker.enqueue(jobs.gated, gate="open") for _ in range(2)]
    wait_until(lambda: tracker.count("begun") == 2, "both run", seconds=SECONDS)

    pids = [worker.process_id for worker in workers()]
    for pid in (pids[0], supervisor.pid, pids[1]):
        os.kill(pid, signal.SIGTERM)
    wait_until(lambda: supervisor.output.count("worker.draining") == 2, "both drain")
    os.kill(pids[0], signal.SIGTERM)
    tracker.open("open")

    assert supervisor.wait(SECONDS) == 0
    assert {handle.status() for handle in handles} == {JobState.COMPLETED}
    assert stop_reasons() == ["stopped"] * 2


def test_second_ctrl_c_releases_all_jobs_immediately(supervise, tracker):
    supervisor = supervise(2, "--concurrency", "1")
    handles = [tracker.enqueue(jobs.stubborn) for _ in range(2)]
    wait_until(lambda: tracker.count("begun") == 2, "both run", seconds=SECONDS)
    supervisor.send(signal.SIGINT)
    wait_until(lambda: supervisor.output.count("worker.draining") == 2, "both drain")
    supervisor.send_again(signal.SIGINT)

    assert supervisor.wait(SECONDS) == 1
    assert stop_reasons() == ["aborted"] * 2
    left = Job.objects.filter(pk__in=[handle.id for handle in handles])
    assert set(left.values_list("state", "attempt")) == {(JobState.PENDING, 0)}


def test_workers_drain_and_exit_when_their_supervisor_is_killed(supervise, tracker):
    supervisor = supervise(2, "--concurrency", "1")
    handle = tracker.enqueue(jobs.gated, gate="open")
    wait_until(lambda: tracker.count("begun") == 1, "it runs", seconds=SECONDS)

    supervisor.send(signal.SIGKILL)
    wait_until(lambda: supervisor.has_logged("(held=1)"), "the one that works notices")
    wait_until(lambda: len(workers()) == 1, "the idle one has gone")
    assert not supervisor.has_closed_output
    tracker.open("open")

    wait_until(lambda: supervisor.has_closed_output, "both are gone", seconds=SECONDS)
    assert handle.status() is JobState.COMPLETED
    assert stop_reasons() == ["stopped"] * 2


def test_worker_stopped_by_a_control_command_is_not_restarted(supervise, tracker, rows):
    supervisor = supervise(2)
    first, second = workers()
    rows.run("update pgbroker.worker set drain_requested_at = now() where id = %s", first.pk)
    wait_until(lambda: len(workers()) == 1, "it goes", seconds=SECONDS)
    assert supervisor.is_alive
    handle = tracker.enqueue(jobs.quick)
    wait_until(lambda: handle.status() is JobState.COMPLETED, "the other one works", seconds=SECONDS)

    rows.run("update pgbroker.worker set stop_requested_at = now() where id = %s", second.pk)

    assert supervisor.wait(SECONDS) == 0
    assert Worker.objects.count() == 2
    assert not supervisor.has_logged("supervisor.worker_restarted")


def test_worker_drained_by_a_signal_is_restarted(supervise, tracker):
    supervisor = supervise(1)
    os.kill(workers()[0].process_id, signal.SIGTERM)
    supervisor.wait_until_ready(2)
    assert supervisor.has_logged("INFO supervisor.worker_restarted")
    handle = tracker.enqueue(jobs.quick)
    wait_until(lambda: handle.status() is JobState.COMPLETED, "it works", seconds=SECONDS)


def test_until_empty_ends_when_every_process_has_nothing_left(start, tracker):
    handles = [tracker.enqueue(jobs.quick) for _ in range(30)]
    supervisor = start("--processes", "2", "--until-empty", wait=False)
    assert supervisor.wait(SECONDS) == 0
    assert {handle.status() for handle in handles} == {JobState.COMPLETED}
    assert stop_reasons() == ["stopped"] * 2
    assert not supervisor.has_logged("supervisor.worker_restarted")


def test_only_two_processes_keep_running_maintenance(supervise, rows):
    """Processes that start together can all be elected, until they renew their leases."""
    supervise(3)
    connections = """
        select count(*) from pg_stat_activity where datname = current_database() and application_name like %s
    """
    # Each process starts maintenance before it starts listening.
    wait_until(lambda: rows.one(connections, "pgbroker listener%") == 3, "all of them are there")
    # A lease lasts 1.5 seconds here. Without this, two connections could mean that the third is about to open.
    renewed = Worker.objects.filter(maintains_until__gt=rows.one("select now() + interval '3 seconds'"))
    wait_until(
        lambda: (renewed.count(), rows.one(connections, "pgbroker maintenance%")) == (2, 2),
        "two have renewed their leases, and only two are connected",
    )
