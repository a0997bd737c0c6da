"""Keep a query without a tenant from seeing tenants that were left in its session.

A session that only this connection uses is cleared between transactions, so the project's queries stay as they are.
Behind a pooler, any transaction can get another session, so each query carries empty values.
"""

import re
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary, ref

import psycopg
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg.pq import PipelineStatus, TransactionStatus
from psycopg.rows import RowFactory, RowMaker

from django_pgbroker.conf import get_settings
from django_pgbroker.cursor_wrappers import COMMENTS
from django_pgbroker.runtime.db.local_settings import (
    begins_transaction,
    bypasses_sources,
    reads_no_rows,
    runs_alone,
    split_statements,
)
from django_pgbroker.runtime.db.poolers import is_direct, read_process_id
from django_pgbroker.runtime.django_internals import commit_callbacks, transaction_block
from django_pgbroker.store.gateway import run_directly

#: Not RESET, which would restore a value from ALTER ROLE.
_CLEAR = ("set pgbroker.tenant = ''; ", "set pgbroker.tenants = ''; ")
_HIDE = ("set local pgbroker.tenant = ''; ", "set local pgbroker.tenants = ''; ")

#: Once a transaction may have set its own tenant, only the server knows whether that transaction or savepoint is over.
_HIDE_AND_MARK = (*_HIDE, "set local pgbroker.hidden = 'on'; ")
_HIDE_UNLESS_MARKED = (
    (
        "select set_config('pgbroker.tenant', '', true), set_config('pgbroker.tenants', '', true), "
        "set_config('pgbroker.hidden', 'on', true) "
        "where current_setting('pgbroker.hidden', true) is distinct from 'on'; "
    ),
)

_FLAGS = re.IGNORECASE | re.DOTALL

#: ``_HIDE_UNLESS_MARKED`` would take the snapshot before the lock.
_LOCKS = re.compile(COMMENTS + r"lock\b[^;]*;?\s*", _FLAGS)
_MAY_NAME_TENANT = re.compile(r"set_config|set\s+local\s+\"?pgbroker", _FLAGS)
_SETS_LOCALLY = re.compile(r"set\s+local\s+\"?pgbroker\.tenant", _FLAGS)

#: These can commit, unless another statement shares their transaction.
_MAY_COMMIT = re.compile(COMMENTS + r"(?:call|do)\b", _FLAGS)

_ROLLS_BACK_SAVEPOINT = re.compile(COMMENTS + r"rollback\s+(?:\w+\s+)?to\b", _FLAGS)

#: After these, the current values may be the session's.
_EXPOSES_SESSION = re.compile(
    COMMENTS + r"(?:(?:reset|set(?:\s+session)?)\s+\"?pgbroker|reset\s+all|commit|end|abort|rollback)\b", _FLAGS
)

_READS = re.compile(COMMENTS + r"(?:(?:\(*select|show|savepoint|release|rollback|begin|commit)\b|$)", _FLAGS)

#: PgBouncer announces a random number as its process ID. One above Linux's maximum needs no test.
_MAX_PROCESS_ID = 2**22

#: What precedes the parentheses in the ORM's usual queries. Anything else may be a function that sets a tenant.
_BUILT_IN = re.compile(
    r"(?:^|[,=<>+*|-]|(?<![\w.$])(?:select|distinct|from|join|on|where|and|or|not|in|exists|any|all|as|by|having"
    r"|union|when|then|else|over|filter|count|sum|min|max|avg|coalesce|upper|lower|extract|date_trunc))$",
    _FLAGS,
)


class TenantSession:
    """What is known about the session of one psycopg connection."""

    def __init__(self) -> None:
        self._wrapper: ref[BaseDatabaseWrapper] | None = None
        self._alias = ""
        #: Whether no other client gets this session, or ``None`` before the test.
        self._is_own: bool | None = None
        #: The server process that answers reads. Behind Pgpool-II, it may be a standby's.
        self._reader_id = 0
        #: Whether nothing that may have set a tenant has run since the session was cleared.
        self._is_clear = False
        self.end_transaction()

    def end_transaction(self) -> None:
        #: Whether the transaction has acted for an active tenant, so that each query must replace the values.
        self.has_had_tenant = False
        #: If the transaction began in a clear session, its ``atomic()`` block and Django's list of commit callbacks.
        self._clear_block: object = None
        self._callbacks: object = None
        self._is_marked = self._has_only_set = self._has_named_tenant = False

    def attach(self, wrapper: BaseDatabaseWrapper) -> None:
        """Begin to serve a request, or a pool's next user. The previous one may have set a tenant unnoticed."""
        self._wrapper, self._is_clear = ref(wrapper), False
        self._alias = wrapper.alias
        if not wrapper.in_atomic_block:
            self._clear_block = None

    def list_statements(self, connection: psycopg.Connection[Any], text: str) -> tuple[str, ...]:
        """Return the statements that must precede a query without a tenant. This may clear the session instead."""
        if self._clear(connection):
            self._clear_block, self._callbacks = self._identify_transaction()
            if connection.autocommit and not begins_transaction(text):
                return ()
        if self._began_clear() or (self._is_clear and _only_reads(text)):
            return ()
        return self._list_hiding(connection, text)

    def note(self, text: str) -> None:
        """Call this for every query, after choosing its statements."""
        self._is_clear = self._is_clear and _only_reads(text)
        if not (self._is_marked or self._clear_block):
            return
        self._has_named_tenant = self._has_named_tenant or bool(_MAY_NAME_TENANT.search(text))
        for each in split_statements(text):
            if _ROLLS_BACK_SAVEPOINT.match(each):
                self._callbacks, self._has_only_set = None, False
            elif _EXPOSES_SESSION.match(each):
                self._clear_block, self._is_marked = None, False

    def watch_result(self, row_factory: RowFactory[Any], cursor: psycopg.Cursor[Any]) -> RowMaker[Any]:
        """psycopg calls a connection's row factory for each result, also on cursors whose queries we don't see."""
        if bypasses_sources(cursor):
            self._is_clear = False
            if cursor.pgresult and cursor.pgresult.command_status == b"SET" and not self._has_named_tenant:
                self._clear_block, self._is_marked = None, False
        return row_factory(cursor)

    def _list_hiding(self, connection: psycopg.Connection[Any], text: str) -> tuple[str, ...]:
        if runs_alone(connection) and _MAY_COMMIT.match(text):
            run_directly(connection, "reset pgbroker.tenant; reset pgbroker.tenants")
            return ()
        if (reads_no_rows(text) and not _SETS_LOCALLY.search(text)) or _LOCKS.fullmatch(text):
            return ()
        only_sets = all(map(reads_no_rows, text.rstrip("; \n").split(";")))
        if self._is_marked:
            # After the snapshot of a SELECT, SET TRANSACTION would fail.
            self._has_only_set &= only_sets
            return () if self._has_only_set else _HIDE_UNLESS_MARKED
        self._is_marked = begins_transaction(text) if runs_alone(connection) else not _only_reads(text)
        self._has_only_set = only_sets
        return _HIDE_AND_MARK if self._is_marked else _HIDE

    def _began_clear(self) -> bool:
        """psycopg can end a transaction and begin the next without a cursor, so only Django's own are trusted."""
        block, callbacks = self._identify_transaction()
        if self._callbacks is None:  # A rollback to a savepoint replaces the list too.
            self._callbacks = callbacks
        if block is not self._clear_block or callbacks is not self._callbacks:
            self._clear_block = None
        return self._clear_block is not None

    def _identify_transaction(self) -> tuple[object, object]:
        """The block isn't enough, because a decorator uses the same for each call."""
        wrapper = self._wrapper and self._wrapper()
        return (transaction_block(wrapper), commit_callbacks(wrapper)) if wrapper else (None, None)

    def _clear(self, connection: psycopg.Connection[Any]) -> bool:
        """Return whether the session is clear now. Inside a transaction, a rollback would undo that."""
        pgconn = connection.pgconn
        if pgconn.transaction_status != TransactionStatus.IDLE or pgconn.pipeline_status != PipelineStatus.OFF:
            return False
        if get_settings().is_pooled(self._alias) or not 0 < pgconn.backend_pid <= _MAX_PROCESS_ID:
            return False
        if self._is_own is None:
            self._reader_id = read_process_id(connection, before="")
            self._is_own = self._reader_id == pgconn.backend_pid or is_direct(connection)
        if self._is_own and not self._is_clear:
            # Pgpool-II sends a string of statements only to the primary, and a single SET to its standby too.
            if read_process_id(connection, "".join(_CLEAR)) != self._reader_id:
                for each in _CLEAR:
                    run_directly(connection, each)
            self._is_clear = True
        return self._is_own


_sessions: WeakKeyDictionary[psycopg.Connection[Any], TenantSession] = WeakKeyDictionary()


def find_session(connection: psycopg.Connection[Any]) -> TenantSession:
    if (session := _sessions.get(connection)) is None:
        session = _sessions[connection] = TenantSession()
        connection.row_factory = partial(session.watch_result, connection.row_factory)
    return session


def _only_reads(text: str) -> bool:
    """Return whether this is one statement that calls no unknown function, and fires no trigger."""
    if ";" in text.rstrip("; \n") or "--" in text or not _READS.match(text):
        return False
    return all(_BUILT_IN.search(part.rstrip()[-12:]) for part in text.split("(")[:-1])
