"""Send the active tenants to PostgreSQL with each query on Django's connections.

``pgbroker.tenant`` is the name of the only active tenant. ``pgbroker.tenants`` is an array of all active names, or
``*``. A query without a tenant sends them empty, because an earlier user of the session may have left values there.
"""

import json
import re
from functools import lru_cache
from typing import Any
from weakref import WeakSet

import psycopg
from django.core.signals import setting_changed
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from psycopg import sql
from psycopg.pq import TransactionStatus

from django_pgbroker.conf import get_settings
from django_pgbroker.cursor_wrappers import COMMENTS
from django_pgbroker.runtime.local_settings import add_source, reads_no_rows, runs_alone, send_local_settings
from django_pgbroker.tenancy import NO_TENANT, Scope, active_scope

#: These can commit, unless another statement shares their transaction.
_MAY_COMMIT = re.compile(COMMENTS + r"(?:call|do)\b", re.IGNORECASE | re.DOTALL)

_SETS_TENANT = re.compile(
    r"set(?:\s+local\s+\"?pgbroker\.tenant|_config\s*\(\s*(?:'pgbroker\.tenant|%))", re.IGNORECASE
)

#: Connections whose open transaction has acted for a tenant.
_in_use: WeakSet[psycopg.Connection[Any]] = WeakSet()

#: Connections whose open transaction has set a tenant with its own SQL.
_set_manually: WeakSet[psycopg.Connection[Any]] = WeakSet()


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
    if wrapper.vendor == "postgresql" and wrapper.connection is not None:
        send_local_settings(wrapper)


def _list_statements(connection: psycopg.Connection[Any], text: str) -> tuple[str, ...]:
    if not get_settings().tenancy:
        return ()
    if connection.pgconn.transaction_status == TransactionStatus.IDLE:
        _in_use.discard(connection)
        _set_manually.discard(connection)
    scope = active_scope.get()
    if scope == NO_TENANT and connection not in _in_use:
        return _format_statements(scope) if _must_clear(connection, text) else ()
    if reads_no_rows(text):
        return ()
    _in_use.add(connection)
    return _format_statements(scope)


def _must_clear(connection: psycopg.Connection[Any], text: str) -> bool:
    """Return whether to hide the session's values from a query without a tenant."""
    if runs_alone(connection):
        if _MAY_COMMIT.match(text):
            psycopg.Cursor(connection).execute("reset pgbroker.tenant", prepare=False)
            psycopg.Cursor(connection).execute("reset pgbroker.tenants", prepare=False)
            return False
        return not reads_no_rows(text)
    if connection in _set_manually:
        return False
    if _SETS_TENANT.search(text):
        _set_manually.add(connection)
    return True  # Also before a SAVEPOINT, or a rollback to it would restore the session's values.


@lru_cache(maxsize=4096)
def _format_statements(scope: Scope) -> tuple[str, ...]:
    # JSON quotes printable text as PostgreSQL's array literals do.
    array = "{" + json.dumps(scope.names, ensure_ascii=False)[1:-1] + "}" if scope.names else ""
    values = {"tenant": scope.only or "", "tenants": "*" if scope.is_all else array}
    return tuple(f"set local pgbroker.{name} = {sql.quote(value)}; " for name, value in values.items())


add_source(_list_statements)
