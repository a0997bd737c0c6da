"""Renew the leases of in-flight jobs, and stop the worker when they cannot be renewed."""

import math
import random
import threading
import time
from collections.abc import Callable
from typing import Protocol

from django_pgbroker import telemetry
from django_pgbroker.domain.records import ControlCommands
from django_pgbroker.runtime.clocks import AwakeClock, BackoffTimer
from django_pgbroker.runtime.db.connections import is_out_of_connections
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.leases import renew_leases
from django_pgbroker.store.workers import record_heartbeat
from django_pgbroker.worker.handlers.debugger import keep_running
from django_pgbroker.worker.session import Session
from django_pgbroker.worker.state import WorkerState

#: Handlers are asked to stop after this many missed heartbeats.
_MAX_MISSED = 3

#: A heartbeat is early by up to this fraction of its interval, so that workers drift apart.
_JITTER = 0.1

#: The exit status of a worker that could not renew its leases: EX_TEMPFAIL in sysexits.h.
LEASES_NOT_KEPT = 75


class LeaseOwner(Protocol):
    """The callbacks that ``LeaseKeeper`` needs from its worker. They are called in the keeper's thread."""

    @property
    def capacity(self) -> int: ...

    def running_ids(self) -> set[int]: ...

    def full_executors(self) -> list[str]: ...

    def mark_lost(self, job_id: int, lease_token: int) -> None: ...

    def mark_cancelled(self, lease_token: int) -> None:
        """Called at every heartbeat until the cancelled job ends."""

    def receive(self, commands: ControlCommands) -> None:
        """Handle the control commands that a heartbeat returned."""


class LeaseKeeper:
    """Renew all leases and update the worker's row at every heartbeat, in its own thread.

    A failed heartbeat is retried long before a lease can expire. ``on_heartbeat`` receives the number of running
    handlers and whether the worker is draining.
    """

    def __init__(
        self, session: Session, state: WorkerState, on_heartbeat: Callable[[int, bool], None] = lambda *_: None
    ) -> None:
        self._session = session
        self._state = state
        self._on_heartbeat = on_heartbeat
        self._lease_seconds = lease = session.options.settings.lease_seconds
        self._heartbeat_seconds = heartbeat = session.options.settings.heartbeat_seconds
        self._overdue_seconds = min(_MAX_MISSED * heartbeat, lease - heartbeat / 2)
        self._backoff = BackoffTimer(cap_seconds=heartbeat / 2)
        #: The jitter can halve a delay, so this cap lets the retries slow down to the usual interval.
        self._skip_backoff = BackoffTimer(cap_seconds=2 * heartbeat)
        #: How often the watchdog checks on this keeper, which also advances ``awake_clock``.
        self.check_seconds = min(heartbeat / 8, 1.0)
        self.awake_clock = AwakeClock(max_step=2 * self.check_seconds)
        self._stopped = threading.Event()
        self._wakeup = threading.Event()
        self._failures = 0
        self._renewed_at = time.monotonic()
        self._tried_since: float | None = None
        self._refused_since: float | None = None
        self._outage_at = -math.inf
        self.has_given_up = False
        #: Whether the last heartbeat failed because the server had no connection left.
        self.lacks_connection = False

    @property
    def is_renewal_overdue(self) -> bool:
        """Whether too many heartbeats were missed, or the leases are about to expire."""
        return time.monotonic() - self._renewed_at > self._overdue_seconds

    @property
    def seconds_since_renewal(self) -> float:
        return time.monotonic() - self._renewed_at

    @property
    def has_failed_for_too_long(self) -> bool:
        """Whether renewal is overdue because attempts failed, and not because the process was suspended."""
        since = self._tried_since
        is_tried = since is not None and self.awake_clock() - since > self._overdue_seconds - self._heartbeat_seconds
        return self.is_renewal_overdue and is_tried

    @property
    def stop_deadline(self) -> float:
        """The monotonic time by which all handlers must have stopped, unless a renewal succeeds."""
        after = min((_MAX_MISSED + 1) * self._heartbeat_seconds, self._lease_seconds - self._heartbeat_seconds / 4)
        return self._renewed_at + after

    @property
    def expires_at(self) -> float:
        """The monotonic time just before the leases expire."""
        return self._renewed_at + self._lease_seconds - self._heartbeat_seconds / 8

    def should_give_up(self, *, is_running: bool) -> bool:
        """Return ``True``, once, if renewals keep failing although the database responds. The worker must then exit.

        During an outage, the ping raises ``psycopg.Error`` instead, and the worker waits. Main thread only.
        """
        if not self.is_renewal_overdue:
            self._refused_since = None
        if self.has_given_up or not self.has_failed_for_too_long:
            return False
        self._session.ping()
        # Just after an outage, the renewal may simply not have been retried yet.
        is_urgent = is_running and self._outage_at < self._renewed_at
        if not (is_urgent or (not self.lacks_connection and self._is_refused())):
            return False
        self.has_given_up = True
        telemetry.error("worker.gave_up", "Could not renew leases. Stopping all jobs and exiting.")
        return True

    def _is_refused(self) -> bool:
        """Return whether renewals have kept failing for a heartbeat interval although the database responds."""
        self.request_heartbeat()
        now = time.monotonic()
        if self._refused_since is None:
            self._refused_since = now
        return now - self._refused_since > self._heartbeat_seconds

    def record_outage(self) -> None:
        """Record that the poll cycle's connection has failed too."""
        self._outage_at = time.monotonic()
        self._refused_since = None

    def start(self, owner: LeaseOwner) -> None:
        self._thread = threading.Thread(target=self._run, args=(owner,), name="pgbroker-lease-keeper", daemon=True)
        keep_running(self._thread).start()

    def stop(self) -> None:
        self._stopped.set()
        self._wakeup.set()

    def join(self, timeout_seconds: float) -> None:
        self._thread.join(timeout_seconds)

    def request_heartbeat(self) -> None:
        """Send a heartbeat without waiting for the interval."""
        self._wakeup.set()

    def _run(self, owner: LeaseOwner) -> None:
        wait = 0.0
        while True:
            self._wakeup.wait(wait)
            # Cleared first, so that a call to request_heartbeat() during a heartbeat causes another one.
            self._wakeup.clear()
            if self._stopped.is_set():
                break
            started = time.monotonic()
            self._tried_since = self.awake_clock() if self._tried_since is None else self._tried_since
            try:
                is_recorded = self._send_heartbeat(owner)
            except Exception as error:
                self._fail(error)
                wait = self._backoff.next_seconds()
            else:
                self._succeed(started)
                wait = max(0.0, self._next_interval() - (time.monotonic() - started))
                if is_recorded:
                    self._skip_backoff.reset()
                else:  # Most locks are brief: the main thread takes one when the worker starts and when it drains.
                    wait = min(wait, self._skip_backoff.next_seconds())

    def _next_interval(self) -> float:
        return self._heartbeat_seconds * (1 - _JITTER * random.random())  # noqa: S311 - jitter, not a secret

    def _send_heartbeat(self, owner: LeaseOwner) -> bool:
        """Renew the leases, and return whether the worker's row was updated too. A locked row is skipped."""
        margin = self._overdue_seconds - self._heartbeat_seconds
        with self._session.connections.borrow(within=margin / 2) as gateway:
            self._renew(gateway, owner)
            running, is_draining = len(owner.running_ids()), self._state.stopping.drain.is_set()
            commands = record_heartbeat(
                gateway,
                self._session.worker_id,
                running_count=running,
                concurrency=owner.capacity,
                wall_clock=time.time(),
                is_draining=is_draining,
                registration=self._session.registration,
                claim_p99_seconds=self._state.claim_stats.recent_p99(time.monotonic()),
                full_executors=owner.full_executors(),
                seconds_since_delay=self._session.transfers.seconds_since_delay,
            )
            is_replaced = commands is None and not (is_draining or self._session.ensure_registered(gateway))
        self._on_heartbeat(running, is_draining)
        if commands is not None:
            self._session.clock.learn(commands.epoch_seconds)
            owner.receive(commands)
        elif is_replaced:
            message = "The database was restored or replaced, and the IDs of queues or job types have changed. Exiting."
            telemetry.error("worker.database_replaced", message)
            self.has_given_up = True
            self._state.stopping.request_drain()
        return commands is not None

    def _renew(self, gateway: Gateway, owner: LeaseOwner) -> None:
        claims = self._state.heartbeats.leave_out_stalled(self._state.in_flight.claims)
        if not claims:
            return
        once = self._session.directory.at_most_once_type_ids  # Only their slots know whether these have started.
        started = owner.running_ids() - {claim.id for claim in claims if claim.job_type_id in once}
        report = renew_leases(gateway, claims, started, self._lease_seconds)
        if not (report.stale or report.cancelled):
            return
        for claim in claims:
            if claim.id in report.stale:
                owner.mark_lost(claim.id, claim.lease_token)
            elif claim.id in report.cancelled:
                owner.mark_cancelled(claim.lease_token)

    def _succeed(self, started: float) -> None:
        self._renewed_at = started
        self._tried_since = None
        self.lacks_connection = False
        if self._failures:
            telemetry.info("lease.renewal_resumed", "Lease renewal recovered.", failures=self._failures)
        self._failures = 0
        self._backoff.reset()

    def _fail(self, error: Exception) -> None:
        self._failures += 1
        self.lacks_connection = is_out_of_connections(error)
        if self._failures == 1:
            telemetry.warning("lease.renewal_failed", f"Could not renew leases. Retrying. Error: {error}".strip())
