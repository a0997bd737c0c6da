"""A synchronous call of an async job doesn't wait behind another job's slow one while a thread is idle."""

import asyncio
import threading

import pytest
from asgiref.sync import sync_to_async
from django.db import connection

from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import Queue
from tests.maintenance.waiting import wait_until
from tests.worker.asyncio_pool_harness import make_harness, query_value

__all__ = ["make_harness"]


@pytest.fixture
def slow():
    """A call that runs until the test lets it end."""

    def slow():
        slow.threads.append(threading.get_ident())
        assert slow.end.wait(60)

    slow.threads, slow.end = [], threading.Event()
    yield slow
    slow.end.set()


@pytest.mark.parametrize("offload", [lambda function: sync_to_async(function)(), asyncio.to_thread])
def test_first_calls(make_harness, slow, offload):
    async def handler(is_slow):
        await offload(slow if is_slow else int)

    harness = make_harness(handler, capacity=30)
    harness.give(1, is_slow=True)
    harness.give(*range(2, 30), is_slow=False)
    assert {each.outcome for each in harness.take(28)} == {Outcome.COMPLETED}
    slow.end.set()
    harness.take()


def share_a_thread(make_harness, slow, first, second):
    """Job 1 calls ``first``, then job 2 blocks its thread, and then it calls ``second``. The other thread is idle."""
    other, went_on = threading.Event(), []

    async def handler(number):
        if number == 0:
            await sync_to_async(other.wait)(60)
        elif number == 1:
            state = await first()
            went_on.append(False)
            while not (slow.threads and harness.pool.running_ids() == {1, 2}):
                await asyncio.sleep(0.01)
            went_on.append(True)
            return await second(state)
        else:
            await sync_to_async(slow)()
        return None

    harness = make_harness(handler, sync_threads=2)
    harness.give(9, number=0)
    harness.give(1, number=1)
    wait_until(lambda: went_on, "the first call has ended")
    harness.give(2, number=2)
    wait_until(lambda: slow.threads, "the slow call has begun")
    other.set()
    assert harness.take()[0].job_id == 9
    wait_until(lambda: went_on[-1], "the second call follows")
    return harness


def test_a_later_call_moves_to_an_idle_thread(make_harness, slow, broker_database):
    harness = share_a_thread(make_harness, slow, Queue.objects.acount, lambda _: Queue.objects.acount())
    assert [(each.job_id, each.outcome) for each in harness.take()] == [(1, Outcome.COMPLETED)]
    slow.end.set()
    harness.take()


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("select pg_try_advisory_lock(7)", "select pg_advisory_unlock(7)"),
        ("create temp table kept as select true; select 1", "table kept"),
    ],
)
def test_a_job_stays_with_what_it_has_left_in_its_session(make_harness, slow, broker_database, *, first, second):
    def run(text):
        with connection.cursor() as cursor:
            cursor.execute(text)

    async def go_on(_):
        threading.Timer(0.3, slow.end.set).start()
        return await sync_to_async(query_value)(second)

    harness = share_a_thread(make_harness, slow, lambda: sync_to_async(run)(first), go_on)
    assert sorted(harness.take(2))[0].result == "true"


def test_asyncio_run_inside_a_call_fails_instead_of_waiting_for_itself(make_harness):
    async def handler():
        await sync_to_async(lambda: asyncio.run(sync_to_async(int)()))()

    [result] = make_harness(handler).run(1)
    assert result.error.error_class.endswith("RuntimeError")
