"""Run one job in the main thread, with a normal lease, so that you can debug it. Used by ``pgbroker_run``."""

import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime
from types import FrameType
from typing import NamedTuple

import psycopg

from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.records import AttemptResult, ClaimedJob, ControlCommands
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.stops import JobStopped, Stop, StopKind
from django_pgbroker.domain.validation import MAX_ID
from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.runtime.db.notifier import notify_workers
from django_pgbroker.runtime.signal_sender import flush_signals
from django_pgbroker.runtime.stopping import Stopping
from django_pgbroker.store.claim import ManualRunStatus, claim_one_job, find_job_status
from django_pgbroker.store.leases import record_starts
from django_pgbroker.worker.control import WorkerLink
from django_pgbroker.worker.cycle import run_cycle_safely
from django_pgbroker.worker.handlers.events import send_outcome_signals
from django_pgbroker.worker.handlers.executor import Executor
from django_pgbroker.worker.handlers.interruption import Interruptible
from django_pgbroker.worker.handlers.link import HandlerHeartbeats
from django_pgbroker.worker.handlers.middleware import require_middleware
from django_pgbroker.worker.leases import LeaseKeeper
from django_pgbroker.worker.options import QueueShare, WorkerOptions
from django_pgbroker.worker.recovery import recover_commit
from django_pgbroker.worker.session import Session, open_session
from django_pgbroker.worker.state import WorkerState

#: How long to retry the acknowledgement while the database is unavailable or the row is locked.
_RECORD_SECONDS = 30.0
_PAUSE_SECONDS = 0.5

_ABORTED = Stop(StopKind.DRAINING, "pgbroker_run was aborted")


class CannotClaim(PgbrokerError):
    """The job cannot be run now. The message says why."""

    code = "cannot_claim"


class SingleRunResult(NamedTuple):
    """The job's outcome, whether it was recorded, and the job's state afterwards."""

    result: AttemptResult
    is_recorded: bool
    state: JobState | None


class SingleRun:
    """Claim, run and acknowledge one job. ``write`` prints a line for the user.

    The job's queue and type replace those in ``options``. ``ignores_due_time`` runs a scheduled job early.
    """

    def __init__(
        self, job_id: int, options: WorkerOptions, *, ignores_due_time: bool, write: Callable[[str], None]
    ) -> None:
        self._job_id = job_id
        self._options = options
        self._ignores_due_time = ignores_due_time
        self._write = write
        self._region = Interruptible()
        # The clock is frozen so that a handler that is paused in a debugger never counts as stalled.
        self._state = WorkerState(Stopping(), heartbeats=HandlerHeartbeats(clock=lambda: 0.0))

    def run(self) -> SingleRunResult:
        """Run the job. Call this in the main thread. If it raises ``CannotClaim``, nothing has changed."""
        status = self._check_job()
        options = replace(self._options, queues=(QueueShare(status.queue),), types=(status.job_type,))
        require_middleware(options.job_type_names())
        session = open_session(options)
        reason = "aborted"
        try:
            claim = self._claim(session)
            run_result = self._run_claimed(session, claim)
            reason = "stopped"
            return run_result
        finally:
            with suppress(psycopg.Error):
                session.end(reason)
            session.close()
            session.connections.close()

    def _check_job(self) -> ManualRunStatus:
        """Reject a job that cannot run, before registering a worker."""
        if not 0 < self._job_id <= MAX_ID:
            raise CannotClaim(f"Job {self._job_id} does not exist. IDs are between 1 and {MAX_ID:,}.")
        gateway = open_gateway(self._options.database, f"run {self._job_id}")
        try:
            status = find_job_status(gateway, self._job_id)
        finally:
            gateway.connection.close()
        if status is None:
            raise CannotClaim(
                f"Job {self._job_id} does not exist. It may have been deleted after the retention period."
            )
        is_early = status.state is JobState.SCHEDULED and not self._ignores_due_time
        if is_early or status.state not in (JobState.PENDING, JobState.SCHEDULED) or status.is_expired:
            raise CannotClaim(_explain(self._job_id, status))
        if not registry.knows(status.job_type):
            raise CannotClaim(f"Job {self._job_id} has job type {status.job_type!r}, which is not registered.")
        if status.is_paused:
            self._write(f"Queue {status.queue!r} is paused. Running the job anyway.")
        return status

    def _claim(self, session: Session) -> ClaimedJob:
        gateway = session.gateway
        with gateway.transaction():
            if self._ignores_due_time:
                gateway.execute("promote_one_job", {"id": self._job_id})
            claim = claim_one_job(gateway, self._job_id, session.worker_id, self._options.settings.lease_seconds)
            if claim is None:
                found = find_job_status(gateway, self._job_id)
                raise CannotClaim(_explain(self._job_id, found) if found else f"Job {self._job_id} was just deleted.")
            if (claim.version or 1) > (known := session.directory.job_types[claim.job_type_id].version):
                raise CannotClaim(
                    f"Job {self._job_id} has version {claim.version}, but this code has version {known}. Run it with "
                    "newer code."
                )
            record_starts(gateway, [claim], (), self._options.settings.lease_seconds)
        self._state.in_flight.add([claim])
        return claim

    def _run_claimed(self, session: Session, claim: ClaimedJob) -> SingleRunResult:
        self._state.attach(session.directory)
        keeper = LeaseKeeper(session, self._state)
        link = WorkerLink(session, self._state, keeper)
        executor = Executor(
            session.directory,
            self._options.settings.result_limit_bytes,
            link,
            self._state.heartbeats,
            add_log_line=self._state.logs.add,
        )
        job_type = session.directory.job_types[claim.job_type_id].name
        self._write(
            f"Job {claim.id}: {job_type}, attempt {claim.attempt} of {claim.max_attempts}. Timeouts are not enforced."
        )
        keeper.start(self)
        try:
            with self._on_signals():
                # Without a timeout, the transaction of an atomic job survives a pause in a debugger.
                is_atomic = session.directory.job_types[claim.job_type_id].is_atomic
                result = executor.execute(claim._replace(timeout_seconds=None) if is_atomic else claim, self._region)
            is_recorded = self._record(session, claim, result)
        finally:
            keeper.stop()
            keeper.join(5.0)
        flush_signals(5.0)
        return SingleRunResult(result, is_recorded, self._find_state(session))

    # -------------------------------------------------------------------------------------------- LeaseOwner, signals

    capacity = 1

    def running_ids(self) -> set[int]:
        return {self._job_id}

    def full_executors(self) -> list[str]:
        return []

    def mark_lost(self, job_id: int, lease_token: int) -> None:
        self._state.in_flight.mark_lost(job_id, lease_token)

    def mark_cancelled(self, lease_token: int) -> None:
        stop = Stop(StopKind.CANCELLED, "cancelled while running")
        if self._state.stops.add(lease_token, stop):
            self._write(f"Stopping the job ({stop.kind.value}). ctx.should_stop() now returns True.")

    def receive(self, commands: ControlCommands) -> None:
        if commands.stop and not self._state.stopping.abort.is_set():
            self._write("Stop requested by an operator. ctx.should_stop() now returns True.")
            self._state.stopping.request_abort()

    @contextmanager
    def _on_signals(self) -> Iterator[None]:
        numbers = (signal.SIGINT, signal.SIGTERM)
        previous = {number: signal.signal(number, self._on_signal) for number in numbers}
        try:
            yield
        finally:
            for number, handler in previous.items():
                signal.signal(number, handler)

    def _on_signal(self, _number: int, _frame: FrameType | None) -> None:
        """The first signal asks the handler to stop. The next one interrupts it."""
        if not self._state.stopping.drain.is_set():
            self._state.stopping.request_drain()
            in_flight = self._state.in_flight
            is_asked = all(map(in_flight.can_repeat, in_flight.claims))
            effect = "ctx.should_stop() now returns True" if is_asked else "This job can't be repeated, so it continues"
            self._write(f"{effect}. Press Ctrl-C again to interrupt the job.")
        elif self._region.thread_id is not None:
            raise JobStopped(_ABORTED)

    # -------------------------------------------------------------------------------------------- the outcome

    def _record(self, session: Session, claim: ClaimedJob, result: AttemptResult) -> bool:
        """Acknowledge the job. Return ``False`` if the lease was lost or the time ran out."""
        until = time.monotonic() + _RECORD_SECONDS
        is_lost_connection = False
        self._state.logs.finish([result])
        reports = self._state.progress.take([result])
        # Stop renewing. A renewal after the acknowledgement would report the lease as lost.
        self._state.in_flight.clear()
        while True:
            try:
                if is_lost_connection:
                    session.reconnect()
                    if claim.id in recover_commit(session, [claim], [result]):
                        return True
                    is_lost_connection = False
                self._state.logs.save(session.gateway, is_last=True)
                report = run_cycle_safely(
                    session,
                    [] if result.is_recorded else [result],
                    (),
                    reports=reports,
                    recorded=[result] if result.is_recorded else [],
                    freed_keys=claim.key_ids or (),
                )
                if claim.id not in report.acknowledged.busy:
                    break
            except (psycopg.OperationalError, psycopg.InterfaceError) as error:
                is_lost_connection = True
                self._write(f"Could not reach the database. Retrying. Error: {error}".strip())
            if time.monotonic() > until:
                return False
            time.sleep(_PAUSE_SECONDS)
        send_outcome_signals(
            [(result, claim)], session.directory, refused=report.acknowledged.stale, cancelled=report.cancelled
        )
        queues = set(report.woken_queues)
        if result.next_state is JobState.PENDING:
            queues.add(session.directory.queues[claim.queue_id])
        for queue in queues:
            notify_workers(self._options.database, queue)
        return claim.id not in report.acknowledged.stale

    def _find_state(self, session: Session) -> JobState | None:
        with suppress(psycopg.Error):
            if status := find_job_status(session.gateway, self._job_id):
                return status.state
        return None


def _explain(job_id: int, status: ManualRunStatus) -> str:
    match status.state:
        case JobState.RUNNING:
            return f"Job {job_id} has been running on worker {status.worker} since {_show(status.leased_at)}."
        case JobState.SCHEDULED if not status.is_expired:
            return f"Job {job_id} is scheduled for {_show(status.available_at)}. Use --now to run it early."
        case state if state.is_finished:
            return f"Job {job_id} already finished ({state.label}) at {_show(status.finished_at)}."
    if status.is_expired:
        return f"Job {job_id} expired before it started."
    if status.is_limited and status.state is not JobState.BLOCKED:
        return (
            f"Job {job_id} is waiting, for example for a limit or an earlier job in its sequence. Run "
            f"'manage.py pgbroker_jobs show {job_id}' for the reason."
        )
    if status.state is JobState.PENDING:
        return f"Job {job_id} is being claimed by another process. Try again."
    return f"Job {job_id} is {status.state.label}, not pending."


def _show(epoch_seconds: float | None) -> str:
    if epoch_seconds is None:
        return "an unknown time"
    return f"{datetime.fromtimestamp(epoch_seconds, UTC):%Y-%m-%d %H:%M:%S} UTC"
