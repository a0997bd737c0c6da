"""Test the asyncio pool: concurrency, isolation between jobs, and ORM access from its database threads."""

import asyncio
import threading

from asgiref.sync import sync_to_async
from django.db import connection, transaction

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import Queue
from django_pgbroker.worker.handlers.context import current_job
from tests.maintenance.waiting import wait_until
from tests.worker.asyncio_pool_harness import make_harness, query_value

__all__ = ["make_harness"]


def test_handlers_run_concurrently_up_to_capacity(make_harness):
    at_once = peak = 0
    full = asyncio.Event()

    async def handler():
        nonlocal at_once, peak
        at_once += 1
        peak = max(peak, at_once)
        if at_once == 300:
            asyncio.get_running_loop().call_later(0.05, full.set)  # leave time to exceed the capacity
        await full.wait()
        at_once -= 1

    harness = make_harness(handler, capacity=300)
    results = harness.run(1000)

    assert peak == 300
    assert {result.outcome for result in results} == {Outcome.COMPLETED}
    assert len({result.job_id for result in results}) == 1000
    wait_until(lambda: not harness.pool.running_ids(), "nothing runs")


def test_handlers_that_never_await_run_in_order(make_harness):
    ran = []

    async def handler():
        ran.append(current_job().id)

    harness = make_harness(handler, capacity=3)
    harness.run(3000)

    assert ran == list(range(1, 3001))


def test_take_back_returns_waiting_jobs_but_not_running_ones(make_harness):
    event = asyncio.Event()

    async def handler():
        await event.wait()

    harness = make_harness(handler, capacity=2)
    harness.give(*range(1, 11))
    wait_until(lambda: len(harness.pool.running_ids()) == 2, "two run")
    assert harness.pool.backlog_size == 8

    assert sorted(claim.id for claim in harness.pool.take_backlog()) == list(range(3, 11))

    assert harness.pool.running_ids() == {1, 2}
    harness.pool._current_loop.call(event.set)
    assert sorted(result.job_id for result in harness.take(2)) == [1, 2]


def test_each_job_has_its_own_context_and_current_job(make_harness):
    seen = []

    async def handler(ctx):
        await asyncio.sleep(0.01)
        seen.append((ctx.id, current_job().id, await sync_to_async(lambda: current_job().id)()))

    make_harness(handler).run(20)

    assert sorted(seen) == [(number, number, number) for number in range(1, 21)]


def test_results_and_errors_match_thread_executor(make_harness):
    async def handler(ctx):
        match ctx.id:
            case 1:
                return {"ok": True}
            case 2:
                raise ValueError("bad")
            case 3:
                raise asyncio.CancelledError
            case 4:
                raise SystemExit(3)
        return asyncio.sleep(0)

    completed, failed, cancelled, left, unrun = make_harness(handler).run(5)

    assert (completed.outcome, completed.result) == (Outcome.COMPLETED, '{"ok":true}')
    assert (failed.outcome, failed.error.error_class) == (Outcome.FAILED, "builtins.ValueError")
    assert (cancelled.outcome, cancelled.next_state) == (Outcome.FAILED, JobState.SCHEDULED)
    assert cancelled.error.error_class == "asyncio.exceptions.CancelledError"
    assert left.error.error_class == "builtins.SystemExit"
    assert unrun.error.error_class.endswith("NothingRan")


def test_system_exit_in_leftover_task_does_not_stop_loop(make_harness, caplog):
    async def leave():
        raise SystemExit(1)

    async def handler(ctx):
        if ctx.id == 1:
            asyncio.get_running_loop().create_task(leave())

    harness = make_harness(handler)
    harness.run(1)
    wait_until(lambda: "async.loop_failed" in caplog.text, "the failure is logged")

    harness.give(2)
    assert harness.take()[0].outcome is Outcome.COMPLETED


# ORM access


def test_orm_calls_use_configured_threads_with_one_connection_each(broker_database, make_harness):
    seen, in_order = {}, []

    async def handler(ctx):
        own = [await sync_to_async(lambda: (threading.get_ident(), query_value("select pg_backend_pid()")))()]
        await Queue.objects.acount()
        own.append(await sync_to_async(lambda: (threading.get_ident(), query_value("select pg_backend_pid()")))())
        seen[ctx.id] = own
        in_order.append(ctx.id)

    results = make_harness(handler, capacity=50, sync_threads=3).run(100)

    assert {result.outcome for result in results} == {Outcome.COMPLETED}, results
    assert all(first == second for first, second in seen.values()), "a job stays in its thread"
    assert len({thread for (thread, _), _ in seen.values()}) == 3
    assert len({backend for (_, backend), _ in seen.values()}) == 3


def test_sync_calls_of_different_jobs_run_concurrently(broker_database, make_harness):
    barrier = threading.Barrier(3, timeout=60)

    def wait_for_others():
        query_value("select 1")
        barrier.wait()

    async def handler():
        await sync_to_async(wait_for_others)()

    results = make_harness(handler, sync_threads=3).run(3)

    assert [result.outcome for result in results] == [Outcome.COMPLETED] * 3


def test_open_transaction_fails_job_and_next_job_gets_clean_connection(broker_database, make_harness):
    async def handler(ctx):
        if ctx.id == 1:
            await sync_to_async(transaction.atomic().__enter__)()
        return await sync_to_async(lambda: connection.in_atomic_block)()

    harness = make_harness(handler, sync_threads=1)
    first, second = harness.run(2)

    assert (first.outcome, first.error.error_class.rpartition(".")[2]) == (Outcome.FAILED, "OpenTransaction")
    assert (second.outcome, second.result) == (Outcome.COMPLETED, "false")


def test_connection_killed_between_jobs_is_reopened(broker_database, make_harness, rows):
    async def handler():
        return await sync_to_async(query_value)("select pg_backend_pid()")

    harness = make_harness(handler, sync_threads=1)
    [first] = harness.run(1)
    rows.run("select pg_terminate_backend(%s::int, 5000)", int(first.result))
    [second] = harness.run(1)

    assert second.outcome is Outcome.COMPLETED
    assert second.result != first.result


def test_to_thread_connections_are_closed(broker_database, make_harness, rows):
    async def handler():
        return await asyncio.to_thread(query_value, "select pg_backend_pid()")

    [result] = make_harness(handler).run(1)

    wait_until(
        lambda: not rows.one("select count(*) from pg_stat_activity where pid = %s", int(result.result)), "closed"
    )
