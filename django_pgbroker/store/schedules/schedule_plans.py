"""Set schedules to the instants that the rules of their zones, or the clock, say now. Called by the scheduler."""

from collections.abc import Collection
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.store.arrays import array_of_integers, array_of_moments
from django_pgbroker.store.gateway import Gateway


class PlannedSchedule(NamedTuple):
    """A schedule and its next instant. The fields are the columns of ``find_planned_schedules.sql``, in their order.

    Args:
        definition: JSON as text.
        counts_from: what is after this instant is still to be made.
        next_run_at: the first of it, as it was worked out then.
    """

    id: int
    definition: str
    counts_from: datetime
    next_run_at: datetime | None


class Replanned(NamedTuple):
    """A schedule that has another next instant than before.

    Args:
        name: of the schedule.
        former, next_run_at: its next instant before and now.
    """

    name: str
    former: datetime | None
    next_run_at: datetime | None


def find_planned_schedules(gateway: Gateway, after: int, batch: int) -> list[PlannedSchedule]:
    """The next ``batch`` enabled schedules by cron outside of UTC, behind the id ``after``.

    Raises:
        psycopg.Error: as the server answered.
    """
    return [PlannedSchedule(*row) for row in gateway.fetch("find_planned_schedules", {"after": after, "batch": batch})]


def rewind_schedules(gateway: Gateway) -> list[tuple[str, datetime]]:
    """Have schedules count from now that count from more than a minute to come; names, and what they counted from.

    Raises:
        psycopg.Error: as the server answered.
    """
    return [(name, counted_from) for name, counted_from in gateway.fetch("rewind_schedules")]


def replan_schedules(gateway: Gateway, changes: Collection[tuple[PlannedSchedule, datetime | None]]) -> list[Replanned]:
    """Give schedules another next instant, unless they have gone on or were edited since they were read.

    Args:
        gateway: the scheduler's.
        changes: schedules as they were read, and their next instants.

    Raises:
        psycopg.Error: as the server answered.
    """
    rows = gateway.fetch(
        "replan_schedules",
        {
            "ids": array_of_integers(each.id for each, _ in changes),
            "counts_from": array_of_moments(each.counts_from for each, _ in changes),
            "former": array_of_moments(each.next_run_at for each, _ in changes),
            "next_run_at": array_of_moments(instant for _, instant in changes),
        },
    )
    return [Replanned(*row) for row in rows]
