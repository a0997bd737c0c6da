"""The transaction of an atomic job, which runs the handler and completes the job together."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import psycopg
from django.db import transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg.pq import TransactionStatus

from django_pgbroker.domain.directives import TransactionEnded
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.encoding import storable_results
from django_pgbroker.store.gateway import CallerGateway, Gateway, read_results
from django_pgbroker.store.sessions import FROZEN_SECONDS

_SETTING = "pgbroker.atomic_job"
_IDLE_TIMEOUT = "idle_in_transaction_session_timeout"

#: The SQLSTATEs that ``complete_job`` raises if the claim has ended or a cancellation was requested.
STALE = "PB001"
CANCELLED = "PB002"


class JobTransaction:
    """The transaction of one attempt, inside ``atomic()``. Its own statements bypass Django's query log.

    It detects a handler that ends the transaction, using a mark: a setting with two values. ``SET LOCAL`` gives it one
    for this transaction. ``SET`` gives it another, which appears only if the transaction commits. Neither takes a
    snapshot, so a handler can still run ``SET TRANSACTION``.

    The server ends the transaction after ``idle_seconds`` without a query, so that a frozen process does not keep its
    locks.
    """

    may_commit = True

    def __init__(self, wrapper: BaseDatabaseWrapper, lease_token: int, idle_seconds: float | None = None) -> None:
        self._idle_seconds = idle_seconds
        self._wrapper = wrapper
        self._raw: Any = None
        #: The setting's value while the transaction is open.
        self.marker = f"open {lease_token:d}"
        self._committed = f"committed {lease_token:d}"

    def begin(self) -> bool:
        """Mark the transaction. Return whether it keeps one snapshot, unlike ``READ COMMITTED``."""
        self._raw = self._wrapper.connection
        marks = f"set {_SETTING} = '{self._committed}'; set local {_SETTING} = '{self.marker}'"
        limit = f"; set local {_IDLE_TIMEOUT} = {int(self._idle_seconds * 1000)}" if self._idle_seconds else ""
        with self._wrapper.wrap_database_errors:
            level, own_limit = _begin_with(
                self._raw, f"show transaction_isolation; show {_IDLE_TIMEOUT}; {marks}{limit}"
            )
        if limit and own_limit != "0":
            self._run(f"set local {_IDLE_TIMEOUT} = '{own_limit}'")  # The project's own limit takes precedence.
        return level in ("repeatable read", "serializable")

    @contextmanager
    def restart_after(self) -> Iterator[None]:
        """Run and commit the block under ``READ COMMITTED``, then begin again. Use it before the handler starts."""
        # The timeout frees the block's locks if the process freezes.
        self._run(
            f"rollback; begin isolation level read committed; set local {_IDLE_TIMEOUT} = {int(FROZEN_SECONDS * 1000)}"
        )
        try:
            yield
            self._run("commit")
        finally:
            if not self._raw.closed:
                self._raw.rollback()
                self.begin()

    def take_snapshot(self) -> None:
        if self._status == TransactionStatus.INTRANS:
            self._run("select 1")

    def avoid_table_scans(self) -> None:
        """Under ``SERIALIZABLE``, scanning the job table would conflict with every other job that completes."""
        self._run("set local enable_seqscan = off; set local enable_bitmapscan = off")

    @contextmanager
    def guard(self) -> Iterator[None]:
        """Raise ``TransactionEnded`` if the block ends the transaction, whatever else it raises.

        If the block returns with a transaction open, ``complete_job`` checks that it is the same one.
        """
        try:
            with self._wrapper.execute_wrapper(self._execute):
                yield
        except TransactionEnded:
            raise
        except BaseException as error:
            if self._has_ended() or self._was_replaced():
                raise TransactionEnded from error
            raise
        if self._has_ended() or (self._status == TransactionStatus.INERROR and self._was_replaced()):
            raise TransactionEnded

    def _execute(self, execute: Callable[..., Any], sql: Any, params: Any, many: bool, context: dict[str, Any]) -> Any:
        """Stop the handler before it writes outside the job's transaction."""
        if self._has_ended():
            raise TransactionEnded
        result = execute(sql, params, many, context)
        if self._status == TransactionStatus.INTRANS and context["cursor"].statusmessage == "RESET":
            self.begin()  # RESET ALL removes the mark.
        return result

    @property
    def _status(self) -> int:
        return int(self._raw.pgconn.transaction_status)

    def _has_ended(self) -> bool:
        """Return whether the handler ended the transaction, without a query. A lost connection doesn't count."""
        current = self._wrapper.connection
        if current is not self._raw:
            return current is not None or not self._raw.broken
        return self._status == TransactionStatus.IDLE or (self._raw.closed and not self._raw.broken)

    def _was_replaced(self) -> bool:
        """Ask the server whether another transaction followed this one. A failed transaction is rolled back."""
        with suppress(psycopg.Error):
            show = f"show {_SETTING}"
            if self._status == TransactionStatus.INTRANS:
                return bool(self._raw.execute(show, prepare=False).fetchone()[0] != self.marker)
            if self._status == TransactionStatus.INERROR:
                self._raw.rollback()
                transaction.set_rollback(True, self._wrapper.alias)
                return bool(self._raw.execute(show, prepare=False).fetchone()[0] == self._committed)
        return False

    def _run(self, statements: str) -> None:
        with self._wrapper.wrap_database_errors:
            self._raw.execute(statements, prepare=False)


class JobSavepoint(JobTransaction):
    """An attempt inside a test's transaction, which must never be rolled back or restarted."""

    may_commit = False

    @contextmanager
    def restart_after(self) -> Iterator[None]:
        yield

    def _was_replaced(self) -> bool:
        return False


def _begin_with(raw: psycopg.Connection[Any], statements: str) -> list[str]:
    """Run statements in a transaction, and return the values that they show. psycopg would send BEGIN separately."""
    if raw.pgconn.transaction_status == TransactionStatus.IDLE:
        level = f" isolation level {raw.isolation_level.name.replace('_', ' ')}" if raw.isolation_level else ""
        access = {None: "", True: " read only", False: " read write"}[raw.read_only]
        statements = f"begin{level}{access}; {statements}"
    raw.pgconn.send_query(statements.encode())
    return [(result.get_value(0, 0) or b"").decode() for result in read_results(raw) if result.ntuples]


def complete_job(gateway: CallerGateway, result: AttemptResult, marker: str, *, may_commit: bool = False) -> None:
    """Complete a job in the current transaction, guarded by its fencing token.

    With ``may_commit``, this can also commit the transaction, which saves a round trip.

    Raises:
        psycopg.Error: The transaction has failed. The SQLSTATE may be ``STALE`` or ``CANCELLED``.
        django.db.Error: The commit failed, or the connection was lost.
        TransactionEnded: This isn't the transaction that has ``marker``. Nothing was recorded.
    """
    gateway.connection.validate_no_broken_transaction()
    [result] = storable_results(gateway.connection.connection, [result])
    params = {
        "id": result.job_id,
        "token": result.lease_token,
        "run_microseconds": result.run_microseconds,
        "result": result.result,
        "reason": result.reason,
        "marker": marker,
        "idle_milliseconds": int(FROZEN_SECONDS * 1000),
    }
    try:
        gateway.send_closing("complete_job", params, may_commit=may_commit)
    except psycopg.errors.DivisionByZero:
        raise TransactionEnded from None


def send_count_completed_jobs(gateway: Gateway, results: Sequence[AttemptResult]) -> None:
    """Add the jobs that ``complete_job()`` recorded to the statistics."""
    params = {
        "ids": array_of_integers(result.job_id for result in results),
        "tokens": array_of_integers(result.lease_token for result in results),
    }
    gateway.send("count_completed_jobs", params)
