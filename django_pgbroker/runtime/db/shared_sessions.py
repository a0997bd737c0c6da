"""Tell whether other clients can get the server session of one of Django's connections."""

from collections.abc import Sequence
from typing import Any
from weakref import WeakKeyDictionary

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg.pq import TransactionStatus

from django_pgbroker.conf import get_settings
from django_pgbroker.runtime.db.connections import find_pooler
from django_pgbroker.runtime.db.poolers import Pooler, is_direct
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.sessions import ConnectionLimit, find_connection_limits

_poolers: WeakKeyDictionary[Any, Pooler] = WeakKeyDictionary()


def read_pooler(wrapper: BaseDatabaseWrapper, raw: Any = None) -> Pooler:
    """Return the pooler of a PostgreSQL connection, or of ``raw`` from its pool. The first call runs a query."""
    if (declared := get_settings().declared_pooler(wrapper.alias)) is not None:
        return Pooler.TRANSACTION if declared else Pooler.NONE
    if raw is None:
        wrapper.ensure_connection()
        raw = wrapper.connection
    if raw not in _poolers:
        if raw.pgconn.transaction_status not in (TransactionStatus.IDLE, TransactionStatus.INTRANS):
            return Pooler.UNKNOWN
        with wrapper.wrap_database_errors:
            _poolers[raw] = find_pooler(wrapper.alias, raw)
    return _poolers[raw]


def is_shared(wrapper: BaseDatabaseWrapper) -> bool:
    return read_pooler(wrapper).shares_sessions


def is_proxied(wrapper: BaseDatabaseWrapper) -> bool:
    """Like ``is_shared()``, but open no other connection, and so count a pooler in session mode too."""
    if (declared := get_settings().declared_pooler(wrapper.alias)) is not None:
        return declared
    wrapper.ensure_connection()
    with wrapper.wrap_database_errors:
        return not is_direct(wrapper.connection)


def read_limits(alias: str) -> tuple[Pooler, Sequence[ConnectionLimit]]:
    """Return the pooler and the server's connection limits. They aren't queried behind a pooler, which owns them."""
    pooler = read_pooler(connections[alias])
    return pooler, () if pooler.shares_sessions else find_connection_limits(CallerGateway(alias))
