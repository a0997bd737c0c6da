"""Inspect and discard Django's connections, whatever their vendor."""

import select
from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial
from typing import Any

import psycopg
from django.conf import settings
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg.pq import TransactionStatus

from django_pgbroker.store.errors import is_read_only

#: Connections in a test's transaction, on which ``testing.savepoints`` simulates autocommit.
simulated: set[BaseDatabaseWrapper] = set()


def transaction_status(wrapper: BaseDatabaseWrapper) -> int | None:
    """Return psycopg's ``TransactionStatus``, or ``None`` for another driver or without a connection."""
    pgconn = getattr(wrapper.connection, "pgconn", None)
    if pgconn is None:
        return None
    return TransactionStatus.IDLE if wrapper in simulated and wrapper.autocommit else int(pgconn.transaction_status)


def has_open_transaction(wrapper: BaseDatabaseWrapper) -> bool:
    """Check both Django's flags, which miss a raw BEGIN, and the driver's status, which misses disabled autocommit."""
    if wrapper.in_atomic_block or (wrapper.settings_dict["AUTOCOMMIT"] and not wrapper.autocommit):
        return True
    if wrapper.vendor == "sqlite":
        return wrapper not in simulated and bool(wrapper.connection.in_transaction)
    return transaction_status(wrapper) not in (None, TransactionStatus.IDLE, TransactionStatus.UNKNOWN)


def is_readable(connection: psycopg.Connection[Any], wait_seconds: float = 0) -> bool:
    """Return whether the socket is readable, which for an idle connection means that the server has closed it."""
    if not hasattr(select, "poll"):  # Windows, which can send Celery tasks.
        return bool(select.select([connection.fileno()], [], [], wait_seconds)[0])
    poll = select.poll()
    poll.register(connection.fileno(), select.POLLIN)
    return bool(poll.poll(wait_seconds * 1000))


def roll_back_read_transaction(wrapper: BaseDatabaseWrapper) -> None:
    """With ``AUTOCOMMIT = False``, any query starts a transaction. Roll it back, unless it is known to have written."""
    if wrapper.settings_dict["AUTOCOMMIT"] or wrapper.in_atomic_block:
        return
    with suppress(Exception):
        if (status := transaction_status(wrapper)) is None:
            should_roll_back = not has_open_transaction(wrapper)
        else:
            query = "select pg_current_xact_id_if_assigned()"
            is_open = status == TransactionStatus.INTRANS
            should_roll_back = is_open and wrapper.connection.execute(query).fetchone() == (None,)
        if should_roll_back:
            wrapper.rollback()


def extend_cursors(wrapper: BaseDatabaseWrapper, mixin: type) -> None:
    """Add a mixin to the cursor class of an open psycopg connection, unless it already has it."""
    factory: Any = getattr(wrapper.connection, "cursor_factory", None)
    if mixin not in getattr(factory, "__mro__", [mixin]):  # Other drivers have no such class.
        wrapper.connection.cursor_factory = _subclass(mixin, factory)


@cache
def _subclass(mixin: type, base: type) -> type:
    return type(base.__name__, (mixin, base), {})


def leave_tenant_schema(wrapper: Any) -> Callable[[], None] | None:
    """Undo ``set_schema()`` or ``set_tenant()`` of django-tenants, and return a function that redoes it.

    The package keeps the schema on Django's connection object, where it survives ``RESET ALL`` and reconnecting.
    """
    if not hasattr(wrapper, "set_schema_to_public"):
        return None
    if wrapper.schema_name == getattr(settings, "PUBLIC_SCHEMA_NAME", "public"):
        return None
    restore = partial(wrapper.set_tenant, wrapper.tenant, wrapper.include_public_schema)
    wrapper.set_schema_to_public()
    return restore


def discard_connection(wrapper: BaseDatabaseWrapper) -> None:
    """Close a PostgreSQL connection for good, with the others in its pool, which lead to the same server."""
    if wrapper.connection is None:
        return
    with suppress(Exception):
        # Closed first, so that a pool replaces it.
        wrapper.connection.close()
        wrapper.close()
        drain_pool(getattr(wrapper, "pool", None))


def drain_pool(pool: object) -> None:
    """Replace all connections of a pool. Before psycopg_pool 3.3, only the broken ones can be replaced."""
    if replace := getattr(pool, "drain", None) or getattr(pool, "check", None):
        replace()


def leave_standby(error: BaseException | None) -> None:
    """Discard this thread's PostgreSQL connections if ``error`` shows that a failover left one on a standby."""
    if error is not None and is_read_only(error):
        for wrapper in connections.all(initialized_only=True):
            if wrapper.vendor == "postgresql":
                discard_connection(wrapper)
