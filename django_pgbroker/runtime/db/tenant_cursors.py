"""Make each query on Django's connections state its tenants, even if it has none.

``pgbroker.tenant`` is the name of the only active tenant. ``pgbroker.tenants`` is an array of all active names, or
``*``. Stating them once for each transaction isn't enough: a client can't always tell where one ends, as in a pipeline.
"""

import json
import re
from functools import lru_cache
from secrets import token_hex
from typing import Any
from weakref import WeakKeyDictionary

import psycopg
from django.core.signals import setting_changed
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from psycopg import sql
from psycopg.pq import TransactionStatus

from django_pgbroker.conf import get_settings
from django_pgbroker.cursor_wrappers import COMMENTS
from django_pgbroker.runtime.db.local_settings import (
    COMMIT,
    add_source,
    has_one_statement,
    reads_no_rows,
    runs_alone,
    send_local_settings,
)
from django_pgbroker.tenancy import NO_TENANT, Scope, active_scope

_FLAGS = re.IGNORECASE | re.DOTALL

#: These can commit, which ends any local setting. Not RESET, which would restore a value from ALTER ROLE.
_PROCEDURE = re.compile(COMMENTS + r"(?:call|do)\b", _FLAGS)
_CLEAR_SESSION = ("begin; ", "set pgbroker.tenant = ''; ", "set pgbroker.tenants = ''; ", COMMIT)

#: A lock must come before the transaction's snapshot, and PostgreSQL must be able to refuse it outside of one.
_LOCK = re.compile(COMMENTS + r"lock\b[^;]*;?\s*", _FLAGS)

#: A commit runs the rest of such a cursor's query, with the tenants of the transaction's last one.
_HELD_CURSOR = re.compile(COMMENTS + r"declare\s[^;']*?\bcursor\s+with\s+hold\b", _FLAGS)

_STATES_TENANT = re.compile(
    r"set(?:\s+local\s+\"?pgbroker\.(tenants?)\b|_config\s*\(\s*(?:'pgbroker\.tenant|%))", _FLAGS
)

#: When a transaction states a tenant in its own SQL, the setting gets a random mark that ends with the transaction.
#: The server clears each setting without that mark, so an outdated entry here can't expose another's tenants.
_marks: WeakKeyDictionary[psycopg.Connection[Any], str] = WeakKeyDictionary()
_MARK = "set local pgbroker.{}_mark = '{}'; "
_CLEAR_UNMARKED = (
    "select set_config(name, '', true) from unnest(array['pgbroker.tenant', 'pgbroker.tenants']) as name "
    "where current_setting(name || '_mark', true) is distinct from '{}'; "
)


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
    if _HELD_CURSOR.match(text) and not runs_alone(connection):
        raise psycopg.NotSupportedError(
            "With TENANCY, a cursor can't outlive its transaction, because it could return another tenant's rows. "
            "Declare it before the transaction, or remove WITH HOLD."
        )
    scope = active_scope.get()
    if _marks and (scope != NO_TENANT or connection.pgconn.transaction_status == TransactionStatus.IDLE):
        _marks.pop(connection, None)
    if scope == NO_TENANT and _PROCEDURE.match(text) and runs_alone(connection) and has_one_statement(text):
        return _CLEAR_SESSION
    mark = _marks.get(connection)
    statements = (_CLEAR_UNMARKED.format(mark),) if mark else _format_statements(scope)
    if scope == NO_TENANT and (stated := _STATES_TENANT.search(text)):
        mark = _marks[connection] = mark or token_hex(8)
        if stated[1] and reads_no_rows(text):
            return (_MARK.format(stated[1], mark),)
        return (*statements, _MARK.format("tenant", mark), _MARK.format("tenants", mark))
    return () if reads_no_rows(text) or _LOCK.fullmatch(text) else statements


@lru_cache(maxsize=4096)
def _format_statements(scope: Scope) -> tuple[str, ...]:
    # JSON quotes printable text as PostgreSQL's array literals do.
    array = "{" + json.dumps(scope.names, ensure_ascii=False)[1:-1] + "}" if scope.names else ""
    values = {"tenant": scope.only or "", "tenants": "*" if scope.is_all else array}
    return tuple(f"set local pgbroker.{name} = {sql.quote(value)}; " for name, value in values.items())


add_source(_list_statements)
