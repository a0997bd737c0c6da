"""Send the active tenants to PostgreSQL with each query on Django's connections.

``pgbroker.tenant`` is the name of the only active tenant. ``pgbroker.tenants`` is an array of all active names, or
``*``. Both are transaction-local, so there is nothing to reset when a connection is reused. They are repeated for each
statement, because a rollback to a savepoint restores older values.
"""

import json
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from functools import cache, lru_cache
from typing import Any
from weakref import WeakSet

import psycopg
from django.core.signals import setting_changed
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from psycopg import sql
from psycopg.pq import PipelineStatus, TransactionStatus

from django_pgbroker.conf import get_settings
from django_pgbroker.tenancy import NO_TENANT, Scope, active_scope

#: Statements that read no rows, and may control a transaction or refuse to run in one.
_READS_NO_ROWS = re.compile(
    r"(?:\s|--[^\n]*|/\*.*?\*/)*+"
    r"(?:begin|start|commit|end|rollback|abort|savepoint|release|set|reset|discard|vacuum|cluster|reindex"
    r"|(?:create|alter|drop)\s+(?:unique|index|database|tablespace|subscription|system)"
    r"|alter\s+table\b[^;]*\bconcurrently)\b[^;]*;?\s*",
    re.IGNORECASE | re.DOTALL,
)

#: Connections whose open transaction has the settings. A query without a tenant must clear them.
_in_use: WeakSet[psycopg.Connection[Any]] = WeakSet()


def install() -> None:
    """Apply to every PostgreSQL connection that Django opens while ``TENANCY`` is on."""
    connection_created.connect(_prepare_connection)
    setting_changed.connect(_on_setting_changed)
    if get_settings().tenancy:
        _prepare_open_connections()


def _on_setting_changed(*, setting: str, value: Any, **_: Any) -> None:
    if setting == "PGBROKER" and isinstance(value, dict) and value.get("TENANCY") is True:
        _prepare_open_connections()


def _prepare_open_connections() -> None:
    for wrapper in connections.all(initialized_only=True):
        _replace_cursors(wrapper)


def _prepare_connection(connection: BaseDatabaseWrapper, **_: Any) -> None:
    if get_settings().tenancy:
        _replace_cursors(connection)


def _replace_cursors(wrapper: BaseDatabaseWrapper) -> None:
    if wrapper.vendor != "postgresql" or wrapper.connection is None:
        return
    wrapper.connection.cursor_factory = with_tenants(wrapper.connection.cursor_factory)
    if _execute_named not in wrapper.execute_wrappers:
        # Insert it at the start, because execute_wrapper() removes the last entry when its block ends.
        wrapper.execute_wrappers.insert(0, _execute_named)


@cache
def with_tenants(factory: type) -> type:
    """Return a subclass of a cursor class that sends the active tenants."""
    return factory if issubclass(factory, _TenantCursor) else type(factory.__name__, (_TenantCursor, factory), {})


class _TenantCursor:
    """A mixin for psycopg's cursors. Django's execute wrappers would miss ``copy()`` and ``callproc()``."""

    def execute(self: Any, query: Any, params: Any = None, **options: Any) -> Any:
        execute = super().execute  # type: ignore[misc]
        statements = _list_statements(self.connection, query)
        if not statements:
            return execute(query, params, **options)
        if not (
            isinstance(self, psycopg.ClientCursor)
            and isinstance(query, str)
            and self.connection.pgconn.pipeline_status == PipelineStatus.OFF
        ):
            with _running_first(self.connection, statements):
                return execute(query, params, **options)
        # Statements in one string share a round trip and a transaction.
        prefix = "".join(statements)
        execute((prefix if params is None else prefix.replace("%", "%%")) + query, params, **options)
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
    """Send the tenants for server-side cursors, which ``QuerySet.iterator()`` creates without the cursor factory."""
    if not getattr(context["cursor"], "name", None):
        return execute(query, params, many, context)
    wrapper = context["connection"]
    with wrapper.wrap_database_errors, _running_first(wrapper.connection, _list_statements(wrapper.connection, query)):
        return execute(query, params, many, context)


def _list_statements(connection: psycopg.Connection[Any], query: Any) -> tuple[str, ...]:
    """Return the statements that must run before ``query``, in its transaction."""
    status = connection.pgconn.transaction_status
    if status == TransactionStatus.IDLE:
        _in_use.discard(connection)
    scope = active_scope.get()
    if (scope == NO_TENANT and connection not in _in_use) or not get_settings().tenancy:
        return ()
    text = query.as_string(connection) if isinstance(query, sql.Composable) else query
    if status == TransactionStatus.INERROR or (isinstance(text, str) and _READS_NO_ROWS.fullmatch(text)):
        return ()
    _in_use.add(connection)
    return _format_statements(scope)


@lru_cache(maxsize=4096)
def _format_statements(scope: Scope) -> tuple[str, ...]:
    # JSON quotes printable text as PostgreSQL's array literals do.
    array = "{" + json.dumps(scope.names, ensure_ascii=False)[1:-1] + "}" if scope.names else ""
    values = {"tenant": scope.only or "", "tenants": "*" if scope.is_all else array}
    return tuple(f"set local pgbroker.{name} = {sql.quote(value)}; " for name, value in values.items())


@contextmanager
def _running_first(connection: psycopg.Connection[Any], statements: tuple[str, ...]) -> Iterator[None]:
    is_idle = connection.autocommit and connection.pgconn.transaction_status == TransactionStatus.IDLE
    is_pipelined = connection.pgconn.pipeline_status != PipelineStatus.OFF
    with connection.transaction() if statements and is_idle else nullcontext():
        for each in statements if is_pipelined or not statements else ["".join(statements)]:
            psycopg.Cursor(connection).execute(each, prepare=False)
        yield
