"""Run maintenance tasks, each in one process at a time."""

import logging
import math
import threading
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

import psycopg
from psycopg import errors

from django_pgbroker import telemetry
from django_pgbroker.maintenance.base import GracePeriod, MaintenanceTask, TickResult
from django_pgbroker.maintenance.timing import TaskTimer, WorkCheck
from django_pgbroker.runtime.clocks import BackoffTimer
from django_pgbroker.runtime.db.connections import open_gateway, require_primary
from django_pgbroker.runtime.db.notifier import notify_breakers, notify_workers
from django_pgbroker.runtime.tracing import untraced
from django_pgbroker.store.errors import is_read_only
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.maintenance import try_task_lock
from django_pgbroker.tenancy import all_tenants

if TYPE_CHECKING:
    from django_pgbroker.maintenance.election import Election

#: The number of full batches that a task may process in a row before the other tasks run.
_MAX_CONSECUTIVE_TICKS = 10

#: Short, because a task can simply retry.
_LOCK_TIMEOUT = "2s"

#: How long a running statement may delay shutdown before it is cancelled.
_SHUTDOWN_WAIT_SECONDS = 3.0

#: How often the main thread checks whether it should stop.
_STOP_CHECK_SECONDS = 0.2

#: The pause before a loop that can't renew a maintenance lease looks at it again.
_STANDBY_SECONDS = 1.0

#: How long to use the worker's shared connection after the server has refused another.
_BORROW_SECONDS = 10.0

#: How often a loop that takes requests looks for one, and how long a requested task waits for another process's lock.
_REQUEST_CHECK_SECONDS = 0.05
_REQUEST_LOCK_SECONDS = 3.0

#: A task that takes this long is stuck. Each of its statements times out much sooner.
STALLED_SECONDS = 120.0

_TIMEOUTS = (errors.QueryCanceled, errors.LockNotAvailable)


class TaskReport(NamedTuple):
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
        election: In a worker, decides whether to run the tasks or to stand by without a connection.
    """

    def __init__(
        self,
        alias: str,
        tasks: Sequence[type[MaintenanceTask]],
        stopping: threading.Event,
        *,
        label: str = "",
        election: "Election | None" = None,
    ) -> None:
        self._alias = alias
        self._label = label
        self._election = election
        self.is_elected: Callable[[], bool] = lambda: election is None or election.is_elected
        self._isolated: list[MaintenanceRunner] = []
        self._has_logged_stall = False
        self._requests: Collection[type[MaintenanceTask]] = ()
        self._on_requests_done: Callable[[], None] | None = None
        self._timers = [TaskTimer(task()) for task in tasks]
        self._grace = GracePeriod()
        for timer in self._timers:
            timer.task.grace = self._grace
            timer.task.make_room = self._make_room
        self._work_check = WorkCheck()
        self._stopping = stopping
        self._role = f"maintenance {label}".strip()
        self._gateway: Gateway | None = None
        self._is_disconnected = False
        self._connection = ExitStack()
        self._borrow_until = -math.inf
        self._succeeded_at = -math.inf
        self._busy_since = time.monotonic()
        self.totals = {timer.task.name: TaskTotals() for timer in self._timers}
        self._reconnect = BackoffTimer()
        self._thread = threading.Thread(target=self._run, name="pgbroker-maintenance", daemon=True)

    def start(self) -> None:
        """Start the loop. A task that calls another service gets a separate loop.

        That loop affects neither the health checks nor the shutdown.
        """
        for timer in list(self._timers):
            timer.task.is_long_running = self._on_requests_done is None
            if timer.task.calls_service and len(self._timers) > 1:
                self._timers.remove(timer)
                runner = MaintenanceRunner(self._alias, [type(timer.task)], self._stopping, label=self._label)
                runner.is_elected = self.is_elected
                self._isolated.append(runner)
                self.totals |= runner.totals
                if self._on_requests_done:
                    runner.request(self._requests, self._on_requests_done)
                runner.start()
        self._thread.start()

    def request(self, tasks: Collection[type[MaintenanceTask]], on_done: Callable[[], None]) -> None:
        """Run these tasks now, even on standby, until each has no work left or fails. Any thread can call this.

        Make the first request before ``start()``, and the next only when ``has_requests`` is false.
        """
        self._on_requests_done, self._requests = on_done, tasks

    @property
    def has_requests(self) -> bool:
        """A loop that has crashed or is stuck will never finish them, so it has none."""
        has_own = bool(self._requests) or any(timer.is_requested for timer in self._timers)
        is_working = self._thread.is_alive() and not self.liveness_failure()
        return (has_own and is_working) or any(runner.has_requests for runner in self._isolated)

    def describe_failure(self) -> str | None:
        """Return why maintenance is not running, or ``None``. Any thread can call this."""
        if self._is_disconnected:
            return "maintenance cannot write to the database"
        failing = [timer.task.name for timer in self._timers if timer.is_failing and self.is_elected()]
        return f"maintenance tasks keep failing: {', '.join(failing)}" if failing else None

    def liveness_failure(self) -> str | None:
        """Return why the process should be restarted, or ``None``. A database outage doesn't count."""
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
            self._thread.join(_STOP_CHECK_SECONDS)
        if not self._stopping.is_set():
            raise RuntimeError("The maintenance loop crashed. See the traceback above and restart the process.")
        if not self.join():
            raise RuntimeError("The maintenance loop did not stop because the database is not responding.")

    def join(self, timeout_seconds: float = 10.0) -> bool:
        """Wait for the thread after ``stopping`` is set, cancelling a slow statement. Return whether it stopped."""
        if self._thread.is_alive():
            self._thread.join(min(_SHUTDOWN_WAIT_SECONDS, timeout_seconds))
        gateway = self._gateway
        if self._thread.is_alive() and gateway is not None and not gateway.connection.closed:
            gateway.connection.cancel_safe(timeout=_SHUTDOWN_WAIT_SECONDS)
            self._thread.join(max(timeout_seconds - _SHUTDOWN_WAIT_SECONDS, 0))
        return not self._thread.is_alive()

    def _run(self) -> None:
        try:
            while not self._stopping.is_set():
                self._take_requests()
                seconds = self._election.due_at - time.monotonic() if self._election else _STANDBY_SECONDS
                if self._election and seconds <= 0:
                    self._stand_for(self._election)
                else:
                    self._run_next(min(seconds, _REQUEST_CHECK_SECONDS) if self._on_requests_done else seconds)
                for runner in self._isolated:
                    runner._log_stall()
        finally:
            self._disconnect()

    def _take_requests(self) -> None:
        if self._requests:
            for timer in self._timers:
                if isinstance(timer.task, tuple(self._requests)):
                    timer.request()
            self._requests = ()

    def _run_next(self, seconds: float) -> None:
        """Run the next task if it is due within ``seconds``, and otherwise wait that long."""
        is_elected = self.is_elected()
        timer = min(self._timers, key=lambda each: each.find_due_time(is_elected=is_elected))
        wait_seconds = max(timer.find_due_time(is_elected=is_elected) - time.monotonic(), 0.0)
        if self._wait(min(wait_seconds, seconds)) or wait_seconds > seconds:
            return
        was_requested = timer.is_requested
        if not self._run_task(timer):
            timer.is_requested = False
        timer.tried_at = time.monotonic()
        if self._is_disconnected:  # The other tasks would each fail to connect.
            for each in self._timers:
                each.is_requested = False
        if timer.task.calls_service or self._borrow_until > 0:
            self._disconnect()
        if was_requested and not timer.is_requested and self._on_requests_done:
            self._on_requests_done()

    def list_failures(self) -> list[str]:
        failures = [name for timer in self._timers for name in timer.list_failures()]
        for runner in self._isolated:
            failures += list(runner.totals) if runner.liveness_failure() else runner.list_failures()
        return failures

    def _stand_for(self, election: "Election") -> None:
        """A worker on standby sees outages too, so it needs no new grace period when it takes over."""
        if self._is_disconnected and election.is_elected:  # Don't keep a lease without doing the work.
            election.due_at = time.monotonic() + _STANDBY_SECONDS
            return
        failures, was_elected = self.list_failures(), election.is_elected
        try:
            election.renew(failures)
        except Exception as error:
            election.due_at = time.monotonic() + _STANDBY_SECONDS
            if election.is_elected or self._stopping.is_set():
                return
            if isinstance(error, psycopg.OperationalError) or is_read_only(error):
                self._wait_for_database(error)
            else:  # The statement may fail for every worker.
                election.is_elected = True
                message = f"Could not get a maintenance lease. Running the tasks anyway. Error: {_first_line(error)}"
                telemetry.warning("maintenance.election_failed", message)
            return
        if not election.is_elected:
            if was_elected and failures:
                message = "Another worker has taken over maintenance, because this one keeps failing at a part of it."
                telemetry.warning("maintenance.gave_way", message, failing=", ".join(failures))
            self._disconnect()
            self._begin_grace()
            self._mark_connected()

    def _log_stall(self) -> None:
        is_stalled = self.liveness_failure() is not None
        if is_stalled and not self._has_logged_stall:
            message = "A maintenance task is still waiting for another service. Check the service and its timeouts."
            telemetry.warning("maintenance.stalled", message, duty=self._timers[0].task.name)
        self._has_logged_stall = is_stalled

    def _wait(self, seconds: float) -> bool:
        """Sleep, and return whether the runner was stopped meanwhile."""
        self._grace.expect(seconds)
        self._busy_since = time.monotonic() + seconds
        return self._stopping.wait(seconds)

    def run_once(self) -> list[TaskReport]:
        """Run each task in order until it has no work left.

        Raises:
            psycopg.Error: The first error. The work of the earlier tasks is committed.
        """
        try:
            return [self._run_until_done(timer) for timer in self._timers]
        finally:
            self._disconnect()

    def _run_until_done(self, timer: TaskTimer) -> TaskReport:
        moved: int | None = None
        while not self._stopping.is_set():
            result = self._run_tick(self._connect(), timer)
            if result is None:
                break
            moved = (moved or 0) + result.moved
            if not (result.has_more or result.waits_for_grace):
                break
            self._wait(self._grace.seconds_left if result.waits_for_grace else 0.0)
        return TaskReport(timer.task.name, moved)

    def _run_task(self, timer: TaskTimer) -> bool:
        """Return whether the task has work left, and will run again shortly."""
        try:
            gateway = self._connect()
        except Exception as error:  # DNS, the driver or the settings can raise anything.
            self._wait_for_database(error)
            return False
        try:
            if timer.must_run or not self._work_check.can_skip(gateway, timer.task):
                has_more = self._run_ticks(timer)
                timer.reschedule(has_more, tick_seconds=time.monotonic() - self._busy_since)
                return has_more
            # Waiting for the task's own interval would add the age of the check to its latency.
            timer.due_at = self._work_check.expires_at
            self._mark_connected()
        except Exception as error:  # One failing task must not stop the others.
            if self._stopping.is_set():
                return False
            is_lost = self._gateway is not None and self._gateway.connection.closed
            if is_lost or is_read_only(error):
                if timer.record_disconnection(was_working=not self._is_disconnected):
                    self._back_off(timer, error)
                self._wait_for_database(error)
            else:
                self._back_off(timer, error)
        return False

    def _run_ticks(self, timer: TaskTimer) -> bool:
        for _ in range(_MAX_CONSECUTIVE_TICKS):
            result = self._run_tick(self._connect(), timer)
            self._mark_connected()
            if result is None or result.may_be_locked_out:
                return timer.is_requested and time.monotonic() - timer.requested_at < _REQUEST_LOCK_SECONDS
            if not result.has_more:
                return timer.is_requested and result.waits_for_grace
            if self._stopping.is_set():
                break
        return True

    def _run_tick(self, gateway: Gateway, timer: TaskTimer) -> TickResult | None:
        started_at = self._busy_since = time.monotonic()
        with all_tenants(), untraced():
            result = _tick(gateway, timer.task, timer.batch)
        if result is not None:
            self._report(timer, result, time.monotonic() - started_at)
        return result

    def _report(self, timer: TaskTimer, result: TickResult, seconds: float) -> None:
        """Send notifications and log. Call this after the commit, or workers would poll before the jobs are visible."""
        task, totals = timer.task, self.totals[timer.task.name]
        totals.runs += 1
        totals.rows += result.moved
        totals.seconds += seconds
        if timer.record_success():
            telemetry.info("maintenance.recovered", "Maintenance task recovered.", duty=task.name)
        for queue in sorted(result.woken_queues):
            notify_workers(self._alias, queue)
        if result.breakers_changed:
            notify_breakers(self._alias)
        for report in result.reports:
            report()
        if result.moved:
            log = telemetry.debug if task.is_routine else telemetry.info
            log(
                "maintenance.ran",
                "Maintenance task finished.",
                duty=task.name,
                moved=result.moved,
                milliseconds=round(seconds * 1000, 1),
            )

    def _back_off(self, timer: TaskTimer, error: Exception) -> None:
        self.totals[timer.task.name].failures += 1
        is_timeout = isinstance(error, _TIMEOUTS)
        if timer.record_failure(is_timeout):
            telemetry.emit(
                logging.WARNING if isinstance(error, psycopg.OperationalError) else logging.ERROR,
                "maintenance.failed",
                f"Maintenance task failed and will be retried: {_first_line(error)}",
                exc_info=None if isinstance(error, psycopg.Error) else error,
                duty=timer.task.name,
                failures=timer.failures,
                batch=timer.batch,
            )

    def _connect(self) -> Gateway:
        if self._gateway is None or self._gateway.connection.closed:
            self._disconnect()
            self._gateway = self._open()
            require_primary(self._gateway.connection)
            self._begin_grace()
        return self._gateway

    def _open(self) -> Gateway:
        """If the server refuses a connection, borrow the worker's for each task. Otherwise nobody could take over."""
        session = self._election.worker.session if self._election else None
        if session and time.monotonic() < self._borrow_until:
            return self._connection.enter_context(session.connections.shared.borrow())
        try:
            gateway = open_gateway(self._alias, self._role, lock_timeout=_LOCK_TIMEOUT)
        except psycopg.OperationalError:
            if not session:
                raise
            self._borrow_until = time.monotonic() + _BORROW_SECONDS
            return self._open()
        self._borrow_until = -math.inf
        self._connection.callback(gateway.connection.close)
        return gateway

    def _begin_grace(self) -> None:
        if self._is_disconnected or self._succeeded_at == -math.inf:
            self._work_check = WorkCheck()
            outage_seconds = time.monotonic() - self._succeeded_at
            self._grace.restart(is_after_outage=self._is_disconnected and outage_seconds > self._grace.seconds)

    def _make_room(self) -> None:
        """Reconnecting means planning every statement again, so only disconnect if connections may be scarce."""
        is_scarce = self._borrow_until > 0 or any(timer.failures for timer in self._timers)
        if self._election and (is_scarce or self._election.worker.options.max_connections):
            self._disconnect()

    def _disconnect(self) -> None:
        self._gateway = None
        self._connection.close()

    def _wait_for_database(self, error: Exception) -> None:
        self._disconnect()
        if not self._is_disconnected:
            telemetry.warning(
                "maintenance.database_lost",
                f"Maintenance is paused until the database is available: {_first_line(error)}",
            )
        self._is_disconnected = True
        self._stopping.wait(self._reconnect.next_seconds())

    def _mark_connected(self) -> None:
        """Call this after a successful transaction. A server can accept connections and then drop them."""
        if self._is_disconnected:
            telemetry.info("maintenance.database_back", "Database connection restored. Resuming maintenance.")
        self._is_disconnected = False
        self._succeeded_at = time.monotonic()
        self._reconnect.reset()


def _tick(gateway: Gateway, task: MaintenanceTask, batch: int) -> TickResult | None:
    if not task.in_transaction:
        return task.tick(gateway, batch)
    with gateway.transaction():
        return task.tick(gateway, batch) if try_task_lock(gateway, task.name) else None


def _first_line(error: Exception) -> str:
    text = str(error).strip()
    return text.splitlines()[0] if text else type(error).__name__
