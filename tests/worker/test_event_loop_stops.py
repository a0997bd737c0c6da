"""Test cancellation and timeouts of async handlers, including handlers that don't stop."""

import asyncio
import hashlib
import threading

import pytest
from asgiref.sync import sync_to_async

from django_pgbroker.domain.states import Outcome
from django_pgbroker.domain.stops import Stop, StopKind
from tests.maintenance.waiting import wait_until
from tests.worker.loop_trials import CANCELLED, TIMED_OUT, make_trial, statement

pytestmark = pytest.mark.slow

__all__ = ["make_trial"]

#: Ends the blocking call that a stop cannot interrupt.
RELEASED = threading.Event()


async def wait_by_await():
    await asyncio.sleep(60)


async def wait_by_sql():
    await sync_to_async(statement)("select pg_sleep(60)")


async def wait_by_sleep_in_a_thread():
    await sync_to_async(RELEASED.wait)(60)


async def loop_in_a_thread():
    def spin():
        while True:
            pass

    await sync_to_async(spin)()


async def wait_in_to_thread():
    await asyncio.to_thread(statement, "select pg_sleep(60)")


WAYS = [wait_by_await, wait_by_sql, wait_by_sleep_in_a_thread, loop_in_a_thread, wait_in_to_thread]


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("stop", [CANCELLED, TIMED_OUT], ids=["cancelled", "timed out"])
def test_awaiting_handler_stops_on_first_interrupt_and_frees_its_thread(broker_database, make_trial, rows, way, stop):
    async def handler(ctx):
        if ctx.id == 1:
            await way()
        return await sync_to_async(statement)("select 1")

    trial = make_trial(handler, sync_threads=1)
    RELEASED.clear()
    trial.give(1)
    wait_until(trial.pool.running_ids, "it runs")
    if "sql" in way.__name__ or "to_thread" in way.__name__:
        wait_until(
            lambda: rows.one("select count(*) from pg_stat_activity where query = 'select pg_sleep(60)'"), "it waits"
        )

    trial.stop(1, stop)

    [verdict] = trial.take()
    assert verdict.outcome is (Outcome.CANCELLED if stop is CANCELLED else Outcome.TIMED_OUT)
    assert verdict.reason == stop.reason
    RELEASED.set()
    trial.give(2)
    assert trial.take()[0].outcome is Outcome.COMPLETED
    wait_until(lambda: trial.pool.hung_count == 0, "no thread is left")
    # The server ends a session some time after the client closes it.
    wait_until(
        lambda: rows.one("select count(*) from pg_stat_activity where query = 'select pg_sleep(60)'") == 0,
        "it ended",
        seconds=30,
    )


def test_stop_raised_in_task_group_is_interruption_not_failure(make_trial):
    async def notice(ctx):
        while not ctx.should_stop():
            await asyncio.sleep(0.01)
        ctx.raise_if_stopped()

    async def handler(ctx):
        async with asyncio.TaskGroup() as group:
            group.create_task(notice(ctx))
            group.create_task(asyncio.sleep(60))

    trial = make_trial(handler)
    trial.give(1)
    wait_until(trial.pool.running_ids, "it runs")
    trial.link.stop = Stop(StopKind.DRAINING, "the worker had to stop")
    trial.link.stopping.add(10)

    [verdict] = trial.take()
    assert (verdict.outcome, verdict.reason) == (Outcome.INTERRUPTED, "the worker had to stop")


def test_stopping_job_does_not_cancel_other_jobs_query_in_same_thread(broker_database, make_trial, rows):
    async def handler(ctx):
        if ctx.id == 1:
            await sync_to_async(statement)("select 1")
            await asyncio.sleep(60)
        return await sync_to_async(statement)("select 7 from pg_advisory_xact_lock(64)")

    trial = make_trial(handler, sync_threads=1)
    rows.run("select pg_advisory_lock(64)")
    trial.give(1, 2)
    wait_until(lambda: rows.one("select count(*) from pg_stat_activity where query like 'select 7%%'"), "2 waits")

    trial.stop(1)

    [stopped] = trial.take()
    rows.run("select pg_advisory_unlock(64) from pg_sleep(0.2)")  # leave time for a stray cancel request to arrive
    [other] = trial.take()
    assert (stopped.job_id, stopped.outcome) == (1, Outcome.CANCELLED)
    assert (other.outcome, other.result) == (Outcome.COMPLETED, "7")


def test_handler_that_swallows_cancellation_can_be_abandoned(make_trial):
    async def handler(ctx):
        if ctx.id == 1:
            while not trial.pool.hung_count or not ctx.should_stop():
                try:
                    await asyncio.sleep(0.05)
                except asyncio.CancelledError:
                    continue

    trial = make_trial(handler, capacity=1)
    trial.give(1, 2)
    wait_until(lambda: trial.pool.running_ids() == {1}, "it runs")
    trial.stop(1)
    trial.stop(1, is_last_call=True)
    assert trial.pool.running_ids() == {1}

    assert trial.pool.abandon(10)

    assert not trial.pool.abandon(10), "once"
    assert [verdict.job_id for verdict in trial.take()] == [2], "its place is free, and its own verdict is not heard"
    wait_until(lambda: trial.pool.hung_count == 0, "it has ended")


def test_handler_blocking_loop_is_logged_and_abandoned_for_new_loop(make_trial, caplog):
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

    trial = make_trial(handler, capacity=3)
    trial.give(2)
    trial.give(1)
    wait_until(lambda: trial.pool.running_ids() == {1, 2}, "both run")
    wait_until(lambda: trial.pool.running() and "async.blocked" in caplog.text, "it is told")
    trial.stop(1)
    trial.stop(1, is_last_call=True)

    assert trial.pool.abandon(10)
    trial.give(3)

    assert [verdict.job_id for verdict in trial.take()] == [3]
    assert trial.pool.running_ids() == {2}
    assert caplog.text.count("async.blocked") == 1
    assert "job=1 " in caplog.text
    assert trial.pool.hung_count == 1
    is_over.set()
    assert [verdict.job_id for verdict in trial.take()] == [2], "the job that was held up ends as well"
    assert resumed == [2]
    wait_until(lambda: trial.pool.hung_count == 0, "the other one has ended")


def test_close_cancels_running_handlers_and_leaves_no_threads(broker_database, make_trial):
    cleaned, asleep = [], []

    async def handler(ctx):
        await sync_to_async(statement)("select 1")
        try:
            asleep.append(ctx.id)
            await asyncio.sleep(60)
        finally:
            cleaned.append(ctx.id)

    before = set(threading.enumerate())
    trial = make_trial(handler)
    trial.give(1, 2)
    wait_until(lambda: len(asleep) == 2, "both run")
    trial.pool.close(30.0)

    assert sorted(cleaned) == [1, 2]
    assert not {thread for thread in set(threading.enumerate()) - before if thread.name.startswith("pgbroker")}
    trial.take(2)
