"""A single enqueue reuses its cursor, and must still behave like any other query on the connection."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import patch

import pytest
from django.core.exceptions import SynchronousOnlyOperation
from django.db import DatabaseError, connections, transaction

from django_pgbroker import BrokerDatabaseError
from django_pgbroker.models import JobPayload
from django_pgbroker.store.gateway import ReusedCursor
from operations.jobs import add


@pytest.fixture
def connection(observer):
    """The default connection, with a cursor that is ready for reuse."""
    add.enqueue(0)
    yield connections["default"]
    connections["default"].close()


def use_cursor(connection):
    with ReusedCursor(connection) as cursor:
        cursor.execute("select 1")
    return cursor


def test_single_enqueues_share_a_cursor(connection):
    cursors = []

    def record(execute, sql, params, many, context):
        cursors.append(context["cursor"])
        return execute(sql, params, many, context)

    with connection.execute_wrapper(record):
        add.enqueue(1)
        with transaction.atomic():
            add.enqueue(2)

    first, second = cursors
    assert first is second


@pytest.mark.parametrize("method", ["cursor", "_cursor"])
def test_a_replaced_cursor_method_is_called_for_every_enqueue(connection, method):
    with patch.object(connection, method, wraps=getattr(connection, method)) as replaced:
        add.enqueue(1)
        add.enqueue(2)

    assert replaced.call_count == 2


def test_queries_are_counted_when_logging_starts_later(connection, django_assert_num_queries):
    with django_assert_num_queries(2):
        add.enqueue(1)
        add.enqueue(2)
    logged = len(connection.queries)
    add.enqueue(3)

    assert len(connection.queries) == logged


def test_enqueue_reconnects_after_the_connection_was_closed(connection, observer):
    connection.close()

    assert add.enqueue(1).id == observer.job_ids()[1]


def test_a_health_check_replaces_a_dead_connection(connection, observer, monkeypatch):
    monkeypatch.setattr(connection, "health_check_enabled", True)
    connection.health_check_done = False  # As at the start of a request.
    observer.value(f"select pg_terminate_backend({connection.connection.info.backend_pid}, 30000)")

    assert add.enqueue(1).id == observer.job_ids()[1]


def test_async_code_is_refused(connection, observer):
    async def use():
        use_cursor(connection)

    with pytest.raises(SynchronousOnlyOperation):
        asyncio.run(use())


def test_another_thread_is_refused(connection):
    with ThreadPoolExecutor() as pool, pytest.raises(DatabaseError, match="thread"):
        pool.submit(use_cursor, connection).result()


def test_an_execute_wrapper_that_enqueues_does_not_change_the_returned_id(connection):
    pending = [2]

    def enqueue_another(execute, *args):
        result = execute(*args)
        if pending:
            add.enqueue(pending.pop())
        return result

    with connection.execute_wrapper(enqueue_another):
        handle = add.enqueue(1)

    assert not pending
    assert JobPayload.objects.get(job_id=handle.id).arguments == {"left": 1}


def test_enqueue_works_after_an_error_and_in_and_out_of_transactions(connection, observer):
    with transaction.atomic():
        connection.cursor().execute("set transaction read only")
        with pytest.raises(BrokerDatabaseError):
            add.enqueue(1)
    with transaction.atomic():
        ids = [add.enqueue(2).id, add.enqueue(3).id]
    ids.append(add.enqueue(4).id)

    assert observer.job_ids()[1:] == ids
