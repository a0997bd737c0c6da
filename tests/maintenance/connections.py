"""Fixtures that open separate internal connections, to simulate separate processes."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from django_pgbroker.runtime.db.connections import open_connection, open_gateway
from django_pgbroker.store.gateway import Gateway
from tests.maintenance.rows import Rows
from tests.maintenance.waiting import wait_until


@pytest.fixture
def gateway(broker_database: None) -> Iterator[Gateway]:
    """The connection of the process under test."""
    opened = open_gateway("default", "test")
    yield opened
    opened.connection.close()


@pytest.fixture
def other_gateway(broker_database: None) -> Iterator[Gateway]:
    """A second connection, which plays the part of a concurrent process."""
    # It holds locks for as long as a test takes, which can exceed the 15 seconds that a worker allows.
    opened = open_gateway("default", "test rival", idle_in_transaction_session_timeout="0")
    yield opened
    opened.connection.close()


@pytest.fixture
def rows(broker_database: None) -> Iterator[Rows]:
    """A helper that reads and writes rows on a third connection."""
    # Inserting a million rows can exceed the 30 seconds that a worker allows.
    opened = open_gateway("default", "test rows", enable_seqscan="on", enable_sort="on", statement_timeout="10min")
    yield Rows(opened)
    opened.connection.close()


@contextmanager
def stopped_in_mid_statement(
    rows: Rows, run: Callable[[], object], prepare: Callable[[], object] = lambda: None
) -> Iterator[list[object]]:
    """Run a statement in a thread and pause it in ``pgbroker.clock()``, after its snapshot and before its locks.

    The statement resumes when the block exits, and its result is appended to the yielded list. If the planner calls
    the function, pass ``prepare`` to cache the plan. Otherwise the statement pauses before its snapshot.
    """
    answers: list[object] = []
    thread = threading.Thread(target=lambda: answers.append(run()))
    rows.run(
        "create or replace function pgbroker.clock() returns timestamptz language plpgsql stable parallel safe"
        " as $$ begin perform pg_advisory_xact_lock_shared(42); return statement_timestamp(); end $$"
    )
    prepare()
    rows.run("select pg_advisory_lock(42)")
    try:
        thread.start()
        waiting = "select 1 from pg_locks where locktype = 'advisory' and objid = 42 and not granted"
        wait_until(lambda: rows.one(waiting), "the statement is paused")
        yield answers
    finally:
        rows.run("select pg_advisory_unlock(42)")
        thread.join(60)
        rows.run(
            "create or replace function pgbroker.clock() returns timestamptz language sql stable parallel safe"
            " as $$ select statement_timestamp() $$"
        )


@pytest.fixture
def notified_queues(broker_database: None) -> Iterator[object]:
    """Yield a function that waits for wake-up notifications and returns their queue names."""
    connection = open_connection("default", "test listener")
    connection.execute("listen pgbroker_wake")

    def receive(count: int = 1) -> set[str]:
        return {notice.payload for notice in connection.notifies(timeout=60, stop_after=count)}

    yield receive
    connection.close()
