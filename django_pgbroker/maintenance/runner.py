"""Run maintenance tasks, each in one process at a time."""

import logging
import math
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import psycopg
from psycopg import errors

from django_pgbroker import telemetry
from django_pgbroker.maintenance.duty import MaintenanceTask, TickResult
from django_pgbroker.maintenance.grace_period import GracePeriod
from django_pgbroker.maintenance.pace import Pace
from django_pgbroker.maintenance.work_check import WorkCheck
from django_pgbroker.runtime.announcer import announce
from django_pgbroker.runtime.backoff_timer import BackoffTimer
from django_pgbroker.runtime.connections import open_gateway, require_primary
from django_pgbroker.runtime.gates_news import announce_gates
from django_pgbroker.store.duty_lock import try_duty_lock
from django_pgbroker.store.errors import is_read_only
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.tenancy import all_tenants

#: The number of full batches that a task may process in a row before the other tasks run.
_ROUNDS = 10

#: Short, because a task can simply retry.
_LOCK_TIMEOUT = "2s"

#: How long a running statement may delay shutdown before it is cancelled.
_PATIENCE_SECONDS = 3.0

#: How often the main thread checks whether it should stop.
_GLANCE_SECONDS = 0.2

#: A task that takes this long is stuck. Each of its statements times out much sooner.
STALLED_SECONDS = 120.0

_TIMEOUTS = (errors.QueryCanceled, errors.LockNotAvailable)


class DutyReport(NamedTuple):
    """The result of one task in ``run_once()``. ``moved`` is ``None`` if another process was running the task."""

    name: str
    moved: int | None


@dataclass
class TaskTotals:
    """The totals of a maintenance task in this process."""

    runs: int = 0
    rows: int = 0
    seconds: float = 0.0
    failures: int = 0


class MaintenanceRunner:
    """Runs maintenance tasks in a loop, with its own thread and connection.

    Each tick is a transaction that first takes the task's advisory lock, so any number of runners can exist. A task
    whose lock is taken is skipped until it is next due. Only ``stopping`` ends the loop. Errors and database outages
    cause a backoff.

    Args:
        alias: A key of ``settings.DATABASES``.
        tasks: The task classes.
        stopping: Set this to stop the loop.
        label: Shown in ``pg_stat_activity`` after ``pgbroker maintenance``.
    """

    def __init__(
        self, alias: str, duties: Sequence[type[MaintenanceTask]], stopping: threading.Event, *, label: str = ""
    ) -> None:
        self._alias = alias
        self._label = label
        self._isolated: list[MaintenanceRunner] = []
        self._has_logged_stall = False
        self._paces = [Pace(duty()) for duty in duties]
        self._grace = GracePeriod()
        for pace in self._paces:
            pace.duty.grace = self._grace
        self._work_check = WorkCheck()
        self._stopping = stopping
        self._role = f"maintenance {label}".strip()
        self._gateway: Gateway | None = None
        self._is_away = False
        self._succeeded_at = -math.inf
        self._busy_since = time.monotonic()
        self.totals = {pace.duty.name: TaskTotals() for pace in self._paces}
        self._reconnect = BackoffTimer()
        self._thread = threading.Thread(target=self._run, name="pgbroker-maintenance", daemon=True)

    def start(self) -> None:
        """Start the loop. A task that calls another service gets its own, which affects neither health nor shutdown."""
        for pace in list(self._paces):
            if pace.duty.calls_service and len(self._paces) > 1:
                self._paces.remove(pace)
                runner = MaintenanceRunner(self._alias, [type(pace.duty)], self._stopping, label=self._label)
                self._isolated.append(runner)
                self.totals |= runner.totals
                runner.start()
        self._thread.start()

    def describe_failure(self) -> str | None:
        """Return why maintenance is not running, or ``None``. Any thread can call this."""
        if self._is_away:
            return "maintenance cannot write to the database"
        failing = [pace.duty.name for pace in self._paces if pace.is_failing]
        return f"maintenance tasks keep failing: {', '.join(failing)}" if failing else None

    def liveness_failure(self) -> str | None:
        """Return why the process should be restarted. A database outage is no reason."""
        seconds = time.monotonic() - self._busy_since
        return f"the maintenance loop has been stalled for {seconds:.0f}s" if seconds > STALLED_SECONDS else None

    def readiness_failure(self) -> str | None:
        if self._stopping.is_set():
            return "stopping"
        starting = "not connected yet" if self._succeeded_at == -math.inf else None
        return self.liveness_failure() or self.describe_failure() or starting

    def describe(self) -> dict[str, Any]:
        return {"process": self._role}

    def run_in_foreground(self) -> None:
        """Start the loop and block until it stops, for a process that does nothing else.

        The loop still gets its own thread: a signal handler that sets ``stopping`` could deadlock with a wait for the
        same event in the main thread.

        Raises:
            RuntimeError: The loop crashed or didn't stop.
        """
        self.start()
        while self._thread.is_alive() and not self._stopping.is_set():
            self._thread.join(_GLANCE_SECONDS)
        if not self._stopping.is_set():
            raise RuntimeError("The maintenance loop crashed. See the traceback above and restart the process.")
        if not self.join():
            raise RuntimeError("The maintenance loop did not stop because the database is not responding.")

    def join(self, timeout_seconds: float = 10.0) -> bool:
        """Wait for the thread after ``stopping`` is set, cancelling a slow statement. Return whether it stopped."""
        self._thread.join(min(_PATIENCE_SECONDS, timeout_seconds))
        gateway = self._gateway
        if self._thread.is_alive() and gateway is not None and not gateway.connection.closed:
            gateway.connection.cancel_safe(timeout=_PATIENCE_SECONDS)
            self._thread.join(max(timeout_seconds - _PATIENCE_SECONDS, 0))
        return not self._thread.is_alive()

    def _run(self) -> None:
        try:
            while not self._stopping.is_set():
                pace = min(self._paces, key=lambda each: each.due_at)
                if not self._wait(pace.wait_seconds):
                    self._take_turn(pace)
                    if pace.duty.calls_service:
                        self._disconnect()
                for runner in self._isolated:
                    runner._log_stall()
        finally:
            self._disconnect()

    def _log_stall(self) -> None:
        is_stalled = self.liveness_failure() is not None
        if is_stalled and not self._has_logged_stall:
            message = "A maintenance task is still waiting for another service. Check the service and its timeouts."
            telemetry.warning("maintenance.stalled", message, duty=self._paces[0].duty.name)
        self._has_logged_stall = is_stalled

    def _wait(self, seconds: float) -> bool:
        """Return whether the runner was stopped meanwhile."""
        self._grace.expect(seconds)
        self._busy_since = time.monotonic() + seconds
        return self._stopping.wait(seconds)

    def run_once(self) -> list[DutyReport]:
        """Run each task in order until it has no work left.

        Raises:
            psycopg.Error: The first error. The work of the earlier tasks is committed.
        """
        try:
            return [self._run_to_the_end(pace) for pace in self._paces]
        finally:
            self._disconnect()

    def _run_to_the_end(self, pace: Pace) -> DutyReport:
        moved: int | None = None
        while not self._stopping.is_set():
            swept = self._sweep(self._connect(), pace)
            if swept is None:
                break
            moved = (moved or 0) + swept.moved
            if not (swept.has_more or swept.waits_for_grace):
                break
            self._wait(self._grace.seconds_left if swept.waits_for_grace else 0.0)
        return DutyReport(pace.duty.name, moved)

    def _take_turn(self, pace: Pace) -> None:
        try:
            gateway = self._connect()
        except Exception as error:  # DNS, the driver or the settings can raise anything.
            self._wait_for_database(error)
            return
        try:
            if not pace.must_run and self._work_check.can_skip(gateway, pace.duty):
                # Waiting for the task's own interval would add the age of the check to its latency.
                pace.due_at = self._work_check.expires_at
                self._note_database_is_there()
            else:
                pace.come_again(has_more=self._sweep_in_rounds(gateway, pace))
        except Exception as error:  # One failing task must not stop the others.
            if self._stopping.is_set():
                return
            if gateway.connection.closed or is_read_only(error):
                self._wait_for_database(error)
            else:
                self._back_off(pace, error)

    def _sweep_in_rounds(self, gateway: Gateway, pace: Pace) -> bool:
        for _ in range(_ROUNDS):
            swept = self._sweep(gateway, pace)
            self._note_database_is_there()
            if swept is None or not swept.has_more:
                return False
            if self._stopping.is_set():
                break
        return True

    def _sweep(self, gateway: Gateway, pace: Pace) -> TickResult | None:
        began = self._busy_since = time.monotonic()
        with all_tenants():
            swept = _tick(gateway, pace.duty, pace.batch)
        if swept is not None:
            self._tell(pace, swept, time.monotonic() - began)
        return swept

    def _tell(self, pace: Pace, swept: TickResult, seconds: float) -> None:
        """Send notifications and log. Call this after the commit, or workers would poll before the jobs are visible."""
        duty, totals = pace.duty, self.totals[pace.duty.name]
        totals.runs += 1
        totals.rows += swept.moved
        totals.seconds += seconds
        if pace.record_success():
            telemetry.info("maintenance.recovered", "Maintenance task recovered.", duty=duty.name)
        for queue in sorted(swept.woken_queues):
            announce(self._alias, queue)
        if swept.breakers_changed:
            announce_gates(self._alias)
        for report in swept.reports:
            report()
        if swept.moved:
            tell = telemetry.debug if duty.is_routine else telemetry.info
            tell(
                "maintenance.ran",
                "Maintenance task finished.",
                duty=duty.name,
                moved=swept.moved,
                milliseconds=round(seconds * 1000, 1),
            )

    def _back_off(self, pace: Pace, error: Exception) -> None:
        self.totals[pace.duty.name].failures += 1
        is_timeout = isinstance(error, _TIMEOUTS)
        if pace.record_failure(is_timeout):
            telemetry.emit(
                logging.WARNING if isinstance(error, psycopg.OperationalError) else logging.ERROR,
                "maintenance.failed",
                f"Maintenance task failed and will be retried: {_first_line(error)}",
                exc_info=None if isinstance(error, psycopg.Error) else error,
                duty=pace.duty.name,
                failures=pace.failures,
                batch=pace.batch,
            )

    def _connect(self) -> Gateway:
        if self._gateway is None or self._gateway.connection.closed:
            self._gateway = open_gateway(self._alias, self._role, lock_timeout=_LOCK_TIMEOUT)
            require_primary(self._gateway.connection)
            self._work_check = WorkCheck()
            away_seconds = time.monotonic() - self._succeeded_at
            self._grace.restart(is_after_outage=self._is_away and away_seconds > self._grace.seconds)
        return self._gateway

    def _disconnect(self) -> None:
        if self._gateway is not None:
            self._gateway.connection.close()
            self._gateway = None

    def _wait_for_database(self, error: Exception) -> None:
        self._disconnect()
        if not self._is_away:
            telemetry.warning(
                "maintenance.database_lost",
                f"Maintenance is paused until the database is available: {_first_line(error)}",
            )
        self._is_away = True
        self._stopping.wait(self._reconnect.next_seconds())

    def _note_database_is_there(self) -> None:
        """Call this after a successful transaction. A server can accept connections and then drop them."""
        if self._is_away:
            telemetry.info("maintenance.database_back", "Database connection restored. Resuming maintenance.")
        self._is_away = False
        self._succeeded_at = time.monotonic()
        self._reconnect.reset()


def _tick(gateway: Gateway, duty: MaintenanceTask, batch: int) -> TickResult | None:
    if not duty.in_transaction:
        return duty.tick(gateway, batch)
    with gateway.transaction():
        return duty.tick(gateway, batch) if try_duty_lock(gateway, duty.name) else None


def _first_line(error: Exception) -> str:
    text = str(error).strip()
    return text.splitlines()[0] if text else type(error).__name__
