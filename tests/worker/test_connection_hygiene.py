"""Test that Django connections are checked before each job and cleaned up after it (B043, B044, B045, B057).

The tests use a real worker with one slot, so that consecutive jobs run in the same thread.
"""

import asyncio
from contextlib import suppress
from functools import partial

import pytest
from asgiref.sync import sync_to_async
from django.db import DatabaseError, connection, connections, transaction

from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob
from tests.maintenance.waiting import wait_until
from tests.messages import mentions

TABLE = "create table note (text text, constraint note_once unique (text) deferrable initially deferred)"

OPEN_TRANSACTION = "django_pgbroker.worker.handlers.hygiene.OpenTransaction"


@pytest.fixture
def notes(broker_database):
    """Create a table with a deferred unique constraint, and yield a function that reads it."""
    with connection.cursor() as cursor:
        cursor.execute(TABLE)
    yield read_notes
    with connection.cursor() as cursor:
        cursor.execute("drop table note")


def read_notes():
    return {row[0] for row in query("select text from note")}


def query(text):
    with connection.cursor() as cursor:
        cursor.execute(text)
        return cursor.fetchall()


def write(text):
    with connection.cursor() as cursor:
        cursor.execute("insert into note values (%s)", [text])


def raw_begin():
    with connection.cursor() as cursor:
        cursor.execute("begin")
    write("first")


def enter_atomic():
    transaction.atomic().__enter__()
    write("first")


def enter_atomic_twice():
    transaction.atomic().__enter__()
    transaction.atomic().__enter__()
    write("first")


def switch_autocommit_off():
    transaction.set_autocommit(False)
    write("first")


def swallow_an_abort():
    transaction.atomic().__enter__()
    with suppress(DatabaseError):
        query("select 1/0")


def raw_begin_and_abort():
    with connection.cursor() as cursor:
        cursor.execute("begin")
        with suppress(DatabaseError):
            cursor.execute("select 1/0")


@pytest.fixture
def run_two(declare, run_until_empty, notes):
    """Run a handler, check that the next job in the same slot can write, and return the first archived job."""

    def run_two(handler):
        first = declare("tests.first", max_attempts=1)(handler).enqueue()
        second = declare("tests.second")(lambda: write("second")).enqueue()
        assert run_until_empty(concurrency=1) == 0
        done = ArchivedJob.objects.get(pk=second.id)
        assert (done.state, done.attempt) == (JobState.COMPLETED, 1)
        assert "second" in notes()
        return ArchivedJob.objects.get(pk=first.id)

    return run_two


@pytest.mark.parametrize(
    "handler",
    [raw_begin, enter_atomic, enter_atomic_twice, switch_autocommit_off, swallow_an_abort, raw_begin_and_abort],
)
def test_open_transaction_is_rolled_back_and_fails_only_its_job(run_two, notes, handler):
    first = run_two(handler)
    assert (first.state, first.error_class) == (JobState.DEAD, OPEN_TRANSACTION)
    assert mentions(first.error_message, "default")
    assert notes() == {"second"}


def fail_within_a_raw_transaction():
    raw_begin()
    raise ValueError("after the write")


def fail_within_atomic_by_hand():
    transaction.atomic().__enter__()
    write("first")
    raise ValueError("after the write")


def fail_within_atomic():
    with transaction.atomic():
        write("first")
        raise ValueError("after the write")


@pytest.mark.parametrize("handler", [fail_within_a_raw_transaction, fail_within_atomic_by_hand, fail_within_atomic])
def test_exception_in_transaction_is_recorded_and_writes_roll_back(run_two, notes, handler):
    first = run_two(handler)
    assert (first.state, first.error_class, first.error_message) == (
        JobState.DEAD, "builtins.ValueError", "after the write",
    )  # fmt: skip
    assert notes() == {"second"}


def test_swallowed_error_in_autocommit_does_not_fail_job(run_two):
    def handler():
        try:
            query("select 1/0")
        except DatabaseError:
            write("first")

    assert run_two(handler).state == JobState.COMPLETED


def test_deferred_constraint_violation_fails_job(run_two):
    def handler():
        with transaction.atomic():
            write("twice")
            write("twice")

    first = run_two(handler)
    assert (first.state, first.error_class) == (JobState.DEAD, "django.db.utils.IntegrityError")
    assert "note_once" in first.error_message


def test_on_commit_exception_fails_job_but_keeps_writes(run_two, notes):
    def handler():
        with transaction.atomic():
            write("first")
            transaction.on_commit(lambda: 1 / 0)

    assert run_two(handler).error_class == "builtins.ZeroDivisionError"
    assert notes() == {"first", "second"}


def test_on_commit_callback_of_open_transaction_never_runs(run_two):
    ran = []

    def handler():
        transaction.atomic().__enter__()
        transaction.on_commit(lambda: ran.append("hook"))

    run_two(handler)
    assert ran == []


def test_open_transaction_is_detected_in_async_handler(run_two, notes):
    from asgiref.sync import sync_to_async

    async def handler():
        await sync_to_async(enter_atomic)()

    assert run_two(handler).error_class == OPEN_TRANSACTION
    assert notes() == {"second"}


def test_no_backend_stays_idle_in_transaction(declare, start, notes, rows):
    jobs = [
        declare(f"tests.{handler.__name__}", max_attempts=1)(handler).enqueue()
        for handler in (raw_begin, enter_atomic, switch_autocommit_off, swallow_an_abort)
    ]
    start(concurrency=2)
    wait_until(lambda: all(handle.status() is JobState.DEAD for handle in jobs), "all are dead")
    idle = "select count(*) from pg_stat_activity where datname = current_database() and state like 'idle in tr%%'"
    wait_until(lambda: rows.one(idle) == 0, "no backend is idle in a transaction")


def test_slot_reuses_connection_regardless_of_conn_max_age(declare, run_until_empty):
    backend = declare("tests.backend")(lambda: query("select pg_backend_pid()")[0][0])
    handles = [backend.enqueue() for _ in range(5)]
    run_until_empty(concurrency=1)
    assert len({handle.result() for handle in handles}) == 1


def test_async_handlers_use_the_connection_of_their_slot(declare, run_until_empty):
    from asgiref.sync import sync_to_async

    def backend():
        return query("select pg_backend_pid()")[0][0]

    async def backend_async():
        return await sync_to_async(backend)()

    handles = [
        declare()(backend).enqueue(),
        declare(executor="thread")(backend_async).enqueue(),
        backend_of_a_plain_call(declare),
    ]
    run_until_empty(concurrency=1)
    assert len({handle.result() for handle in handles}) == 1


def backend_of_a_plain_call(declare):
    return declare("tests.plain")(lambda: query("select pg_backend_pid()")[0][0]).enqueue()


def test_connection_killed_between_jobs_is_reopened(declare, start, rows):
    backend = declare("tests.backend")(lambda: query("select pg_backend_pid()")[0][0])
    start(concurrency=1)
    first = backend.enqueue()
    wait_until(lambda: first.status() is JobState.COMPLETED, "the first job is done")
    assert rows.one("select pg_terminate_backend(%s::int, 5000)", first.result())

    second = backend.enqueue()

    wait_until(lambda: second.status().is_finished, "the second job is done")
    assert second.status() is JobState.COMPLETED
    assert ArchivedJob.objects.get(pk=second.id).attempt == 1
    assert second.result() != first.result()


def test_killed_connection_fails_attempt_and_retry_reconnects(declare, start, notes):
    attempts = []

    @declare()
    def suicide():
        attempts.append(1)
        if len(attempts) == 1:
            query("select pg_terminate_backend(pg_backend_pid())")
        write("alive")

    handle = suicide.enqueue()
    start(concurrency=1)
    wait_until(lambda: handle.status().is_finished, "it is done")
    assert (handle.status(), len(attempts), notes()) == (JobState.COMPLETED, 2, {"alive"})


def test_worker_exit_closes_slot_connections(declare, run_until_empty, rows):
    backend = declare("tests.backend")(lambda: query("select pg_backend_pid()")[0][0]).enqueue()
    run_until_empty()
    gone = "select count(*) from pg_stat_activity where pid = %s"
    wait_until(lambda: rows.one(gone, backend.result()) == 0, "the backend of the slot has ended")


def run_in_asyncio(function):
    """Call ``function`` through asyncio.run(), like a sync handler that contains async code."""
    return asyncio.run(sync_to_async(function)())


@pytest.fixture
def close_after(declare, broker_database, run_until_empty):
    """At teardown, close the connection of the thread that sync_to_async() uses under asyncio.run()."""
    yield
    declare(name="tests.closes")(lambda: run_in_asyncio(connections.close_all)).enqueue()
    run_until_empty(concurrency=1)


def test_open_transaction_under_asyncio_run_fails_only_its_job(declare, notes, close_after, run_until_empty):
    @declare(name="tests.opens", max_attempts=1)
    def opens():
        run_in_asyncio(raw_begin)

    @declare(name="tests.writes")
    def writes():
        run_in_asyncio(partial(write, "second"))

    first, second = opens.enqueue(), writes.enqueue()
    run_until_empty(concurrency=1)

    assert (first.status(), second.status()) == (JobState.DEAD, JobState.COMPLETED)
    assert notes() == {"second"}


def test_nested_asyncio_run_fails_instead_of_blocking_the_shared_thread(declare, close_after, run_until_empty):
    nested = declare(name="tests.nests", max_attempts=1)(
        lambda: run_in_asyncio(partial(run_in_asyncio, list))
    ).enqueue()
    run_until_empty(concurrency=1)

    assert nested.status() is JobState.DEAD


def test_killed_connection_under_asyncio_run_is_reopened(declare, close_after, run_until_empty):
    @declare(max_attempts=1)
    def asks():
        return run_in_asyncio(lambda: query("select pg_backend_pid()")[0][0])

    first = asks.enqueue()
    run_until_empty(concurrency=1)
    query(f"select pg_terminate_backend({first.result()}, 5000)")
    second = asks.enqueue()
    run_until_empty(concurrency=1)

    assert second.status() is JobState.COMPLETED
    assert second.result() != first.result()
