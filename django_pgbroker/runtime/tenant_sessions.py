"""Keep a query without a tenant from seeing tenants that were left in its session.

A session that only this connection uses is cleared between transactions, so the project's queries stay as they are.
Behind a pooler, any transaction can get another session, so each query carries empty values.
"""

import re
from typing import Any

import psycopg
from psycopg.pq import PipelineStatus, TransactionStatus

from django_pgbroker.cursor_wrappers import COMMENTS
from django_pgbroker.runtime.local_settings import begins_transaction, reads_no_rows, runs_alone
from django_pgbroker.runtime.poolers import read_process_id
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
_SETS_LOCALLY = re.compile(r"set\s+local\s+\"?pgbroker\.tenant", _FLAGS)

#: These can commit, unless another statement shares their transaction.
_MAY_COMMIT = re.compile(COMMENTS + r"(?:call|do)\b", _FLAGS)

#: After these, the current values may be the session's.
_EXPOSES_SESSION = re.compile(
    COMMENTS + r"(?:(?:reset|set(?:\s+session)?)\s+\"?pgbroker\"?\.|reset\s+all|commit|end|abort|rollback(?!\s+to\b))",
    _FLAGS,
)

_READS = re.compile(COMMENTS + r"(?:\(*select\b|(?:savepoint|release|rollback|begin|commit)\b|$)", _FLAGS)

#: What precedes the parentheses in the ORM's usual queries. Anything else may be a function that sets a tenant.
_BUILT_IN = re.compile(
    r"(?:^|[,=<>+*|-]|(?<![\w.$])(?:select|distinct|from|join|on|where|and|or|not|in|exists|any|all|as|by|having"
    r"|union|when|then|else|over|filter|count|sum|min|max|avg|coalesce|upper|lower|extract|date_trunc))$",
    _FLAGS,
)


class TenantSession:
    """What is known about the session of one psycopg connection."""

    def __init__(self) -> None:
        #: Whether no other client gets this session, or ``None`` before the test.
        self.is_own: bool | None = None
        #: Whether nothing that may have set a tenant has run since the session was cleared.
        self.is_clear = False
        self.end_transaction()

    def end_transaction(self) -> None:
        #: Whether the transaction has acted for an active tenant, so that each query must replace the values.
        self.has_had_tenant = False
        #: If the transaction began in a clear session, the value of ``autocommit`` at that time.
        self._began_clear_with: bool | None = None
        self._is_marked = False

    def list_statements(self, connection: psycopg.Connection[Any], text: str) -> tuple[str, ...]:
        """Return the statements that must precede a query without a tenant. This may clear the session instead."""
        if self._clear(connection):
            if not connection.autocommit or begins_transaction(text):
                self._began_clear_with = connection.autocommit
            return ()
        if self._began_clear_with == connection.autocommit or (self.is_clear and _only_reads(text)):
            return ()
        if runs_alone(connection) and _MAY_COMMIT.match(text):
            run_directly(connection, "reset pgbroker.tenant; reset pgbroker.tenants")
            return ()
        if (reads_no_rows(text) and not _SETS_LOCALLY.search(text)) or _LOCKS.fullmatch(text):
            return ()
        if self._is_marked:
            return _HIDE_UNLESS_MARKED
        self._is_marked = begins_transaction(text) if runs_alone(connection) else not _only_reads(text)
        return _HIDE_AND_MARK if self._is_marked else _HIDE

    def note(self, text: str) -> None:
        """Call this for every query, after choosing its statements."""
        self.is_clear = self.is_clear and _only_reads(text)
        if (self._is_marked or self._began_clear_with is not None) and any(
            map(_EXPOSES_SESSION.match, text.split(";"))
        ):
            self._began_clear_with, self._is_marked = None, False

    def _clear(self, connection: psycopg.Connection[Any]) -> bool:
        """Return whether the session is clear now. Inside a transaction, a rollback would undo that."""
        pgconn = connection.pgconn
        if pgconn.transaction_status != TransactionStatus.IDLE or pgconn.pipeline_status != PipelineStatus.OFF:
            return False
        if self.is_own is None:
            self.is_own = read_process_id(connection, before="") == pgconn.backend_pid
        if self.is_own and not self.is_clear:
            # Pgpool-II sends a string of statements only to the primary, and a single SET to its standby too.
            if read_process_id(connection, "".join(_CLEAR)) != pgconn.backend_pid:
                for each in _CLEAR:
                    run_directly(connection, each)
            self.is_clear = True
        return self.is_own


def _only_reads(text: str) -> bool:
    """Return whether this is one statement that calls no unknown function, and fires no trigger."""
    if ";" in text.rstrip("; \n") or "--" in text or not _READS.match(text):
        return False
    return all(_BUILT_IN.search(part.rstrip()[-12:]) for part in text.split("(")[:-1])
