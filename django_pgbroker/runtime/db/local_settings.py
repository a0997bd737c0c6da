"""Send transaction-local settings with each query on Django's connections.

They need no reset when a connection is reused, and reach no other client of a pooler. They are repeated for each
statement, because a rollback to a savepoint restores older values.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import Context, copy_context
from functools import cache, lru_cache, partialmethod
from itertools import pairwise
from typing import Any

import psycopg
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg import sql
from psycopg.pq import PipelineStatus, TransactionStatus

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

#: A statement that undoes local settings, if another follows it in the string, and its command tags.
_UNDOING = re.compile(r"(?:^|(?<=;))\s*(?:commit|end|rollback|abort|reset)\b[^;]*;(?=[\s;]*[^\s;])", re.IGNORECASE)
_UNDOING_TAGS = ("COMMIT", "ROLLBACK", "RESET")

#: Ends the statements of a source if the query needs to begin a transaction itself.
COMMIT = "commit; "

_sources: list[Source] = []


def add_source(source: Source) -> None:
    _sources.append(source)


def reads_no_rows(text: str) -> bool:
    return bool(_READS_NO_ROWS.fullmatch(text))


def has_one_statement(text: str) -> bool:
    return ";" not in _blank_quotes(text).rstrip("; \t\r\n")


def _blank_quotes(text: str) -> str:
    """Replace literals, quoted names and comments with as many spaces."""
    return _QUOTED.sub(lambda found: " " * len(found[0]), text)


@lru_cache(maxsize=16)  # An enqueue repeats one string of several statements.
def _split_after_undoing(text: str) -> list[str]:
    ends = [found.end() for found in _UNDOING.finditer(_blank_quotes(text))]
    return [text[start:end] for start, end in pairwise([0, *ends, len(text)])]


def runs_alone(connection: psycopg.Connection[Any]) -> bool:
    """Return whether the next query is a transaction of its own."""
    return connection.autocommit and connection.pgconn.transaction_status == TransactionStatus.IDLE


def send_local_settings(wrapper: BaseDatabaseWrapper) -> None:
    """From now on, send the settings of all sources with the queries of an open PostgreSQL connection."""
    wrapper.connection.cursor_factory = with_local_settings(wrapper.connection.cursor_factory)
    wrapper.connection.server_cursor_factory = with_local_settings(wrapper.connection.server_cursor_factory)
    if _execute_named not in wrapper.execute_wrappers:
        # Insert it at the start, because execute_wrapper() removes the last entry when its block ends.
        wrapper.execute_wrappers.insert(0, _execute_named)


@cache
def with_local_settings(factory: type) -> type:
    """Return a subclass of a cursor class that sends the settings."""
    mixin = _NamedCursor if issubclass(factory, psycopg.ServerCursor) else _Cursor
    return factory if issubclass(factory, mixin) else type(factory.__name__, (mixin, factory), {})


class _Cursor:
    """A mixin for psycopg's cursors. Django's execute wrappers would miss ``copy()`` and ``callproc()``."""

    #: How many of our results follow that of each statement in ``_UNDOING``.
    _repeated = 0

    def execute(self: Any, query: Any, params: Any = None, **options: Any) -> Any:
        execute, connection = super().execute, self.connection  # type: ignore[misc]
        text = _read_text(connection, query)
        statements, self._repeated = _ask_sources(connection, text), 0
        prefix = "".join(statements)
        escaped = prefix if params is None else prefix.replace("%", "%%")
        if statements and ";" in text and len(parts := _split_after_undoing(text)) > 1:
            query = text = escaped.join(parts)
            self._repeated = len(statements)
        if not statements or _has_failed(connection):
            return execute(query, params, **options)
        # A BEGIN only gets settings if its string has more statements, so it can have these too.
        can_combine = text and (isinstance(self, psycopg.ClientCursor) or _BEGINS.match(text))
        try:
            if not can_combine or _is_pipelined(connection) or COMMIT in statements:
                with _running_first(connection, statements):
                    return execute(query, params, **options)
            # Statements in one string share a round trip and a transaction.
            execute(escaped + text, params, **options)
        except psycopg.errors.ActiveSqlTransaction:
            # A command that refuses to run in a transaction, such as one of an extension. It has done nothing yet.
            if not (runs_alone(connection) and has_one_statement(text)):
                raise
            return execute(query, params, **options)
        # Django reads connection.queries from here, and projects' tests expect their own SQL.
        sent = last_query(self)
        sent.query = sent.query.removeprefix(prefix.encode())
        for _ in statements:
            self.nextset()
        return self

    def nextset(self: Any) -> Any:
        for _ in range(self._repeated if self._repeated and self.statusmessage in _UNDOING_TAGS else 0):
            super().nextset()  # type: ignore[misc]
        return super().nextset()  # type: ignore[misc]

    def executemany(self: Any, query: Any, *args: Any, **options: Any) -> Any:
        with _with_settings(self.connection, query):
            return super().executemany(query, *args, **options)  # type: ignore[misc]

    def stream(self: Any, query: Any, *args: Any, **options: Any) -> Iterator[Any]:
        with _with_settings(self.connection, query):
            yield from super().stream(query, *args, **options)  # type: ignore[misc]

    @contextmanager
    def copy(self: Any, statement: Any, *args: Any, **options: Any) -> Iterator[Any]:
        with (
            _with_settings(self.connection, statement),
            super().copy(statement, *args, **options) as copy,  # type: ignore[misc]
        ):
            yield copy


class _NamedCursor:
    """A mixin for server-side cursors. A fetch continues the query, so it counts as one in the query's own context."""

    _query_context: Context | None = None
    _page: Iterator[Any] = iter(())

    def execute(self: Any, query: Any, *args: Any, **options: Any) -> Any:
        self._query_context, self._page = copy_context(), iter(())
        if not runs_alone(self.connection):
            self._withhold = False  # A commit would run the rest of the query with the settings of the last one.
        with _with_settings(self.connection, query):
            return super().execute(query, *args, **options)  # type: ignore[misc]

    def _continue(self: Any, method: str, *args: Any, **options: Any) -> Any:
        connection, context = self.connection, self._query_context
        is_running = context is not None and connection.pgconn.transaction_status == TransactionStatus.INTRANS
        with context.run(_with_settings, connection, "fetch") if is_running else nullcontext():
            return getattr(super(), method)(*args, **options)

    fetchone = partialmethod(_continue, "fetchone")
    fetchmany = partialmethod(_continue, "fetchmany")
    fetchall = partialmethod(_continue, "fetchall")

    def scroll(self, value: int, mode: str = "relative") -> None:
        if mode == "absolute":
            self._page = iter(())
        self._continue("scroll", value, mode)

    def __iter__(self) -> Iterator[Any]:
        return self

    def __next__(self: Any) -> Any:
        """psycopg's own wouldn't call the methods above."""
        for row in self._page:
            return row
        self._page = iter(self.fetchmany(self.itersize))
        return next(self._page)


def _execute_named(execute: Callable[..., Any], query: Any, params: Any, many: bool, context: dict[str, Any]) -> Any:
    """Send the settings for server-side cursors, which ``QuerySet.iterator()`` creates without the cursor factory."""
    if getattr(context["cursor"], "name", None):
        cursor = context["cursor"].scroll.__self__  # This passes through any number of wrappers.
        cursor.__class__ = with_local_settings(cursor.__class__)
    return execute(query, params, many, context)


def _with_settings(connection: psycopg.Connection[Any], query: Any) -> AbstractContextManager[None]:
    statements = () if _has_failed(connection) else _ask_sources(connection, _read_text(connection, query))
    return _running_first(connection, statements)


def _ask_sources(connection: psycopg.Connection[Any], text: str) -> tuple[str, ...]:
    statements: tuple[str, ...] = ()
    for source in _sources:
        statements += source(connection, text)
    return statements


def _has_failed(connection: psycopg.Connection[Any]) -> bool:
    """Return whether the transaction refuses everything but its rollback."""
    return connection.pgconn.transaction_status == TransactionStatus.INERROR


def _is_pipelined(connection: psycopg.Connection[Any]) -> bool:
    return connection.pgconn.pipeline_status != PipelineStatus.OFF


def last_query(cursor: psycopg.Cursor[Any]) -> Any:
    """Return psycopg's record of a cursor's last query, or ``None``. Its ``query`` has the bytes that were sent."""
    return cursor._query


def _read_text(connection: psycopg.Connection[Any], query: Any) -> str:
    """A template string has no text until psycopg has processed it."""
    if isinstance(query, str):
        return query
    if isinstance(query, sql.Composable):
        return query.as_string(connection)
    return query.decode(connection.info.encoding) if isinstance(query, bytes) else ""


@contextmanager
def _running_first(connection: psycopg.Connection[Any], statements: tuple[str, ...]) -> Iterator[None]:
    # Either keeps a pooler from changing the session in between.
    together = connection.pipeline if COMMIT in statements else connection.transaction
    with together() if statements and runs_alone(connection) else nullcontext():
        # Pgpool-II would send a string of several only to the primary, although its standby may get the query.
        for each in statements:
            psycopg.Cursor(connection).execute(each, prepare=False)
        yield
