"""Test cancellation and timeouts of async handlers, including handlers that don't stop."""

import asyncio
import hashlib
import threading

import pytest
from asgiref.sync import sync_to_async

from django_pgbroker.domain.states import Outcome
from django_pgbroker.domain.stops import Stop, StopKind
from tests.maintenance.waiting import wait_until
from tests.worker.asyncio_pool_harness import CANCELLED, TIMED_OUT, make_harness, query_value

pytestmark = pytest.mark.slow

__all__ = ["make_harness"]

#: Ends the blocking call that a stop cannot interrupt.
RELEASED = threading.Event()

#: Not an event, because the interrupt could arrive while its lock is held.
SPINNING = set()


async def wait_by_await():
    await asyncio.sleep(60)


async def wait_by_sql():
    await sync_to_async(query_value)("select pg_sleep(60)")


async def wait_by_sleep_in_a_thread():
    await sync_to_async(RELEASED.wait)(60)


async def loop_in_a_thread():
    def spin():
        SPINNING.add(threading.get_ident())
        while True:
            pass

    await sync_to_async(spin)()


async def loop_that_may_not_have_started():
    await loop_in_a_thread()


async def wait_in_to_thread():
    await asyncio.to_thread(query_value, "select pg_sleep(60)")


WAYS = [
    wait_by_await,
    wait_by_sql,
    wait_by_sleep_in_a_thread,
    loop_in_a_thread,
    loop_that_may_not_have_started,
    wait_in_to_thread,
]


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("stop", [CANCELLED, TIMED_OUT], ids=["cancelled", "timed out"])
def test_awaiting_handler_stops_on_first_interrupt_and_frees_its_thread(broker_database, make_harness, rows, way, stop):
    async def handler(ctx):
        if ctx.id == 1:
            await way()
        return await sync_to_async(query_value)("select 1")

    harness = make_harness(handler, sync_threads=1)
    RELEASED.clear()
    SPINNING.clear()
    harness.give(1)
    wait_until(harness.pool.running_ids, "it runs")
    if way is loop_in_a_thread:
        wait_until(lambda: SPINNING, "its thread is in the loop")
    if "sql" in way.__name__ or "to_thread" in way.__name__:
        wait_until(
            lambda: rows.one("select count(*) from pg_stat_activity where query = 'select pg_sleep(60)'"), "it waits"
        )

    harness.stop(1, stop)

    [result] = harness.take()
    assert result.outcome is (Outcome.CANCELLED if stop is CANCELLED else Outcome.TIMED_OUT)
    assert result.reason == stop.reason
    RELEASED.set()
    harness.give(2)
    assert harness.take()[0].outcome is Outcome.COMPLETED
    wait_until(lambda: harness.pool.hung_count == 0, "no thread is left")
    # The server ends a session some time after the client closes it.
    wait_until(
        lambda: rows.one("select count(*) from pg_stat_activity where query = 'select pg_sleep(60)'") == 0,
        "it ended",
        seconds=30,
    )


def test_stop_raised_in_task_group_is_interruption_not_failure(make_harness):
    async def notice(ctx):
        while not ctx.should_stop():
            await asyncio.sleep(0.01)
        ctx.raise_if_stopped()

    async def handler(ctx):
        async with asyncio.TaskGroup() as group:
            group.create_task(notice(ctx))
            group.create_task(asyncio.sleep(60))

    harness = make_harness(handler)
    harness.give(1)
    wait_until(harness.pool.running_ids, "it runs")
    harness.link.stop = Stop(StopKind.DRAINING, "the worker had to stop")
    harness.link.stopping.add(10)

    [result] = harness.take()
    assert (result.outcome, result.reason) == (Outcome.INTERRUPTED, "the worker had to stop")


def test_stopping_job_does_not_cancel_other_jobs_query_in_same_thread(broker_database, make_harness, rows):
    async def handler(ctx):
        if ctx.id == 1:
            await sync_to_async(query_value)("select 1")
            await asyncio.sleep(60)
        return await sync_to_async(query_value)("select 7 from pg_advisory_xact_lock(64)")

    harness = make_harness(handler, sync_threads=1)
    rows.run("select pg_advisory_lock(64)")
    harness.give(1, 2)
    wait_until(lambda: rows.one("select count(*) from pg_stat_activity where query like 'select 7%%'"), "2 waits")

    harness.stop(1)

    [stopped] = harness.take()
    rows.run("select pg_advisory_unlock(64) from pg_sleep(0.2)")  # leave time for a stray cancel request to arrive
    [other] = harness.take()
    assert (stopped.job_id, stopped.outcome) == (1, Outcome.CANCELLED)
    assert (other.outcome, other.result) == (Outcome.COMPLETED, "7")


def test_handler_that_swallows_cancellation_can_be_abandoned(make_harness):
    async def handler(ctx):
        if ctx.id == 1:
            while not harness.pool.hung_count or not ctx.should_stop():
                try:
                    await asyncio.sleep(0.05)
                except asyncio.CancelledError:
                    continue

    harness = make_harness(handler, capacity=1)
    harness.give(1, 2)
    wait_until(lambda: harness.pool.running_ids() == {1}, "it runs")
    harness.stop(1)
    harness.stop(1, is_last_call=True)
    assert harness.pool.running_ids() == {1}

    assert harness.pool.abandon(10)

    assert not harness.pool.abandon(10), "once"
    assert [result.job_id for result in harness.take()] == [2], "the slot is free and the result is discarded"
    wait_until(lambda: harness.pool.hung_count == 0, "it has ended")


def test_handler_blocking_loop_is_logged_and_abandoned_for_new_loop(make_harness, caplog):
    is_over = threading.Event()
    resumed = []

    async def handler(ctx):
        if ctx.id == 1:
            while not is_over.is_set():
                hashlib.pbkdf2_hmac("sha256", b"", b"", 1000)
        elif ctx.id == 2:
            while not is_over.is_set():
                await asyncio.sleep(0.01)
            resumed.append(ctx.id)

    harness = make_harness(handler, capacity=3)
    harness.give(2)
    harness.give(1)
    wait_until(lambda: harness.pool.running_ids() == {1, 2}, "both run")
    wait_until(lambda: harness.pool.running() and "async.blocked" in caplog.text, "the blocked loop is logged")
    harness.stop(1)
    harness.stop(1, is_last_call=True)

    assert harness.pool.abandon(10)
    harness.give(3)

    assert [result.job_id for result in harness.take()] == [3]
    assert harness.pool.running_ids() == {2}
    assert caplog.text.count("async.blocked") == 1
    assert "job=1 " in caplog.text
    assert harness.pool.hung_count == 1
    is_over.set()
    assert [result.job_id for result in harness.take()] == [2], "the job that was held up ends as well"
    assert resumed == [2]
    wait_until(lambda: harness.pool.hung_count == 0, "the other one has ended")


def test_close_cancels_running_handlers_and_leaves_no_threads(broker_database, make_harness):
    cleaned, asleep = [], []

    async def handler(ctx):
        await sync_to_async(query_value)("select 1")
        try:
            asleep.append(ctx.id)
            await asyncio.sleep(60)
        finally:
            cleaned.append(ctx.id)

    before = set(threading.enumerate())
    harness = make_harness(handler)
    harness.give(1, 2)
    wait_until(lambda: len(asleep) == 2, "both run")
    harness.pool.close(30.0)

    assert sorted(cleaned) == [1, 2]
    assert not {thread for thread in set(threading.enumerate()) - before if thread.name.startswith("pgbroker")}
    harness.take(2)
