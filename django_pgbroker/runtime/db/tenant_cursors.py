"""Send the active tenants to PostgreSQL with each query on Django's connections.

``pgbroker.tenant`` is the name of the only active tenant. ``pgbroker.tenants`` is an array of all active names, or
``*``. ``tenant_sessions`` handles the queries without a tenant.
"""

import json
from functools import lru_cache
from typing import Any

import psycopg
from django.core.signals import request_started, setting_changed
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from psycopg import sql
from psycopg.pq import TransactionStatus

from django_pgbroker.conf import get_settings
from django_pgbroker.lazy import lazy_function
from django_pgbroker.runtime.db.local_settings import add_source, reads_no_rows, send_local_settings
from django_pgbroker.tenancy import NO_TENANT, Scope, active_scope

_find_session = lazy_function("django_pgbroker.runtime.db.tenant_sessions.find_session")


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
    request_started.connect(_on_request_started)
    for wrapper in connections.all(initialized_only=True):
        _replace_cursors(wrapper)


def _on_request_started(**_: Any) -> None:
    for wrapper in connections.all(initialized_only=True):
        _prepare_connection(wrapper)


def _prepare_connection(connection: BaseDatabaseWrapper, **_: Any) -> None:
    if get_settings().tenancy:
        _replace_cursors(connection)


def _replace_cursors(wrapper: BaseDatabaseWrapper) -> None:
    if wrapper.vendor == "postgresql" and wrapper.connection is not None:
        send_local_settings(wrapper)
        _find_session(wrapper.connection).attach(wrapper)


def _list_statements(connection: psycopg.Connection[Any], text: str) -> tuple[str, ...]:
    if not get_settings().tenancy:
        return ()
    session, scope = _find_session(connection), active_scope.get()
    if connection.pgconn.transaction_status == TransactionStatus.IDLE:
        session.end_transaction()
    if scope == NO_TENANT and not session.has_had_tenant:
        statements: tuple[str, ...] = session.list_statements(connection, text)
    elif reads_no_rows(text):
        statements = ()
    else:
        session.has_had_tenant, statements = True, _format_statements(scope)
    session.note(text)
    return statements


@lru_cache(maxsize=4096)
def _format_statements(scope: Scope) -> tuple[str, ...]:
    # JSON quotes printable text as PostgreSQL's array literals do.
    array = "{" + json.dumps(scope.names, ensure_ascii=False)[1:-1] + "}" if scope.names else ""
    values = {"tenant": scope.only or "", "tenants": "*" if scope.is_all else array}
    return tuple(f"set local pgbroker.{name} = {sql.quote(value)}; " for name, value in values.items())


add_source(_list_statements)
