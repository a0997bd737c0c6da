"""Async handlers share an event loop that stays open, wherever they run."""

import asyncio
import signal
import threading
from unittest.mock import Mock

import pytest
from django.test import TestCase

from django_pgbroker.domain.stops import JobStopped, Stop, StopKind
from django_pgbroker.models import Queue
from django_pgbroker.testing import run_jobs
from django_pgbroker.worker.handlers import event_loop


@pytest.fixture
def loops():
    return []


@pytest.fixture
def handler(loops):
    async def handler():
        loops.append(asyncio.get_running_loop())
        await Queue.objects.acount()

    return handler


@pytest.mark.django_db
def test_in_tests_and_inline(declare, settings, handler, loops):
    job = declare("tests.shared")(handler)
    job.enqueue(), job.enqueue()
    run_jobs()
    settings.PGBROKER = {"INLINE": True}
    with TestCase.captureOnCommitCallbacks(execute=True):
        job.enqueue()
    assert (len(loops), len(set(loops)), loops[0].is_running()) == (3, 1, True)


def test_in_the_slots_of_threads(declare, run_until_empty, handler, loops):
    job = declare("tests.shared", executor="thread", concurrency=1)(handler)
    job.enqueue_many([{}] * 6)
    run_until_empty(concurrency=3)
    assert (len(loops), len(set(loops))) == (6, 1)


def test_handlers_that_block_in_threads_still_run_side_by_side(declare, run_until_empty):
    barrier = threading.Barrier(2, timeout=60)

    @declare(executor="thread", max_attempts=1)
    async def block():
        return barrier.wait()

    handles = block.enqueue_many([{}] * 2)
    run_until_empty(concurrency=2)
    assert {each.result() for each in handles} == {0, 1}


@pytest.mark.parametrize("blocks", [False, True])
def test_an_interrupted_handler_is_cancelled_or_left_with_its_loop(monkeypatch, blocks):
    monkeypatch.setattr(event_loop, "_CANCEL_SECONDS", 0 if blocks else 60)
    released, ended = threading.Event(), []

    async def find_loop():
        return asyncio.get_running_loop()

    async def run():
        try:
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR2)
            released.wait(60) if blocks else await asyncio.sleep(60)
        finally:
            ended.append(True)

    before = event_loop.call_async(find_loop, {})
    previous = signal.signal(signal.SIGUSR2, Mock(side_effect=JobStopped(Stop(StopKind.TIMED_OUT, "timeout"))))
    with pytest.raises(JobStopped):
        event_loop.call_async(run, {})
    signal.signal(signal.SIGUSR2, previous)

    assert (event_loop.call_async(find_loop, {}) is before, bool(ended)) == (not blocks, not blocks)
    released.set()
