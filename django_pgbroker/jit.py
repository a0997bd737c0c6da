"""Turn JIT compilation off for our statements on Django's connections. Internal connections have it off anyway.

PostgreSQL compiles any plan with a high estimated cost, which can take seconds. Our estimates are often far too high,
because of partitions, missing statistics and limits that the planner can't evaluate.

The setting applies to one statement. It is transaction-local, so it is safe behind a pooler, and a caller's transaction
gets its own value back.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

import psycopg
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg import sql
from psycopg.pq import PipelineStatus, TransactionStatus

from django_pgbroker.cursor_wrappers import COMMENTS, is_wrapped

#: Other statements have no plan, and may control a transaction or refuse to run in one.
_HAS_PLAN = re.compile(COMMENTS + r"[\s(]*(?:select|with|insert|update|delete)\b", re.IGNORECASE | re.DOTALL)

_OFF = "set local jit = off"
_SAVE_AND_OFF = "select set_config('pgbroker.jit', current_setting('jit'), true), set_config('jit', 'off', true)"
_RESTORE = "select set_config('jit', current_setting('pgbroker.jit'), true)"


@contextmanager
def without_jit(connection: BaseDatabaseWrapper) -> Iterator[None]:
    """Run each query that the block sends through Django's cursors without JIT compilation."""
    if connection.vendor != "postgresql" or _wrap_execute in connection.execute_wrappers:
        yield
        return
    connection.execute_wrappers.append(_wrap_execute)
    try:
        yield
    finally:
        # execute_wrapper() removes the last entry, which a receiver of connection_created may have added since.
        connection.execute_wrappers.remove(_wrap_execute)


def execute_without_jit(
    cursor: psycopg.Cursor[Any],
    query: str,
    execute: Callable[[str], object],
    *,
    may_combine: bool = True,
    must_be_last: bool = False,
) -> None:
    """Run ``query`` by calling ``execute``, and leave ``cursor`` at its result.

    The setting shares the query's round trip, except with server-side binding or without ``may_combine``. In a
    transaction, restoring it follows the query, so there ``must_be_last`` also costs round trips.
    """
    connection = cursor.connection
    is_alone = connection.autocommit and connection.pgconn.transaction_status == TransactionStatus.IDLE
    # In a caller's pipeline, an error would surface at our statements instead of the query.
    if not _HAS_PLAN.match(query) or connection.pgconn.pipeline_status != PipelineStatus.OFF:
        execute(query)
    elif may_combine and isinstance(cursor, psycopg.ClientCursor) and (is_alone or not must_be_last):
        # The statements of one string run in one transaction.
        execute(f"{_OFF}; {query}" if is_alone else surround(query))
        cursor.nextset()
    else:
        with _in_own_transaction(connection) if is_alone else _restoring(connection):
            execute(query)


def surround(query: str) -> str:
    """Return three statements that run ``query`` without JIT compilation. Its result is the second."""
    return f"{_SAVE_AND_OFF}; {query}\n; {_RESTORE}"


def _wrap_execute(execute: Callable[..., Any], query: str, params: Any, many: bool, context: dict[str, Any]) -> Any:
    connection, cursor = context["connection"], context["cursor"].cursor
    # Django explains a broken transaction better than PostgreSQL.
    if many or connection.needs_rollback or not isinstance(query, str):
        return execute(query, params, many, context)
    with connection.wrap_database_errors:
        # Keep the setting out of connection.queries, whose entries people count and explain.
        execute_without_jit(
            cursor,
            query,
            lambda text: execute(text, params, many, context),
            may_combine=not connection.queries_logged,
            must_be_last=is_wrapped(context["cursor"]),
        )
    return cursor


@contextmanager
def _in_own_transaction(connection: psycopg.Connection[Any]) -> Iterator[None]:
    """Unlike ``connection.transaction()``, keep the isolation level that the query would have had by itself."""
    try:
        _run(connection, f"begin; {_OFF}")
        yield
    except BaseException:
        with suppress(psycopg.Error):
            _run(connection, "rollback")
        raise
    _run(connection, "commit")


@contextmanager
def _restoring(connection: psycopg.Connection[Any]) -> Iterator[None]:
    [(before,)] = _run(connection, f"show jit; {_OFF}").fetchall()
    try:
        yield
    finally:
        # After a database error, the rollback restores it.
        if connection.pgconn.transaction_status == TransactionStatus.INTRANS:
            _run(connection, f"set local jit = {sql.quote(before)}")


def _run(connection: psycopg.Connection[Any], text: str) -> psycopg.Cursor[Any]:
    return psycopg.Cursor(connection).execute(text.encode(), prepare=False)
