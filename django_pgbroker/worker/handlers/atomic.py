"""Run an atomic job: the handler's writes, the jobs it enqueues and its acknowledgement commit together."""

from collections.abc import Callable
from contextlib import nullcontext, suppress
from contextvars import ContextVar
from typing import Any

import psycopg
from django.db import Error, transaction

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.failures.tracebacks import quote_error
from django_pgbroker.domain.payload import SMALL_LIMIT_BYTES
from django_pgbroker.domain.progress import Progress
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.stops import JobStopped, Stop, StopKind
from django_pgbroker.runtime.db.django_connections import simulated
from django_pgbroker.runtime.db.session_limits import without_statement_timeout
from django_pgbroker.runtime.django_internals import commits_on_exit
from django_pgbroker.runtime.running_job import enter_job
from django_pgbroker.store.atomic_jobs import CANCELLED, STALE, JobSavepoint, JobTransaction, complete_job
from django_pgbroker.store.errors import find_sqlstate
from django_pgbroker.store.gateway import CallerGateway, autocommit
from django_pgbroker.store.leases import extend_lease
from django_pgbroker.worker.handlers.debugger import is_debugging_allowed
from django_pgbroker.worker.handlers.link import Directory, JobLink

_STOPS = {
    STALE: Stop(StopKind.LOST, "lease lost before commit; transaction rolled back"),
    CANCELLED: Stop(StopKind.CANCELLED, "cancelled before commit; transaction rolled back"),
}
_SERIALIZATION_FAILURE = "40001"
_NO_PRIVILEGE = "42501"
_CONFLICT = Stop(StopKind.LOST, "the job was changed during its transaction; transaction rolled back")

#: The job types whose handlers turned out to raise their isolation level themselves, by alias and ID.
_uses_snapshot: set[tuple[str, int]] = set()

_current: ContextVar["_AtomicRun | None"] = ContextVar("pgbroker_atomic_run", default=None)


def run_atomic(
    claim: ClaimedJob, directory: Directory, call: Callable[[], Any], make_result: Callable[[Any], AttemptResult]
) -> AttemptResult:
    """Run ``call`` in a transaction, and record the outcome that ``make_result`` returns before the commit.

    Exceptions from the handler or the commit propagate. If the connection was lost during a commit that succeeded, the
    fencing token rejects the failure that the caller then reports. Raises ``TransactionEnded`` if the handler
    ended the transaction.
    """
    enter_job(claim)
    gateway = CallerGateway(directory.database)
    with autocommit(gateway.connection):
        run = _AtomicRun(claim, gateway, directory)
        _current.set(run)
        try:
            result = run.perform(call, make_result)
        finally:
            _current.set(None)
    return result._replace(is_recorded=True)


class AtomicLink:
    """The ``JobLink`` of the current atomic job, which prepares its transaction for progress reports."""

    def __init__(self, link: JobLink) -> None:
        self._link = link
        self._run = _current.get()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._link, name)

    def report_progress(self, job_id: int, lease_token: int, progress: Progress) -> None:
        if self._run:
            self._run.prepare_for_progress()
        self._link.report_progress(job_id, lease_token, progress)


class _AtomicRun:
    """One attempt. Under ``REPEATABLE READ`` and ``SERIALIZABLE``, it needs an extended lease."""

    def __init__(self, claim: ClaimedJob, gateway: CallerGateway, directory: Directory) -> None:
        self._directory = directory
        self._claim = claim
        self._gateway = gateway
        timeout = None if is_debugging_allowed() else claim.timeout_seconds
        idle_seconds = timeout and timeout + get_settings().stop_grace_seconds
        kind = JobSavepoint if gateway.connection in simulated else JobTransaction
        self._transaction = kind(gateway.connection, claim.lease_token, idle_seconds)
        self._type = (gateway.alias, claim.job_type_id)
        self._is_extended = False
        self._has_progress = False

    def perform(self, call: Callable[[], Any], make_result: Callable[[Any], AttemptResult]) -> AttemptResult:
        alias, claim = self._gateway.alias, self._claim
        committed: list[bool] = []
        try:
            with transaction.atomic(using=alias, durable=True):
                # Registered first, so that it runs before a hook of the handler can raise.
                transaction.on_commit(lambda: committed.append(True), using=alias)
                if self._transaction.begin() or self._type in _uses_snapshot:
                    self._extend_lease()
                with self._transaction.guard():
                    value = call()
                result = make_result(value)
                self._complete(result)
        except BaseException as error:
            if not committed:
                if stop := _STOPS.get(find_sqlstate(error) or ""):
                    raise JobStopped(stop) from error
                raise
            message = f"The job completed, but an error was raised after its commit: {quote_error(error)}"
            about = self._directory.identify(claim)
            telemetry.error("job.raised_after_commit", message, exc_info=error, about=about, token=claim.lease_token)
        if self._has_progress:
            with suppress(Error):
                self._gateway.execute("archive_progress", {"id": claim.id})
        return result

    def _extend_lease(self) -> None:
        try:
            with self._transaction.restart_after():
                extend_lease(self._gateway, self._claim, get_settings().lease_seconds)
        except Error as error:
            # A role that may only call complete_job() can still run jobs that are shorter than a heartbeat.
            if find_sqlstate(error) != _NO_PRIVILEGE:
                raise
        else:
            self._is_extended = True

    def prepare_for_progress(self) -> None:
        """Keep the progress row out of the snapshot. Completing could not delete it after a second report."""
        if self._is_extended and not self._has_progress:
            self._has_progress = True
            self._transaction.take_snapshot()

    def _complete(self, result: AttemptResult) -> None:
        try:
            if self._is_extended:
                self._transaction.avoid_table_scans()
            may_commit = self._transaction.may_commit and commits_on_exit(self._gateway.connection)
            is_large = len(result.result or "") > SMALL_LIMIT_BYTES
            with without_statement_timeout(self._gateway.connection) if is_large else nullcontext():
                complete_job(self._gateway, result, self._transaction.marker, may_commit=may_commit)
        except psycopg.Error as error:
            is_known = self._type in _uses_snapshot
            if error.sqlstate != _SERIALIZATION_FAILURE or (is_known and not self._is_extended):
                raise
            # The job was cancelled or reclaimed, which the acknowledgement finds out, or its lease was renewed.
            _uses_snapshot.add(self._type)
            raise JobStopped(_CONFLICT) from error
