"""Workers exit to be replaced after a number of jobs, at a memory limit, or when too many handlers hang."""

import re
import signal

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, Execution, Job, Worker
from django_pgbroker.worker.shutdown import RECYCLED
from tests.maintenance.waiting import wait_until
from tests.worker_processes import jobs

pytestmark = pytest.mark.slow

SECONDS = 60


def test_worker_exits_with_the_recycled_status_after_max_jobs(start, tracker):
    handles = [tracker.enqueue(jobs.quick) for _ in range(8)]
    worker = start("--concurrency", "2", "--max-jobs", "3", wait=False)
    assert worker.wait() == RECYCLED
    assert tracker.count("done") == 3
    assert re.search(r"worker\.recycled: .*jobs=3", worker.output)
    assert sorted(handle.status() for handle in handles) == [JobState.PENDING] * 5 + [JobState.COMPLETED] * 3
    assert set(Job.objects.values_list("attempt", "interruptions")) == {(0, 0)}
    assert Worker.objects.get().stop_reason == "stopped"


def test_recycling_waits_for_running_jobs(start, tracker):
    first = tracker.enqueue(jobs.gated, gate="open")
    worker = start("--concurrency", "2", "--max-jobs", "2", settings={"DRAIN_SECONDS": 0.2})
    wait_until(lambda: tracker.count("begun"), "it runs")
    second, third = tracker.enqueue(jobs.quick), tracker.enqueue(jobs.quick)
    wait_until(lambda: second.status() is JobState.COMPLETED, "the second one is done")
    assert worker.is_alive
    tracker.open("open")
    assert worker.wait() == RECYCLED
    assert (first.status(), third.status()) == (JobState.COMPLETED, JobState.PENDING)


def test_the_supervisor_starts_a_fresh_process_at_once(start, tracker):
    handles = [tracker.enqueue(jobs.quick) for _ in range(6)]
    supervisor = start("--processes", "1", "--concurrency", "1", "--max-jobs", "2", wait=False)
    ids = [handle.id for handle in handles]
    done = ArchivedJob.objects.filter(pk__in=ids, state=JobState.COMPLETED)
    wait_until(lambda: done.count() == 6, "all are done", seconds=SECONDS)
    wait_until(lambda: supervisor.output.count("supervisor.worker_recycled") == 3, "three were recycled")

    supervisor.send(signal.SIGTERM)
    assert supervisor.wait() == 0
    assert not supervisor.has_logged("supervisor.worker_restarted")
    assert len(set(Execution.objects.values_list("worker_id", flat=True))) == 3


def test_until_empty_ends_although_processes_are_recycled(start, tracker):
    handles = [tracker.enqueue(jobs.quick) for _ in range(5)]
    supervisor = start("--processes", "1", "--max-jobs", "2", "--until-empty", wait=False)
    assert supervisor.wait(SECONDS) == 0
    assert {handle.status() for handle in handles} == {JobState.COMPLETED}


def test_memory_limit_is_checked_after_a_job(start, tracker):
    worker = start("--max-memory", "1")
    assert worker.is_alive
    handle = tracker.enqueue(jobs.quick)
    assert worker.wait() == RECYCLED
    assert handle.status() is JobState.COMPLETED
    assert re.search(r"worker\.recycled: .*\d+ MiB", worker.output)


@pytest.mark.expects_errors("handler.abandoned", "worker.too_many_hung")
def test_too_many_hanging_handlers_end_the_process(start, tracker, rows):
    handle = tracker.enqueue(jobs.stubborn)
    worker = start("--concurrency", "2", settings={"STOP_GRACE_SECONDS": 0.2})
    wait_until(lambda: tracker.count("begun"), "it runs")
    rows.run("update pgbroker.job set cancel_requested_at = now() where id = %s", handle.id)
    assert worker.wait(SECONDS) == RECYCLED
    assert worker.has_logged("ERROR worker.too_many_hung")
    assert handle.status() is JobState.CANCELLED
