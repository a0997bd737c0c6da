"""Decide when each maintenance task runs, and when it can be skipped."""

import math
import random
import time

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.maintenance.base import MaintenanceTask
from django_pgbroker.runtime.clocks import BackoffTimer
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.maintenance import Work, find_work
from django_pgbroker.tenancy import all_tenants

#: Processes that start together spread their first ticks over this long.
_STAGGER_SECONDS = 2.0

#: The pause after a task has used all its consecutive ticks and has more work. Other tasks run meanwhile.
_BUSY_PAUSE_SECONDS = 0.1

#: A task that scans jobs takes at most this share of the time, unless it would have to pause for longer than this.
_SCAN_SHARE = 0.05
_MAX_SCAN_PAUSE_SECONDS = 9.0

#: The longest backoff of a failing task, and the interval at which its failures are logged.
_FAILURE_CAP_SECONDS = 60.0

#: After this many failures in a row, the worker gives way to another, or reports that it is not ready.
_FAILING_AFTER = 3

#: How often a worker that has given way retries what it failed at. It may be the only one that recovers.
_STANDBY_RETRY_SECONDS = 30.0

#: A reduced batch size grows back to its full size in this many successful ticks.
_RESTORE_STEPS = 20

#: The longest time for which ``WorkCheck`` caches its result.
_CHECK_INTERVAL_SECONDS = 3.0

#: After a failed check, no task is skipped for this long.
_CHECK_RETRY_SECONDS = 60.0


class TaskTimer:
    """The next run time and the batch size of one task.

    The local clock only decides when to poll. The database's clock decides which rows are due.
    """

    def __init__(self, task: MaintenanceTask) -> None:
        self.task = task
        self.batch = task.batch_size
        self.failures = self._disconnections = 0
        #: Whether errors other than timeouts keep the task from running.
        self.is_failing = False
        self.due_at = time.monotonic() + _jitter(0, min(task.interval_seconds, _STAGGER_SECONDS))
        self._backoff = BackoffTimer(first_seconds=1.0, cap_seconds=_FAILURE_CAP_SECONDS)
        self._logged_at = float("-inf")
        self._succeeded_at = float("-inf")
        self._has_more = False
        self.tried_at = float("-inf")
        #: Whether the task must run until it has no work left, with or without a lease. See ``request()``.
        self.is_requested = False
        self.requested_at = float("-inf")

    def request(self) -> None:
        self.due_at = self.requested_at = time.monotonic()
        self.is_requested = True

    def list_failures(self) -> list[str]:
        return [self.task.name] if self.is_failing else list(self.task.failed_parts)

    def find_due_time(self, *, is_elected: bool) -> float:
        if is_elected or self.is_requested or self.task.is_unfinished:
            return self.due_at
        return self.tried_at + _STANDBY_RETRY_SECONDS if self.list_failures() else math.inf

    @property
    def must_run(self) -> bool:
        """Whether to run without checking for work: the task is new, failing, unfinished, or was skipped too long."""
        is_overdue = time.monotonic() - self._succeeded_at >= self.task.max_skip_seconds
        return is_overdue or self._has_more or self.failures > 0 or self.is_requested or bool(self.task.failed_parts)

    def reschedule(self, has_more: bool, tick_seconds: float = 0.0) -> None:
        """Schedule the next tick, after this process or another has run the task."""
        self._has_more = has_more
        seconds = self.task.interval_seconds
        if self.task.scans_jobs:
            seconds = max(seconds, min(tick_seconds / _SCAN_SHARE, _MAX_SCAN_PAUSE_SECONDS))
        self._wait(min(_BUSY_PAUSE_SECONDS, seconds) if has_more else seconds * _jitter(0.9, 1.1))

    def record_success(self) -> bool:
        """Record a successful tick. Return whether the previous one had failed."""
        has_recovered = self.failures > 0
        self._succeeded_at = time.monotonic()
        self.failures = self._disconnections = 0
        self.is_failing = False
        self._backoff.reset()
        self._logged_at = float("-inf")
        self.batch = min(self.batch + max(self.task.batch_size // _RESTORE_STEPS, 1), self.task.batch_size)
        return has_recovered

    def record_failure(self, is_timeout: bool) -> bool:
        """Back off, and halve the batch size after a timeout. Return whether to log the failure."""
        self.failures += 1
        self.is_failing = self.failures >= _FAILING_AFTER and not is_timeout
        if is_timeout:
            self.batch = max(self.batch // 2, 1)
        self._wait(self._backoff.next_seconds())
        should_log = time.monotonic() - self._logged_at >= _FAILURE_CAP_SECONDS
        if should_log:
            self._logged_at = time.monotonic()
        return should_log

    def record_disconnection(self, *, was_working: bool) -> bool:
        """Let the other tasks go first. Return whether this one has lost a working connection too often for chance."""
        self._disconnections += was_working
        self._wait(0)
        return was_working and self._disconnections >= _FAILING_AFTER

    def _wait(self, seconds: float) -> None:
        self.due_at = time.monotonic() + seconds


def _jitter(low: float, high: float) -> float:
    return random.uniform(low, high)  # noqa: S311 - jitter, not a secret


class WorkCheck:
    """One check for work that the frequent tasks share, so that an idle process runs few transactions.

    The result is cached until ``expires_at``. The check looks that far ahead, so a known due time is never missed.
    """

    def __init__(self) -> None:
        self._seconds = min(_CHECK_INTERVAL_SECONDS, get_settings().reclaim_interval_seconds)
        self._work: Work | None = None
        self.expires_at = -math.inf

    def can_skip(self, gateway: Gateway, task: MaintenanceTask) -> bool:
        """Return whether the task can wait until ``expires_at``.

        Raises:
            psycopg.Error: The connection was lost.
        """
        if time.monotonic() >= self.expires_at:
            self._refresh(gateway)
        return self._work is not None and task.can_skip(self._work)

    def _refresh(self, gateway: Gateway) -> None:
        try:
            with all_tenants():
                self._work, seconds = find_work(gateway, self._seconds), self._seconds
        except psycopg.Error as error:
            if gateway.connection.closed:
                raise
            self._work, seconds = None, _CHECK_RETRY_SECONDS
            telemetry.info(
                "maintenance.check_failed", f"Could not check for work, so every maintenance task runs: {error}".strip()
            )
        self.expires_at = time.monotonic() + seconds
