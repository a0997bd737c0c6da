"""Apply a job type's ``statement_timeout`` and ``lock_timeout`` to the Django connections of its handler's thread.

They are set when the handler starts or a connection is opened, and restored afterwards. If a pooler shares the
connection's session, they are sent with each query instead.
"""

from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from typing import Any
from weakref import WeakKeyDictionary

from django.db import DatabaseError, InterfaceError, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from psycopg.pq import TransactionStatus

from django_pgbroker.runtime.db.django_connections import transaction_status
from django_pgbroker.runtime.db.local_settings import add_source, reads_no_rows, send_local_settings
from django_pgbroker.runtime.db.shared_sessions import is_shared
from django_pgbroker.store.errors import find_sqlstate
from django_pgbroker.store.gateway import CallerGateway, autocommit

#: The SQLSTATE for each exceeded limit: query_canceled and lock_not_available.
_SQLSTATES = {"statement_timeout": "57014", "lock_timeout": "55P03"}

#: The previous settings of each limited psycopg connection, which may return to a pool before they are restored.
_previous_settings: WeakKeyDictionary[Any, dict[str, str]] = WeakKeyDictionary()


@contextmanager
def limit_sessions(limits: Mapping[str, float]) -> Iterator[None]:
    """Limit this thread's PostgreSQL connections inside the block. ``limits`` maps setting names to seconds."""
    connection_created.connect(_limit_connection, dispatch_uid="pgbroker_session_limits")
    sessions = _Sessions(limits)
    token = _limited.set(sessions)
    try:
        for wrapper in connections.all(initialized_only=True):
            if wrapper.connection is not None:
                _limit_connection(wrapper)
        yield
    finally:
        _limited.reset(token)
        sessions.restore()


@contextmanager
def without_statement_timeout(wrapper: BaseDatabaseWrapper) -> Iterator[None]:
    """Let a large value of the job take its time, which the job's own timeout still limits. Use it in a transaction.

    The timeout is meant for the handler's queries. If it cancelled the write of a result, the work would be repeated.
    """
    wrapper.ensure_connection()
    token = _limited.set(None)
    try:
        previous = _set(wrapper, {"statement_timeout": "0"}, is_local=True)
        yield
        if transaction_status(wrapper) == TransactionStatus.INTRANS:
            _set(wrapper, previous, is_local=True)
    finally:
        _limited.reset(token)


@contextmanager
def atomic_without_timeout(gateway: CallerGateway) -> Iterator[None]:
    """Like ``without_statement_timeout()``, in a transaction or savepoint of its own."""
    with gateway.in_one_savepoint(), without_statement_timeout(gateway.connection):
        yield


def without_job_timeout(gateway: CallerGateway) -> AbstractContextManager[None]:
    """Lift a job type's limits for a read that may be large. A job without any needs no extra statements."""
    return atomic_without_timeout(gateway) if _limited.get() else nullcontext()


def find_exceeded(limits: Mapping[str, float], error: BaseException) -> str | None:
    """Return the name of the limit that caused a database error, or ``None``."""
    sqlstate = find_sqlstate(error)
    return next((name for name in limits if _SQLSTATES[name] == sqlstate), None)


class _Sessions:
    """The connections that were limited for one handler."""

    def __init__(self, limits: Mapping[str, float]) -> None:
        self._values = {name: f"{max(1, round(seconds * 1000))}ms" for name, seconds in limits.items()}
        self._wrappers: set[BaseDatabaseWrapper] = set()
        #: The statements for each psycopg connection that shares its session.
        self.local: dict[Any, tuple[str, ...]] = {}

    def limit(self, wrapper: BaseDatabaseWrapper) -> None:
        """Set the limits. Call this outside a transaction, because a rollback would undo them."""
        if is_shared(wrapper):
            self.local[wrapper.connection] = tuple(f"set local {name} = '{ms}'; " for name, ms in self._values.items())
            send_local_settings(wrapper)
            return
        _previous_settings[wrapper.connection] = _set(wrapper, self._values)
        self._wrappers.add(wrapper)

    def restore(self) -> None:
        """Restore the previous settings, or close the connection. Skip connections in a transaction."""
        for wrapper in self._wrappers:
            if transaction_status(wrapper) != TransactionStatus.IDLE:
                continue
            wrapper.inc_thread_sharing()  # The handler may have opened it in another thread.
            try:
                _restore(wrapper)
            except (DatabaseError, InterfaceError):
                wrapper.close()
            finally:
                wrapper.dec_thread_sharing()


_limited: ContextVar[_Sessions | None] = ContextVar("pgbroker_limited_sessions", default=None)


def _list_local_limits(connection: Any, text: str) -> tuple[str, ...]:
    sessions = _limited.get()
    return sessions.local.get(connection, ()) if sessions and not reads_no_rows(text) else ()


add_source(_list_local_limits)


def _limit_connection(connection: BaseDatabaseWrapper, **_: Any) -> None:
    if connection.vendor != "postgresql":
        return
    _restore(connection)
    if sessions := _limited.get():
        sessions.limit(connection)


def _restore(wrapper: BaseDatabaseWrapper) -> None:
    if values := _previous_settings.pop(wrapper.connection, None):
        _set(wrapper, values)


def _set(wrapper: BaseDatabaseWrapper, values: Mapping[str, str], *, is_local: bool = False) -> dict[str, str]:
    """Change settings and return their previous values, in one round trip. Columns are evaluated in order."""
    columns = ", ".join(f"current_setting(%s), set_config(%s, %s, {str(is_local).lower()})" for _ in values)
    params = [part for name, value in values.items() for part in (name, name, value)]
    with autocommit(wrapper), wrapper.cursor() as cursor:
        cursor.execute(f"select {columns}", params)
        return dict(zip(values, cursor.fetchone()[::2], strict=True))
