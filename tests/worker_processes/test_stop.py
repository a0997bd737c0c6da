"""Graceful shutdown: running jobs, prefetched jobs, and handlers that outlast the drain."""

import signal

import pytest
from django.db import transaction

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import Execution, Job, Worker
from tests.maintenance.waiting import wait_until
from tests.worker_processes import jobs

pytestmark = [pytest.mark.slow, pytest.mark.oldest]


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_first_signal_finishes_running_jobs_and_releases_prefetched_ones(start, tracker, rows, number):
    with transaction.atomic():
        for _ in range(150):
            tracker.enqueue(jobs.quick)
        running = tracker.enqueue(jobs.gated, gate="open")
        behind = [tracker.enqueue(jobs.quick) for _ in range(50)]
    worker = start("--concurrency", "1")
    wait_until(lambda: tracker.count("begun"), "it runs")

    worker.send(number)
    wait_until(lambda: worker.has_logged("worker.draining"), "it drains")
    wait_until(lambda: rows.one("select count(*) from pgbroker.job where state = 1") == 1, "the rest is handed back")
    assert worker.is_alive
    tracker.open("open")

    assert worker.wait() == 0
    assert running.status() is JobState.COMPLETED
    left = Job.objects.filter(pk__in=[handle.id for handle in behind])
    assert set(left.values_list("state", "attempt")) == {(JobState.PENDING, 0)}
    assert left.count() == 50
    assert Worker.objects.get().stop_reason == "stopped"


@pytest.mark.parametrize("handler", [jobs.stubborn, jobs.stubborn_async], ids=["sync", "async"])
def test_handlers_that_outlast_the_drain_are_interrupted_without_using_an_attempt(start, tracker, handler):
    handles = [tracker.enqueue(handler) for _ in range(4)]
    worker = start("--concurrency", "4", settings={"DRAIN_SECONDS": 0.3})
    wait_until(lambda: tracker.count("begun") == 4, "all run")

    worker.send(signal.SIGTERM)

    assert worker.wait() == 0
    left = Job.objects.filter(pk__in=[handle.id for handle in handles])
    assert set(left.values_list("state", "attempt", "interruptions")) == {(JobState.PENDING, 0, 1)}
    assert set(Execution.objects.values_list("outcome", flat=True)) == {Outcome.INTERRUPTED}


def test_second_signal_releases_all_jobs_and_exits_with_status_1(start, tracker):
    handles = [tracker.enqueue(jobs.stubborn) for _ in range(2)]
    worker = start("--concurrency", "2", settings={"DRAIN_SECONDS": 3600})
    wait_until(lambda: tracker.count("begun") == 2, "both run")
    worker.send(signal.SIGTERM)
    wait_until(lambda: worker.has_logged("worker.draining"), "it drains")
    worker.send_again(signal.SIGTERM)

    assert worker.wait() == 1
    left = Job.objects.filter(pk__in=[handle.id for handle in handles])
    assert set(left.values_list("state", "attempt")) == {(JobState.PENDING, 0)}
    assert Worker.objects.get().stop_reason == "aborted"


def test_a_job_that_holds_a_logging_lock_does_not_keep_the_process_alive(start, tracker):
    handle = tracker.enqueue(jobs.stuck_in_logging)
    worker = start("--concurrency", "1", settings={"DRAIN_SECONDS": 0.1})
    wait_until(lambda: tracker.count("begun"), "it runs")
    worker.send(signal.SIGTERM)

    assert worker.wait() == 0
    assert handle.status() is JobState.PENDING
