"""A worker acts on a notification whenever it arrives. Polls are a minute apart, so they cannot hide a lost one."""

import psycopg
import pytest

from django_pgbroker import chain
from django_pgbroker.models import ArchivedJob
from django_pgbroker.worker import worker
from django_pgbroker.worker.cycle import run_cycle_safely
from tests.maintenance.waiting import wait_until


@pytest.fixture
def noop(declare, settings, quick_settings):
    settings.PGBROKER = {"LISTEN": False, "POLL_MIN_SECONDS": 60, "POLL_MAX_SECONDS": 60}
    return declare("tests.noop")(lambda: 1)


@pytest.fixture
def notify(monkeypatch):
    """Take the place of the listener, so that the test decides when a notification arrives."""
    callbacks = []
    monkeypatch.setattr(worker.WorkerConnections, "start", lambda _self, wake: callbacks.append(wake))
    return lambda: callbacks[0]("default")


def test_a_notification_during_an_empty_poll_starts_the_job(noop, notify, start, monkeypatch):
    handles = []

    def enqueue_after_the_first_poll(*arguments):
        report = run_cycle_safely(*arguments)
        if not handles:
            handles.append(noop.enqueue())
            notify()
        return report

    monkeypatch.setattr(worker, "run_cycle_safely", enqueue_after_the_first_poll)
    start()
    wait_until(ArchivedJob.objects.exists, "the job runs", seconds=30)


def test_a_notification_during_a_reconnect_starts_the_job(noop, notify, start, monkeypatch):
    handles = [noop.enqueue()]

    def fail_the_first_acknowledgement(session, results, *arguments):
        if results and len(handles) == 1:
            handles.append(noop.enqueue())
            notify()
            raise psycopg.OperationalError("The connection was lost.")
        return run_cycle_safely(session, results, *arguments)

    monkeypatch.setattr(worker, "run_cycle_safely", fail_the_first_acknowledgement)
    start()
    wait_until(lambda: ArchivedJob.objects.count() == 2, "both jobs run", seconds=30)


@pytest.mark.parametrize("concurrency", [1, 4])
def test_each_job_of_a_chain_starts_without_a_notification(noop, start, concurrency):
    queues = ["default", "default", "mail", "mail", "default"] * 4
    chain(*[noop.using(queue=queue).s() for queue in queues]).enqueue()
    start("default,mail", concurrency)
    wait_until(lambda: ArchivedJob.objects.count() == len(queues), "all jobs run", seconds=30)


def test_the_wake_for_a_released_job_also_finds_its_delayed_sibling(noop, start, settings):
    # Without prefetching, the cycle that releases them also polls, but too soon to look for scheduled jobs.
    settings.PGBROKER = {**settings.PGBROKER, "PREFETCH_LIMIT": 0}
    parent = noop.enqueue()
    noop.using(depends_on=parent).enqueue()
    noop.using(depends_on=parent, delay=2).enqueue()
    start(concurrency=1)
    wait_until(lambda: ArchivedJob.objects.count() == 3, "all jobs run", seconds=30)
