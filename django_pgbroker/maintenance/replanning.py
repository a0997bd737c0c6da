"""Recalculate the next runs of schedules."""

from datetime import datetime
from functools import partial

from django_pgbroker import telemetry
from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.schedule_plan import read_definition
from django_pgbroker.maintenance.duty import TickResult
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.schedules.schedule_plans import (
    PlannedSchedule,
    Replanned,
    find_planned_schedules,
    replan_schedules,
)


class Replanning:
    """One pass that recalculates the next run of every schedule, because time zone rules may have changed.

    It runs when a process starts, since new rules only arrive with a new process.
    """

    def __init__(self) -> None:
        self._after = 0
        self.is_done = False

    def take_page(self, gateway: Gateway, batch: int) -> TickResult:
        """Recalculate the next ``batch`` schedules. After an error, the same page is processed again."""
        found = find_planned_schedules(gateway, self._after, batch)
        changes = [(each, instant) for each in found if (instant := _plan(each)) != each.next_run_at]
        replanned = replan_schedules(gateway, changes) if changes else []
        self.is_done = len(found) < batch
        self._after = found[-1].id if found else 0
        return TickResult(len(replanned), has_more=True, reports=tuple(partial(_tell, each) for each in replanned))


def _plan(schedule: PlannedSchedule) -> datetime | None:
    try:
        return read_definition(schedule.definition).recurrence.next_after(schedule.counts_from)
    except InvalidSchedule:
        return schedule.next_run_at  # The error is reported when the schedule is due.


def _tell(replanned: Replanned) -> None:
    telemetry.warning(
        "schedule.replanned",
        "Updated the schedule's next run because the rules of its time zone changed.",
        schedule=replanned.name,
        former=str(replanned.former),
        next_run_at=str(replanned.next_run_at),
    )
