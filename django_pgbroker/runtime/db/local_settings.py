"""Send transaction-local settings with each query on Django's connections.

They need no reset when a connection is reused, and reach no other client of a pooler. They are repeated for each
statement, because a rollback to a savepoint restores older values.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from functools import cache
from typing import Any

import psycopg
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg import sql
from psycopg.pq import PipelineStatus, TransactionStatus
from psycopg.rows import tuple_row

from django_pgbroker.cursor_wrappers import COMMENTS

#: Returns the ``SET LOCAL`` statements for a query, each ending with a semicolon.
type Source = Callable[[psycopg.Connection[Any], str], tuple[str, ...]]

#: Statements that read no rows, and may control a transaction or refuse to run in one.
_READS_NO_ROWS = re.compile(
    COMMENTS + r"(?:begin|start|commit|end|rollback|abort|savepoint|release|set|reset|discard|vacuum|cluster|reindex"
    r"|(?:create|alter|drop)\s+(?:unique|index|database|tablespace|subscription|system)"
    r"|alter\s+table\b[^;]*\bconcurrently)\b[^;]*;?" + COMMENTS,
    re.IGNORECASE | re.DOTALL,
)

_BEGINS = re.compile(COMMENTS + r"(?:begin|start)\b", re.IGNORECASE | re.DOTALL)
_QUOTED = re.compile(r"""\b[eE]'(?:[^'\\]|\\.|'')*+'|'[^']*'|"[^"]*"|(\$\w*\$).*?\1|--[^\n]*|/\*.*?\*/""", re.DOTALL)

_sources: list[Source] = []


def add_source(source: Source) -> None:
    _sources.append(source)


def reads_no_rows(text: str) -> bool:
    return bool(_READS_NO_ROWS.fullmatch(text))


def begins_transaction(text: str) -> bool:
    return bool(_BEGINS.match(text))


def split_statements(text: str) -> list[str]:
    """Split at the semicolons outside quotes and comments. Those inside are dropped."""
    if ";" not in text:
        return [text]
    parts = _QUOTED.sub(lambda found: found[0].replace(";", ""), text).split(";")
    return [each for each in parts if not re.fullmatch(COMMENTS, each, re.DOTALL)]


def runs_alone(connection: psycopg.Connection[Any]) -> bool:
    """Return whether the next query is a transaction of its own."""
    return connection.autocommit and connection.pgconn.transaction_status == TransactionStatus.IDLE


def send_local_settings(wrapper: BaseDatabaseWrapper) -> None:
    """From now on, send the settings of all sources with the queries of an open PostgreSQL connection."""
    wrapper.connection.cursor_factory = with_local_settings(wrapper.connection.cursor_factory)
    if _execute_named not in wrapper.execute_wrappers:
        # Insert it at the start, because execute_wrapper() removes the last entry when its block ends.
        wrapper.execute_wrappers.insert(0, _execute_named)


def bypasses_sources(cursor: psycopg.Cursor[Any]) -> bool:
    return not isinstance(cursor, _Cursor)


@cache
def with_local_settings(factory: type) -> type:
    """Return a subclass of a cursor class that sends the settings."""
    return factory if issubclass(factory, _Cursor) else type(factory.__name__, (_Cursor, factory), {})


class _Cursor:
    """A mixin for psycopg's cursors. Django's execute wrappers would miss ``copy()`` and ``callproc()``."""

    def execute(self: Any, query: Any, params: Any = None, **options: Any) -> Any:
        execute, connection = super().execute, self.connection  # type: ignore[misc]
        statements = _list_statements(connection, query)
        if not statements:
            return execute(query, params, **options)
        is_pipelined = connection.pgconn.pipeline_status != PipelineStatus.OFF
        # A BEGIN only gets settings if its string has more statements, so it can have these too.
        can_combine = isinstance(query, str) and (isinstance(self, psycopg.ClientCursor) or begins_transaction(query))
        try:
            if is_pipelined or not can_combine:
                with _running_first(connection, statements):
                    return execute(query, params, **options)
            # Statements in one string share a round trip and a transaction.
            prefix = "".join(statements)
            execute((prefix if params is None else prefix.replace("%", "%%")) + query, params, **options)
        except psycopg.errors.ActiveSqlTransaction:
            # A command that refuses to run in a transaction, such as one of an extension. It has done nothing yet.
            if not runs_alone(connection) or len(split_statements(_read_text(connection, query))) > 1:
                raise
            return execute(query, params, **options)
        for _ in statements:
            self.nextset()
        return self

    def executemany(self: Any, query: Any, *args: Any, **options: Any) -> Any:
        with _running_first(self.connection, _list_statements(self.connection, query)):
            return super().executemany(query, *args, **options)  # type: ignore[misc]

    def stream(self: Any, query: Any, *args: Any, **options: Any) -> Iterator[Any]:
        with _running_first(self.connection, _list_statements(self.connection, query)):
            yield from super().stream(query, *args, **options)  # type: ignore[misc]

    @contextmanager
    def copy(self: Any, statement: Any, *args: Any, **options: Any) -> Iterator[Any]:
        with (
            _running_first(self.connection, _list_statements(self.connection, statement)),
            super().copy(statement, *args, **options) as copy,  # type: ignore[misc]
        ):
            yield copy


def _execute_named(execute: Callable[..., Any], query: Any, params: Any, many: bool, context: dict[str, Any]) -> Any:
    """Send the settings for server-side cursors, which ``QuerySet.iterator()`` creates without the cursor factory."""
    wrapper = context["connection"]
    if not getattr(context["cursor"], "name", None):
        raw = context["cursor"].connection
        if len(wrapper.execute_wrappers) > 1 and raw.pgconn.transaction_status == TransactionStatus.IDLE:
            # Another wrapper may begin the transaction on a cursor of its own, so show the sources that none is open.
            with wrapper.wrap_database_errors:
                _list_statements(raw, "")
        return execute(query, params, many, context)
    with wrapper.wrap_database_errors, _running_first(wrapper.connection, _list_statements(wrapper.connection, query)):
        return execute(query, params, many, context)


def _list_statements(connection: psycopg.Connection[Any], query: Any) -> tuple[str, ...]:
    """Return the statements that must run before ``query``, in its transaction."""
    statements: tuple[str, ...] = ()
    text = _read_text(connection, query)
    for source in _sources:
        statements += source(connection, text)
    # A failed transaction would refuse them, but the sources must see its rollback.
    return () if connection.pgconn.transaction_status == TransactionStatus.INERROR else statements


def _read_text(connection: psycopg.Connection[Any], query: Any) -> str:
    if isinstance(query, sql.Composable):
        return query.as_string(connection)
    return query.decode(errors="replace") if isinstance(query, bytes) else str(query)


@contextmanager
def _running_first(connection: psycopg.Connection[Any], statements: tuple[str, ...]) -> Iterator[None]:
    is_pipelined = connection.pgconn.pipeline_status != PipelineStatus.OFF
    with connection.transaction() if statements and runs_alone(connection) else nullcontext():
        for each in statements if is_pipelined or not statements else ["".join(statements)]:
            psycopg.Cursor(connection, row_factory=tuple_row).execute(each, prepare=False)
        yield
