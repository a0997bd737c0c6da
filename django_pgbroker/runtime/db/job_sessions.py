"""Give the next job in a worker's thread the database sessions of new connections, without the cost of logging in.

A reset takes one round trip, and only a connection that has been used needs one.
"""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from operator import attrgetter
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

import psycopg
from django.db import connections
from django.db.backends.signals import connection_created
from psycopg import sql
from psycopg.pq import ExecStatus, TransactionStatus

from django_pgbroker.runtime.db.django_connections import (
    extend_cursors,
    is_readable,
    roll_back_read_transaction,
    transaction_status,
)
from django_pgbroker.runtime.db.poolers import Pooler
from django_pgbroker.runtime.db.setting_changes import SettingChanges, Settings
from django_pgbroker.runtime.db.shared_sessions import read_pooler
from django_pgbroker.store.gateway import autocommit

type Raw = psycopg.Connection[Any]

# Together, these are DISCARD ALL, except that they keep the query plans of functions.
_RESET_SETTINGS = "reset session authorization; reset role; reset all"
_DROP_OBJECTS = "unlisten *; select pg_advisory_unlock_all(); discard temp; discard sequences"

#: The job's outcome waits for the reset, so a connection that is slower than this is closed instead.
_REPLY_SECONDS = 1.0

#: psycopg would miss the statements that it has prepared.
_DEALLOCATE_FROM_SQL = (
    "do $$ declare found text; begin for found in select name from pg_prepared_statements where from_sql loop "
    "execute format('deallocate %I', found); end loop; end $$"
)

#: A connection that was alive this recently needs no other check.
_JUST_NOW_SECONDS = 0.001


class _Session:
    """What jobs may have left in the session of one psycopg connection."""

    def __init__(self, wrapper: Any) -> None:
        raw = wrapper.connection
        self.has_settings = self.has_objects = True
        self.has_served_job = False
        self.alive_at = 0.0
        #: Only once a thread that jobs share has used the connection.
        self.changes: SettingChanges | None = None
        self._cursors: WeakSet[psycopg.ServerCursor[Any]] = WeakSet()
        self._row_factory, raw.row_factory = raw.row_factory, self._note_result
        self._attributes = _read_attributes(raw)
        self._reset_settings = _RESET_SETTINGS
        if zone := wrapper.timezone_name:
            self._reset_settings += f"; set time zone {sql.quote(zone)}"
        if role := wrapper.settings_dict["OPTIONS"].get("assume_role"):
            self._reset_settings += f"; set role {sql.quote(role)}"
        # A backend can set up a session while it logs in. With a pool, Django calls it for each use.
        logins = (wrapper.connect, wrapper.get_new_connection)
        self.needs_login = not (wrapper.pool or all(map(is_built_in, logins)))
        self.pooler: Pooler | None = None
        self._built_in_receivers: list[Any] | None = None

    def _note_result(self, cursor: psycopg.Cursor[Any]) -> Any:
        """psycopg calls the row factory for each result, also on cursors that don't come from its cursor factory."""
        self.has_settings = self.has_objects = True
        if isinstance(cursor, psycopg.ServerCursor):
            self._cursors.add(cursor)
        if self.changes:
            self.changes.note(cursor)
        return self._row_factory(cursor)

    def has_changed_driver(self, wrapper: Any) -> bool:
        """Return whether a job has reconfigured psycopg's connection, which no SQL can undo."""
        raw = wrapper.connection
        is_noted = _NotingCursor in getattr(raw.cursor_factory, "__mro__", [_NotingCursor])
        return not is_noted or raw.autocommit != wrapper.autocommit or _read_attributes(raw) != self._attributes

    def reset(self, raw: Raw, *, keeps_objects: bool = False) -> None:
        statements = [self._reset_settings]
        if not keeps_objects:
            deallocate = "deallocate all" if raw.prepare_threshold is None else _DEALLOCATE_FROM_SQL
            statements += [_DROP_OBJECTS, deallocate]
            # An unfinished iterator closes its own cursor, and an error there could abort another job's transaction.
            if not self._cursors or all(each.closed for each in self._cursors):
                statements.append("close all")
        _run(raw, "; ".join(statements).encode())
        self.alive_at = time.monotonic()
        if self.changes:
            self.changes.current = {}

    def set_up(self, wrapper: Any) -> None:
        """Repeat what follows a login, unless all of it is built in. The reset has restored that part."""
        if self._built_in_receivers == connection_created.receivers:
            return
        receivers, execute_wrappers = connection_created.receivers.copy(), wrapper.execute_wrappers.copy()
        with autocommit(wrapper):
            wrapper.init_connection_state()
            called = [receiver for receiver, _ in connection_created.send(sender=type(wrapper), connection=wrapper)]
        wrapper.execute_wrappers[:] = execute_wrappers  # A receiver would add its own again for each job.
        if all(map(is_built_in, [type(wrapper), wrapper.init_connection_state, *called])):
            self._built_in_receivers = receivers


_read_attributes = attrgetter("row_factory", "isolation_level", "read_only", "deferrable", "prepare_threshold")


def is_built_in(code: object) -> bool:
    return str(getattr(code, "__module__", "")).startswith(("django.", "django_pgbroker."))


def _run(raw: Raw, statements: bytes) -> None:
    """psycopg would release the GIL for each result, which costs busy threads more than the round trip."""
    pgconn = raw.pgconn
    pgconn.send_query(statements)
    while True:
        if not is_readable(raw, _REPLY_SECONDS):
            raise psycopg.OperationalError("The server didn't reset the session in time.")
        pgconn.consume_input()
        if not pgconn.is_busy():
            break
    *_, last = iter(pgconn.get_result, None)
    if last.status == ExecStatus.FATAL_ERROR:
        raise psycopg.errors.error_from_result(last)


class _NotingCursor:
    """Notices the uses that have no result, or another row factory."""

    def __init__(self, connection: Raw, *args: Any, **options: Any) -> None:
        if session := _sessions.get(connection):
            session.has_settings = session.has_objects = True
        super().__init__(connection, *args, **options)  # type: ignore[call-arg]

    def _send_query_prepared(self: Any, name: bytes, query: Any, **options: Any) -> None:
        """The cursor keeps no record of a prepared query."""
        if (session := _sessions.get(self.connection)) and session.changes:
            session.changes.note_query(query)
        super()._send_query_prepared(name, query, **options)  # type: ignore[misc]


class _Thread(threading.local):
    #: In tests and in inline mode, the sessions are the caller's.
    owns_sessions = False
    is_shared = False


_thread = _Thread()
_sessions: WeakKeyDictionary[Raw, _Session] = WeakKeyDictionary()


def own_sessions(*, is_shared: bool = False) -> None:
    """Declare that this thread's connections only serve jobs. Other threads never reset theirs."""
    if not _thread.owns_sessions:
        _thread.owns_sessions, _thread.is_shared = True, is_shared
        for wrapper in connections.all(initialized_only=True):
            _watch(wrapper)


def _watch(connection: Any, **_: Any) -> None:
    raw = connection.connection
    if not (_thread.owns_sessions and isinstance(raw, psycopg.Connection)):
        return
    if (session := _sessions.get(raw)) is None:
        session = _sessions[raw] = _Session(connection)
        extend_cursors(connection, _NotingCursor)
    if _thread.is_shared and session.changes is None:
        with connection.wrap_database_errors:
            session.changes = SettingChanges(raw)


def end_session(wrapper: Any, *, keeps_objects: bool = False) -> None:
    """Reset an open connection outside a transaction, or close it. Never raises.

    ``keeps_objects`` only resets the settings, because a running job may still need its locks and temporary tables.
    """
    if not _thread.owns_sessions:
        return
    raw = wrapper.connection
    if (session := _find_session(wrapper)) is None:
        if not keeps_objects:
            _close_if_obsolete(wrapper)
    elif session.has_settings or (session.has_objects and not keeps_objects):
        try:
            _end_used(wrapper, session, keeps_objects)
        except Exception:
            raw.close()  # First, so that a pool replaces it.
            with suppress(Exception):
                wrapper.close()


def _end_used(wrapper: Any, session: _Session, keeps_objects: bool) -> None:
    raw, session.has_served_job = wrapper.connection, True
    if not keeps_objects and session.has_changed_driver(wrapper):
        raw.close()
        wrapper.close()
        return
    if (pooler := session.pooler) is None:
        _run(raw, b"")  # The test for a pooler has no timeout, so first see that the server replies.
        pooler = session.pooler = read_pooler(wrapper)
    is_pooled = bool(wrapper.settings_dict["OPTIONS"].get("pool"))
    if pooler is Pooler.TRANSACTION:
        return  # The job had no session of its own, and a reset could reach another client's.
    if pooler is not Pooler.NONE or session.needs_login:  # A reset would also undo what these have set up.
        if is_pooled:
            raw.close()
        elif session.changes:
            session.changes.undo(raw)
        if not keeps_objects:
            _close_if_obsolete(wrapper)
        return
    session.reset(raw, keeps_objects=keeps_objects)
    _forget_schema(wrapper)
    if not is_pooled:  # Otherwise Django does this for the next use.
        session.set_up(wrapper)
    if session.changes:  # What the receivers set is part of a new session.
        session.changes.may_have_changed = False
    session.has_settings, session.has_objects = False, keeps_objects


def _forget_schema(wrapper: Any) -> None:
    if hasattr(wrapper, "set_schema_to_public"):  # django-tenants remembers the search path that it has set.
        wrapper.set_schema_to_public()


def _close_if_obsolete(wrapper: Any) -> None:
    """End the session as Django does after a request."""
    if wrapper.close_at is not None and time.monotonic() >= wrapper.close_at:
        with suppress(Exception):
            wrapper.close()


def _find_session(wrapper: Any) -> _Session | None:
    return _sessions.get(wrapper.connection) if isinstance(wrapper.connection, psycopg.Connection) else None


def has_hung_up(wrapper: Any) -> bool:
    """Return whether the server has closed an idle psycopg connection. Asking the system releases the GIL."""
    session, now = _find_session(wrapper), time.monotonic()
    if session and now - session.alive_at < _JUST_NOW_SECONDS:
        return False
    if wrapper.connection.closed or is_readable(wrapper.connection):
        return True
    if session:
        session.alive_at = now
    return False


def reconnect_at_first_query(wrapper: Any) -> None:
    """A connection that was opened ahead of a job can end while the job does other work, as by an idle timeout.

    Django's own health check would cost each job a round trip, and skips pooled connections.
    """
    wrapper.ensure_connection = partial(_ensure_connection, wrapper)


def _ensure_connection(wrapper: Any) -> None:
    session = _find_session(wrapper)
    is_fresh = session and not (session.has_settings or session.has_objects or wrapper.in_atomic_block)
    if is_fresh and wrapper.autocommit == wrapper.settings_dict["AUTOCOMMIT"] and has_hung_up(wrapper):
        wrapper.close()
    type(wrapper).ensure_connection(wrapper)


def is_unused(raw: object) -> bool:
    """Return whether a driver's connection is known to have run no statement of a job."""
    session = _sessions.get(raw) if isinstance(raw, psycopg.Connection) and not raw.closed else None
    return session is not None and not (session.has_served_job or session.has_settings)


def save_settings(wrapper: Any) -> Settings | None:
    """Return how the session differs from a new one, or ``None`` if the call in a shared thread has changed nothing."""
    session = _find_session(wrapper)
    if not (session and session.changes and session.changes.may_have_changed):
        return None
    roll_back_read_transaction(wrapper)
    if transaction_status(wrapper) != TransactionStatus.IDLE or read_pooler(wrapper) is Pooler.TRANSACTION:
        return None
    with wrapper.wrap_database_errors:
        return session.changes.read(wrapper.connection)


def restore_settings(wrapper: Any, settings: Settings) -> None:
    wrapper.ensure_connection()
    if (session := _find_session(wrapper)) and session.changes:
        session.has_settings = True
        with wrapper.wrap_database_errors:
            session.changes.apply(wrapper.connection, settings)
        _forget_schema(wrapper)


def reset_pooled(alias: str, raw: Raw) -> None:
    """Reset a connection that Django's pool hands to a job, in case a handler has returned it there itself."""
    session = _sessions.get(raw)
    if (
        _thread.owns_sessions
        and session
        and session.has_settings
        and read_pooler(connections[alias], raw) is Pooler.NONE
    ):
        session.reset(raw)


@contextmanager
def ignoring_use(wrapper: Any) -> Iterator[None]:
    """Don't count the worker's own statements, or its login, as a job's use of the connection."""
    before = _find_session(wrapper)
    flags = (before.has_settings, before.has_objects) if before else (False, False)
    yield
    if session := _find_session(wrapper):
        session.has_settings, session.has_objects = flags


connection_created.connect(_watch)
