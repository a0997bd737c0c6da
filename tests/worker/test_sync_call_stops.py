"""A synchronous call that its async handler has cancelled doesn't outlive the job, however far the call had got."""

import asyncio
import threading
import time

import pytest
from asgiref.sync import sync_to_async
from django.db import connections
from psycopg.pq import TransactionStatus

from django_pgbroker.domain.states import Outcome
from django_pgbroker.runtime.db.django_connections import transaction_status
from django_pgbroker.worker.pools import sync_threads
from tests.maintenance.waiting import wait_until
from tests.worker.asyncio_pool_harness import TIMED_OUT, make_harness, query_value

__all__ = ["make_harness"]

SLEEPING = "select count(*) from pg_stat_activity where query = 'select pg_sleep(600)' and state = 'active'"

CALLERS = {
    "sync_to_async": lambda function: sync_to_async(function)(),
    "not thread-sensitive": lambda function: sync_to_async(function, thread_sensitive=False)(),
    "to_thread": asyncio.to_thread,
}


@pytest.fixture(params=CALLERS)
def call(request):
    return CALLERS[request.param]


class LongQuery:
    def run(self):
        self._wrapper = connections["default"]
        query_value("select pg_sleep(600)")

    def wait_until_started(self, rows):
        """The server can show the query before libpq has marked its connection as busy, which a cancel requires."""
        wait_until(lambda: rows.one(SLEEPING), "the query starts")
        wait_until(lambda: transaction_status(self._wrapper) == TransactionStatus.ACTIVE, "its connection is busy")


class Spinner:
    """A function that runs until it is interrupted. It uses no lock, which an interrupt could leave locked."""

    has_started = has_ended = is_released = False

    def spin(self):
        try:
            self.has_started = True
            while not self.is_released:
                time.sleep(0.001)
        finally:
            self.has_ended = True


@pytest.fixture
def spinner(make_harness):
    spinner = Spinner()
    yield spinner
    spinner.is_released = True


@pytest.fixture
def connection_check(monkeypatch):
    """Hold a thread between taking a call and starting its function. Return the events "reached" and "may end"."""
    reached, may_end = threading.Event(), threading.Event()
    monkeypatch.setattr(sync_threads, "drop_dead_connections", lambda: reached.set() or may_end.wait(60))
    yield reached, may_end
    may_end.set()


@pytest.mark.parametrize("timeout", ["the job's", "asyncio's"])
def test_a_call_that_is_about_to_start_does_not_run_on(make_harness, call, spinner, connection_check, timeout):
    reached, may_end = connection_check

    async def handler(ctx):
        async with asyncio.timeout(None) as own:
            if timeout == "asyncio's":
                asyncio.get_running_loop().call_soon(lambda: reached.wait(60) and own.reschedule(0))
            await call(spinner.spin)

    harness = make_harness(handler, sync_threads=1)
    harness.give(1)
    assert reached.wait(60)
    if timeout == "the job's":
        harness.stop(1, TIMED_OUT)
    assert harness.take()[0].outcome is (Outcome.TIMED_OUT if timeout == "the job's" else Outcome.FAILED)

    may_end.set()

    wait_until(lambda: harness.pool.hung_count == 0, "its thread exits", seconds=30)
    assert spinner.has_started == spinner.has_ended


def test_a_queued_call_that_starts_as_its_job_ends_does_not_run_on(make_harness, spinner):
    """asgiref lets the task end first. The cancellation reaches the call in the next iteration of the loop."""
    may_end = threading.Event()

    async def handler(ctx):
        await sync_to_async({1: lambda: may_end.wait(60), 2: spinner.spin, 3: int}[ctx.id])()

    def deliver_slowly(result):
        may_end.set()
        wait_until(lambda: spinner.has_started, "the thread takes the call")
        harness.delivered.put(result)

    harness = make_harness(handler, sync_threads=1)
    harness.pool._deliver = deliver_slowly
    harness.give(1, 2)
    wait_until(lambda: harness.pool.running_ids() == {1, 2}, "both run")

    harness.stop(2, TIMED_OUT)

    assert [each.outcome for each in harness.take(2)] == [Outcome.TIMED_OUT, Outcome.COMPLETED]
    wait_until(lambda: spinner.has_ended, "the call ends", seconds=30)
    harness.give(3)
    assert harness.take()[0].outcome is Outcome.COMPLETED


def test_the_query_of_a_call_that_starts_just_after_the_stop_is_cancelled(rows, make_harness, call, connection_check):
    query = LongQuery()
    is_blocked, may_cancel, (_, may_query) = threading.Event(), threading.Event(), connection_check

    async def handler(ctx):
        asyncio.get_running_loop().call_soon(lambda: is_blocked.set() or may_cancel.wait(60))
        await call(query.run)

    harness = make_harness(handler)
    harness.give(1)
    assert is_blocked.wait(60)
    harness.stop(1, TIMED_OUT)
    may_query.set()
    query.wait_until_started(rows)

    may_cancel.set()

    assert harness.take()[0].outcome is Outcome.TIMED_OUT
    wait_until(lambda: not rows.one(SLEEPING), "the query ends", seconds=30)


def test_a_call_gets_one_cancel_request_so_that_its_cleanup_query_is_spared(rows, make_harness, call, monkeypatch):
    """This counts the requests. Whether the query outlasts the interrupt depends on its duration and the versions."""
    query = LongQuery()
    requests, cleaning, may_end = [], threading.Lock(), threading.Lock()
    cleaning.acquire()
    may_end.acquire()

    def work():
        try:
            query.run()
        finally:
            cleaning.release()
            may_end.acquire(timeout=60)  # Like a query, this holds the interrupt back.

    async def handler(ctx):
        try:
            await call(work)
        finally:
            cleaning.acquire(timeout=60)

    harness = make_harness(handler)
    cancel = harness.pool._statements.cancel
    monkeypatch.setattr(harness.pool._statements, "cancel", lambda thread: requests.append(cancel(thread)))
    harness.give(1)
    query.wait_until_started(rows)

    harness.stop(1, TIMED_OUT)

    assert harness.take()[0].outcome is Outcome.TIMED_OUT
    wait_until(lambda: all(each.name != "pgbroker-cancel" for each in threading.enumerate()), "requests are sent")
    may_end.release()
    assert len(requests) == 1


def test_an_interrupted_call_can_clean_up(broker_database, make_harness, call, spinner):
    cleaned = []

    def work():
        try:
            query_value("select 1")
            spinner.spin()
        finally:
            cleaned.append(query_value("select 7 from pg_sleep(0.3)"))

    async def handler(ctx):
        await call(work)

    def deliver_slowly(result):
        wait_until(lambda: spinner.has_ended, "the cleanup starts")
        harness.delivered.put(result)

    harness = make_harness(handler)
    harness.pool._deliver = deliver_slowly
    harness.give(1)
    wait_until(lambda: spinner.has_started, "the call starts")

    harness.stop(1, TIMED_OUT)

    assert harness.take()[0].outcome is Outcome.TIMED_OUT
    wait_until(lambda: harness.pool.hung_count == 0, "its thread exits")
    assert cleaned == [7]


def test_a_call_that_nothing_awaits_still_starts_after_its_job(make_harness, connection_check):
    reached, may_end = connection_check
    ran = []

    async def handler(ctx):
        for name in ("about to start", "queued"):
            asyncio.get_running_loop().run_in_executor(None, ran.append, name)
        assert reached.wait(60)

    assert make_harness(handler, sync_threads=1).run(1)[0].outcome is Outcome.COMPLETED
    may_end.set()

    wait_until(lambda: len(ran) == 2, "both calls run")


def test_a_call_still_starts_after_its_thread_was_replaced(make_harness, monkeypatch):
    reached, is_replaced, ran = threading.Event(), threading.Event(), threading.Event()

    def hold_first_call():
        if reached.is_set():
            is_replaced.set()
        reached.set()
        is_replaced.wait(60)

    async def handler(ctx):
        tasks.append(asyncio.create_task(sync_to_async(ran.set)()))
        await asyncio.sleep(0)
        assert reached.wait(60)

    tasks = []
    monkeypatch.setattr(sync_threads, "drop_dead_connections", hold_first_call)
    make_harness(handler, sync_threads=1).run(1)

    wait_until(tasks[0].done, "the call ends")
    assert (tasks[0].exception(), ran.is_set()) == (None, True)


def test_a_call_that_its_handler_gave_up_runs_while_the_job_does(make_harness, call, spinner):
    finished = []

    async def handler(ctx):
        task = asyncio.create_task(call(lambda: spinner.spin() or finished.append(True)))
        while not spinner.has_started:
            await asyncio.sleep(0.001)
        task.cancel()
        await asyncio.wait([task])
        spinner.is_released = True
        await call(int)

    assert make_harness(handler, sync_threads=1).run(1)[0].outcome is Outcome.COMPLETED
    assert finished


def test_a_background_task_that_gives_up_after_its_job_does_not_stop_its_call(
    make_harness, call, spinner, connection_check
):
    tasks, finished = [], []

    async def handler(ctx):
        if ctx.id == 1:
            tasks.append(asyncio.create_task(call(lambda: spinner.spin() or finished.append(True))))
            await asyncio.sleep(0)
        else:
            tasks[0].cancel()
            await asyncio.wait(tasks)

    harness = make_harness(handler)
    harness.run(1)
    connection_check[1].set()
    wait_until(lambda: spinner.has_started, "the call starts")

    harness.give(2)
    harness.take()

    spinner.is_released = True
    wait_until(lambda: finished, "the call finishes", seconds=30)
