"""Test control commands that resize a running worker or pause and resume a queue on it."""

import asyncio
import logging
import threading

import pytest
from django.db import transaction

from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Execution, Job, Worker
from django_pgbroker.operations.actions.workers import pause_queue_on_worker, resize_worker, resume_queue_on_worker
from django_pgbroker.worker.options import MAX_CAPACITY
from tests.maintenance.waiting import wait_until
from tests.messages import mentions
from tests.worker.test_drain_and_stop import worker_id

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def quick_heartbeats(settings, tolerate_late_heartbeats):
    settings.PGBROKER = {"POLL_MAX_SECONDS": 0.1, "LEASE_SECONDS": 120, "HEARTBEAT_SECONDS": 0.5, "DRAIN_SECONDS": 10}


@pytest.fixture
def blocking_jobs(declare):
    """A job type whose handlers record that they started, then block until the test releases them."""
    return BlockingJobs(declare)


class BlockingJobs:
    def __init__(self, declare, queue="default", **options):
        self.running = set()
        self.peak = 0
        self.began = []
        self._lock = threading.Lock()
        self._passes = threading.Semaphore(0)

        @declare(f"tests.arrive_{queue}", queue=queue, **options)
        def arrive(number):
            with self._lock:
                self.running.add(number)
                self.began.append(number)
                self.peak = max(self.peak, len(self.running))
            try:
                assert self._passes.acquire(timeout=60), "the test never let it go"
            finally:
                with self._lock:
                    self.running.discard(number)

        self.job = arrive

    def enqueue(self, count, first=0):
        return [self.job.enqueue(number) for number in range(first, first + count)]

    def release(self, count=1):
        for _ in range(count):
            self._passes.release()

    def wait_for(self, count):
        wait_until(lambda: len(self.running) == count, f"{count} run at once, not {len(self.running)}")


def test_resize_up_starts_more_jobs_and_updates_worker_row(blocking_jobs, start):
    blocking_jobs.enqueue(6)
    start(concurrency=1)
    blocking_jobs.wait_for(1)
    assert resize_worker(worker_id(), 4, actor="ada") is True
    blocking_jobs.wait_for(4)
    wait_until(lambda: Worker.objects.get().concurrency == 4, "the row has the new size")
    blocking_jobs.release(6)
    wait_until(lambda: not Job.objects.exists(), "all are done")
    assert blocking_jobs.peak == 4


def test_resize_down_lets_running_jobs_finish_before_starting_more(blocking_jobs, start):
    blocking_jobs.enqueue(5)
    start(concurrency=5)
    blocking_jobs.wait_for(5)
    resize_worker(worker_id(), 2, actor="ada")
    wait_until(lambda: Worker.objects.get().concurrency == 2, "the worker has resized")
    assert len(blocking_jobs.running) == 5, "what runs goes on"
    blocking_jobs.enqueue(6, first=5)
    blocking_jobs.release(3)
    blocking_jobs.wait_for(2)
    blocking_jobs.peak = 0
    for done in range(4, 11):
        blocking_jobs.release()
        wait_until(lambda done=done: Execution.objects.count() == done, "one more is done")
    blocking_jobs.release(10)
    wait_until(lambda: not Job.objects.exists(), "all are done")
    assert blocking_jobs.peak == 2
    assert sorted(blocking_jobs.began) == list(range(11)), "each began once"


def test_worker_can_grow_before_shrinking_has_finished(blocking_jobs, start):
    blocking_jobs.enqueue(8)
    start(concurrency=3)
    blocking_jobs.wait_for(3)
    for size in (1, 4, 2, 5):
        resize_worker(worker_id(), size, actor="ada")
        wait_until(lambda size=size: Worker.objects.get().concurrency == size, "the worker has resized")
    blocking_jobs.wait_for(5)
    blocking_jobs.release(8)
    wait_until(lambda: not Job.objects.exists(), "all are done")
    assert blocking_jobs.peak == 5


def test_resize_applies_to_async_only_worker(declare, start):
    running, peak = [], []
    release = threading.Event()

    @declare()
    async def turn(number):
        running.append(number)
        peak.append(len(running))
        while not release.is_set():
            await asyncio.sleep(0.01)
        running.remove(number)

    for number in range(6):
        turn.enqueue(number)
    start(async_concurrency=1, types=("tests.turn",))
    wait_until(lambda: len(running) == 1, "one runs")
    resize_worker(worker_id(), 4, actor="ada")
    wait_until(lambda: len(running) == 4, "four run")
    assert Worker.objects.get().ordered_concurrency == 4
    release.set()
    wait_until(lambda: not Job.objects.exists(), "all are done")
    assert max(peak) == 4


def test_resize_above_maximum_is_capped_and_logged(blocking_jobs, start, caplog, monkeypatch):
    monkeypatch.setitem(MAX_CAPACITY, ExecutorKind.THREAD, 3)
    blocking_jobs.enqueue(5)
    with caplog.at_level(logging.INFO, "django_pgbroker"):
        start(concurrency=1)
        blocking_jobs.wait_for(1)
        resize_worker(worker_id(), 400, actor="ada")
        wait_until(lambda: Worker.objects.get().concurrency == 3, "it runs what it can")
    wait_until(lambda: "worker.command_received" in caplog.text, "the limit is logged")
    [record] = [each for each in caplog.records if getattr(each, "event", "") == "worker.command_received"]
    assert (record.levelname, record.fields["concurrency"]) == ("WARNING", 3)
    assert mentions(record.getMessage(), 400)
    blocking_jobs.release(5)


# Pausing a queue on one worker


def test_queue_paused_on_worker_starts_no_jobs_until_resumed(declare, start, settings):
    mail, other = BlockingJobs(declare, "mail"), BlockingJobs(declare, "other")
    [running] = mail.enqueue(1)
    start("mail,other", concurrency=2)
    mail.wait_for(1)
    assert pause_queue_on_worker(worker_id(), "mail", actor="ada") is True
    # One heartbeat delivers both commands, so the pause has arrived once the resize is visible.
    resize_worker(worker_id(), 3, actor="ada")
    wait_until(lambda: Worker.objects.get().concurrency == 3, "the worker has resized")
    left = mail.enqueue(3, first=10)
    for number in range(3):
        [beside] = other.enqueue(1, first=number)
        other.release()
        wait_until(lambda beside=beside: beside.status() is JobState.COMPLETED, "it works, on the other queue")
    mail.release()
    wait_until(lambda: running.status() is JobState.COMPLETED, "what ran has finished")
    assert mail.began == [0]
    assert {handle.status() for handle in left} == {JobState.PENDING}

    assert resume_queue_on_worker(worker_id(), "mail", actor="ada") is True
    mail.release(3)
    wait_until(lambda: not Job.objects.exists(), "the queue is served again")
    assert sorted(mail.began) == [0, 10, 11, 12]


def test_pause_on_worker_releases_only_that_queues_prefetched_jobs(declare, start, gate, monkeypatch):
    # Otherwise a stalled backlog would be released after a second, even without the pause.
    monkeypatch.setattr("django_pgbroker.worker.fetching.fetcher._STALL_SECONDS", 3600)
    # Prefetch and keep all jobs, however long the first handlers take.
    monkeypatch.setattr("django_pgbroker.worker.fetching.fetcher._PREFETCH_SECONDS", 3600)
    monkeypatch.setattr("django_pgbroker.worker.fetching.fetcher._MAX_BACKLOG_SECONDS", 3600)
    ran = []

    @declare()
    def quick(number):
        ran.append(number)
        if number == 301:
            gate.wait()

    with transaction.atomic():
        for number in range(500):
            quick.using(queue="mail" if number % 2 else "other").enqueue(number)
    worker = start("mail,other", concurrency=1)
    gate.wait_until_arrived()
    claimed = Job.objects.filter(state=JobState.RUNNING)
    kept = set(claimed.filter(queue__name="other").values_list("id", flat=True))
    assert claimed.filter(queue__name="mail").count() > 1, "the test needs prefetched jobs"
    assert kept

    pause_queue_on_worker(worker_id(), "mail", actor="ada")
    wait_until(lambda: claimed.filter(queue__name="mail").count() == 1, "the prefetched jobs are released")
    left = Job.objects.filter(queue__name="mail", state=JobState.PENDING)
    assert set(left.values_list("attempt", "interruptions")) == {(0, 0)}
    assert kept <= set(claimed.filter(queue__name="other").values_list("id", flat=True))
    before = len(ran)
    gate.open()
    wait_until(lambda: not Job.objects.filter(queue__name="other").exists(), "the other queue is done")
    assert [number for number in ran[before:] if number % 2] == [], "nothing of the queue began"
    others = [number for number in ran if not number % 2]
    assert others == sorted(others), "what stayed kept its order"
    assert worker.drain() == 0


def test_strict_order_skips_queue_paused_on_worker(declare, start):
    first, second = BlockingJobs(declare, "first"), BlockingJobs(declare, "second")
    start("first,second", concurrency=1, is_strict=True)
    wait_until(lambda: Worker.objects.filter(stopped_at=None).exists(), "the worker registers")
    pause_queue_on_worker(worker_id(), "first", actor="ada")
    resize_worker(worker_id(), 2, actor="ada")
    wait_until(lambda: Worker.objects.get().concurrency == 2, "the worker has resized")
    first.enqueue(1)
    second.enqueue(2)
    second.wait_for(2)
    second.release(2)
    wait_until(lambda: Execution.objects.count() == 2, "they are done")
    assert first.began == []
    resume_queue_on_worker(worker_id(), "first", actor="ada")
    first.wait_for(1)
    first.release()


def test_control_commands_do_not_carry_over_to_next_worker(blocking_jobs, start):
    worker = start(concurrency=1)
    wait_until(lambda: Worker.objects.filter(stopped_at=None).exists(), "the worker registers")
    pause_queue_on_worker(worker_id(), "default", actor="ada")
    resize_worker(worker_id(), 3, actor="ada")
    wait_until(lambda: Worker.objects.get().concurrency == 3, "the worker has resized")
    blocking_jobs.enqueue(2)
    assert worker.drain() == 0
    assert blocking_jobs.began == []
    start(concurrency=1)
    blocking_jobs.wait_for(1)
    assert Worker.objects.get(stopped_at=None).concurrency == 1
    blocking_jobs.release(2)
