"""Correct the next run times of schedules after time zone rules change or the database's clock goes back."""

from collections.abc import Collection
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.store.arrays import array_of_datetimes, array_of_integers
from django_pgbroker.store.gateway import Gateway


class PlannedSchedule(NamedTuple):
    """A schedule and its stored next run time.

    Args:
        definition: JSON text.
        counts_from: Occurrences after this time are still to be created.
        next_run_at: The first of those occurrences, as it was last calculated.
    """

    id: int
    definition: str
    counts_from: datetime
    next_run_at: datetime | None


class Replanned(NamedTuple):
    """A schedule whose next run time changed from ``former`` to ``next_run_at``."""

    name: str
    former: datetime | None
    next_run_at: datetime | None


def find_planned_schedules(gateway: Gateway, after: int, batch: int) -> list[PlannedSchedule]:
    """Return the next ``batch`` active cron schedules that aren't in UTC, after the ID ``after``."""
    return [PlannedSchedule(*row) for row in gateway.fetch("find_planned_schedules", {"after": after, "batch": batch})]


def rewind_schedules(gateway: Gateway) -> list[tuple[str, datetime]]:
    """Reset schedules whose ``counts_from`` is over a minute in the future. Return their names and old values."""
    return [(name, counted_from) for name, counted_from in gateway.fetch("rewind_schedules")]


def replan_schedules(gateway: Gateway, changes: Collection[tuple[PlannedSchedule, datetime | None]]) -> list[Replanned]:
    """Set new next run times, except for schedules that have advanced or were edited since they were read."""
    rows = gateway.fetch(
        "replan_schedules",
        {
            "ids": array_of_integers(each.id for each, _ in changes),
            "counts_from": array_of_datetimes(each.counts_from for each, _ in changes),
            "former": array_of_datetimes(each.next_run_at for each, _ in changes),
            "next_run_at": array_of_datetimes(next_run for _, next_run in changes),
        },
    )
    return [Replanned(*row) for row in rows]
