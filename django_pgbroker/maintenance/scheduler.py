"""Tasks that enqueue the jobs and run groups of due schedules."""

import time
from collections.abc import Callable
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial

from django.db import DatabaseError, connections

from django_pgbroker import telemetry
from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.planning import read_definition
from django_pgbroker.maintenance.base import OnDemandTask, TickResult
from django_pgbroker.operations.schedules.scheduler import create_due_occurrences, retry_failed_schedules
from django_pgbroker.operations.schedules.tick_transaction import FailedSchedule, MissedOccurrences, ScheduleTick
from django_pgbroker.runtime.db.django_connections import discard_connection
from django_pgbroker.runtime.service_calls import service_timeout
from django_pgbroker.store.errors import is_read_only
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.maintenance import Work
from django_pgbroker.store.schedules.next_runs import (
    PlannedSchedule,
    Replanned,
    find_planned_schedules,
    replan_schedules,
    rewind_schedules,
)
from django_pgbroker.store.schedules.occurrences import find_failed_schedules, has_due_schedules

#: The interval between full scans. It limits the delay in noticing a schedule that a long transaction committed.
_FULL_SCAN_SECONDS = 10.0

#: If the clock goes back by less than this, schedules wait for it to catch up.
_CLOCK_TOLERANCE = timedelta(minutes=1)

#: The timeout for the payload storage and the encryption key function, which delay all other schedules. A schedule that
#: exceeds it fails and is retried.
SERVICE_TIMEOUT_SECONDS = 5.0


class Replanner:
    """One pass that recalculates the next run of every schedule, because time zone rules may have changed.

    It runs when a process starts, since new rules only arrive with a new process.
    """

    def __init__(self) -> None:
        self._after = 0
        self.is_done = False

    def process_page(self, gateway: Gateway, batch: int) -> TickResult:
        """Recalculate the next ``batch`` schedules. After an error, the same page is processed again."""
        found = find_planned_schedules(gateway, self._after, batch)
        changes = [(each, next_run) for each in found if (next_run := _calculate_next_run(each)) != each.next_run_at]
        replanned = replan_schedules(gateway, changes) if changes else []
        self.is_done = len(found) < batch
        self._after = found[-1].id if found else 0
        return TickResult(
            len(replanned), has_more=True, reports=tuple(partial(_log_replanned, each) for each in replanned)
        )


def _calculate_next_run(schedule: PlannedSchedule) -> datetime | None:
    try:
        return read_definition(schedule.definition).recurrence.next_after(schedule.counts_from)
    except InvalidSchedule:
        return schedule.next_run_at  # The error is reported when the schedule is due.


def _log_replanned(replanned: Replanned) -> None:
    telemetry.warning(
        "schedule.replanned",
        "Updated the schedule's next run because the rules of its time zone changed.",
        schedule=replanned.name,
        former=str(replanned.former),
        next_run_at=str(replanned.next_run_at),
    )


class Scheduler(OnDemandTask):
    """Create the occurrences of due schedules. If none is due, a tick is one query.

    Jobs are enqueued through the normal code path, on this thread's Django connection, in a transaction that holds the
    scheduler's lock. Each schedule's misfire policy decides what happens to runs that were missed.
    """

    name = "scheduler"
    interval_seconds = 0.5
    is_routine = True
    in_transaction = False

    def __init__(self) -> None:
        self._replanner = Replanner()
        self._idle_since: datetime | None = None
        self._full_scan_at = float("-inf")
        self._last_database_time: datetime | None = None

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        if not self._replanner.is_done:
            return self._replan_page(gateway, batch)
        if self._is_due(gateway):
            self.make_room()
            result = _run_tick(gateway.alias, partial(create_due_occurrences, gateway.alias, batch))
            return replace(result, may_be_locked_out=not result.has_more)  # A tick skips locked schedules.
        return TickResult(0)

    def can_skip(self, work: Work) -> bool:
        """Also check whether the database's clock has gone back, which must be noticed while the task is skipped."""
        if not self._replanner.is_done or self._has_clock_gone_back(work.now):
            return False
        self._last_database_time = work.now
        return super().can_skip(work)

    def _has_clock_gone_back(self, now: datetime) -> bool:
        return self._last_database_time is not None and now < self._last_database_time - _CLOCK_TOLERANCE

    def _replan_page(self, gateway: Gateway, batch: int) -> TickResult:
        """Recalculate a page of schedules. After the last page, rewind the schedules that count from a future time."""
        result = self._replanner.process_page(gateway, batch)
        if self._replanner.is_done:
            self._rewind(gateway)
        return result

    def _is_due(self, gateway: Gateway) -> bool:
        """Return whether any schedule is due.

        While an old snapshot is held, the index keeps dead entries for past wake times. Most polls avoid them by
        starting where the last empty poll ended. A periodic full scan finds schedules that were committed late.
        """
        is_full_scan = self._idle_since is None or time.monotonic() >= self._full_scan_at
        is_due, now = has_due_schedules(gateway, None if is_full_scan else self._idle_since)
        if self._has_clock_gone_back(now):
            is_due = self._rewind(gateway) or is_due
        if is_full_scan:
            self._full_scan_at = time.monotonic() + _FULL_SCAN_SECONDS
        self._idle_since = None if is_due else now
        self._last_database_time = now
        return is_due

    @staticmethod
    def _rewind(gateway: Gateway) -> bool:
        """Reset the schedules that advanced while the database's clock was ahead, so they don't wait for that time."""
        rewound = rewind_schedules(gateway)
        for name, counted_from in rewound:
            telemetry.warning(
                "schedule.rewound",
                "The database clock moved backward. Recalculated the schedule's next run.",
                schedule=name,
                counted_from=str(counted_from),
            )
        return bool(rewound)


class ScheduleRetrier(OnDemandTask):
    """Retry each failing schedule once in this process. During a deploy, it may have failed in older code."""

    name = "schedule_retrier"
    interval_seconds = 2
    batch_size = 100
    in_transaction = False

    def __init__(self) -> None:
        self._tried: set[tuple[int, datetime]] = set()

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        failed = find_failed_schedules(gateway)
        self._tried &= failed
        self.failed_parts = ["schedules"] if self._tried else []
        untried = sorted(failed - self._tried)[:batch]
        if not untried:
            return TickResult(0)
        self.make_room()
        result = _run_tick(gateway.alias, partial(retry_failed_schedules, gateway.alias, [each for each, _ in untried]))
        self._tried.update(untried)
        return result


def _run_tick(alias: str, run: Callable[[], ScheduleTick | None]) -> TickResult:
    """Call ``run``, which uses this thread's Django connection, and convert its result."""
    connection = connections[alias]
    if not connection.in_atomic_block and not connection.get_autocommit():
        # With AUTOCOMMIT: False in DATABASES, nothing would commit in this thread.
        connection.set_autocommit(True)
    try:
        with service_timeout(SERVICE_TIMEOUT_SECONDS):
            tick = run()
    except DatabaseError as error:
        if is_read_only(error):
            discard_connection(connection)
        raise
    finally:
        if not connection.in_atomic_block:
            connection.close()
            connection.queries_log.clear()
    if tick is None:
        return TickResult(0)
    reports = [partial(_log_failure, each) for each in tick.failed]
    reports += [partial(_log_missed, each) for each in tick.missed]
    return TickResult(tick.made, tick.has_more, frozenset(tick.woken_queues), reports=tuple(reports))


def _log_failure(failed: FailedSchedule) -> None:
    telemetry.warning(
        "schedule.failed",
        f"Could not enqueue a scheduled run. Retrying. Error: {failed.reason}",
        schedule=failed.name,
        tenant=failed.tenant,
        failures=failed.failures,
    )


def _log_missed(missed: MissedOccurrences) -> None:
    telemetry.info(
        "schedule.missed",
        (f"{missed.missed}. {'Enqueued a catch-up run' if missed.is_caught_up else 'Skipped by the misfire policy'}."),
        schedule=missed.name,
        tenant=missed.tenant,
        count=missed.missed.count,
    )
