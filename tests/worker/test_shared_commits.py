"""While notifications arrive steadily, a success waits for the next claim. The wait is extended to ten minutes here."""

import pytest

from django_pgbroker import Concurrency, JobState, chain
from django_pgbroker.models import ArchivedJob, Execution
from django_pgbroker.runtime.db import notifier
from django_pgbroker.worker import pacing, worker
from django_pgbroker.worker.cycle import run_cycle_safely
from tests.maintenance.waiting import wait_until


@pytest.fixture
def cycles(monkeypatch):
    """The number of outcomes and of claims in each poll cycle."""
    counts = []

    def count(session, results, *arguments):
        report = run_cycle_safely(session, results, *arguments)
        counts.append((len(results), sum(map(len, report.found))))
        return report

    monkeypatch.setattr(worker, "run_cycle_safely", count)
    return counts


@pytest.fixture
def start_idle(start, cycles, settings, quick_settings, monkeypatch):
    """Return a function that starts a worker, for which one notification counts as a steady stream."""
    settings.PGBROKER = {"LISTEN": False, "POLL_MIN_SECONDS": 60, "POLL_MAX_SECONDS": 600}
    monkeypatch.setattr(pacing, "_SHARE_SECONDS", 600)
    monkeypatch.setattr(pacing, "_STEADY_NOTIFICATIONS", 1)

    def start_idle():
        running = start(concurrency=4)
        wait_until(lambda: cycles, "the first poll")
        return running

    return start_idle


def notify(running, queue="default"):
    running.worker._controller.on_notification(queue)


def wait_until_delayed(running):
    wait_until(lambda: running.worker._state.in_flight.results, "the outcome waits", seconds=30)


def test_a_chain_takes_one_poll_cycle_per_step(declare, start_idle, cycles):
    noop = declare("tests.noop")(lambda: None)
    running = start_idle()
    chain(*[noop.s() for _ in range(10)]).enqueue()
    running.worker._state.inbox.wake()

    wait_until(lambda: sum(results for results, _ in cycles) == 10, "the chain finishes")

    assert [cycle for cycle in cycles if cycle[0]][1:] == [(1, 1)] * 8 + [(1, 0)]


def test_success_shares_a_commit_with_the_next_claim_and_is_saved_by_a_drain(declare, start_idle, cycles):
    noop = declare("tests.noop")(lambda: None)
    running = start_idle()
    for number in range(1, 4):
        noop.enqueue()
        notify(running)
        wait_until(lambda number=number: len(cycles) > number, "the job is claimed")
        wait_until_delayed(running)

    assert running.drain() == 0
    assert cycles[:4] == [(0, 0), (0, 1), (1, 1), (1, 1)]
    assert set(cycles[4:]) == {(1, 0)}  # It is repeated if the drain's heartbeat has locked the job.
    assert ArchivedJob.objects.filter(state=JobState.COMPLETED).count() == 3


def test_success_does_not_wait_after_occasional_notifications(declare, start_idle, monkeypatch):
    monkeypatch.setattr(pacing, "_STEADY_NOTIFICATIONS", 2)
    noop = declare("tests.noop")(lambda: None)
    running = start_idle()
    noop.enqueue()
    notify(running)
    wait_until(ArchivedJob.objects.exists, "the outcome is saved", seconds=30)


@pytest.mark.parametrize(
    ("handler", "options"), [(lambda: 1 / 0, {}), (lambda: None, {"concurrency": Concurrency(1)})], ids=["fails", "key"]
)
def test_failures_and_limited_jobs_do_not_wait(declare, start_idle, handler, options):
    work = declare("tests.work", **options)(handler)
    running = start_idle()
    work.enqueue()
    notify(running)
    wait_until(Execution.objects.exists, "the outcome is saved", seconds=30)


def test_only_the_first_job_of_a_chain_waits(declare, start_idle):
    noop = declare("tests.noop")(lambda: None)
    running = start_idle()
    chain(*[noop.s() for _ in range(4)]).enqueue()
    notify(running)
    wait_until_delayed(running)
    notify(running)
    wait_until(lambda: ArchivedJob.objects.count() == 4, "the chain finishes", seconds=30)


def test_job_of_a_handler_does_not_wait_for_its_notification(declare, start_idle, monkeypatch):
    @declare("tests.count_down")
    def count_down(number):
        if number:
            count_down.enqueue(number=number - 1)
            notifier.notify_workers("default", "default")

    unsent = notifier.Notifier()
    monkeypatch.setattr(unsent, "add", lambda notification, **_: unsent._waiting.setdefault(notification, False))
    monkeypatch.setattr(notifier, "_notifier", unsent)
    running = start_idle()
    count_down.enqueue(number=3)
    notify(running)
    wait_until(lambda: ArchivedJob.objects.count() == 4, "all jobs run", seconds=30)
