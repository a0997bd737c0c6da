"""Lock due schedules, store and read their occurrences, and record their failures."""

from collections.abc import Collection, Sequence
from datetime import datetime
from typing import Any, NamedTuple

from django_pgbroker.domain.schedules.occurrence_states import Cause, OccurrenceState
from django_pgbroker.domain.schedules.planning import DueSchedule
from django_pgbroker.store.arrays import array_of_datetimes, array_of_integers, array_of_numbers, array_of_texts
from django_pgbroker.store.encoding import choose_escape
from django_pgbroker.store.gateway import CallerGateway, Gateway


class DueSchedules(NamedTuple):
    """The schedules that are due. Each list has the longest overdue first.

    Args:
        plain: The schedules that enqueue a single job without dependencies.
        linked: The IDs of the others, which create a run group or depend on their previous occurrence.
    """

    plain: list[DueSchedule]
    linked: list[int]


class OccurrenceRow(NamedTuple):
    """A row for a schedule's history. ``details`` is JSON text."""

    schedule_id: int
    scheduled_for: datetime
    state: OccurrenceState
    cause: Cause
    details: str | None


class Advance(NamedTuple):
    """The update of a schedule after its due occurrences were processed.

    Args:
        counts_from: Occurrences after this time are still to be created.
        next_run_at: The next occurrence, or ``None`` if there are no more.
        last_run_at: The last occurrence that was just created, if any.
        made, missed, skipped, conflicts: The numbers to add to the schedule's counters.
    """

    id: int
    counts_from: datetime
    next_run_at: datetime | None
    last_run_at: datetime | None
    made: int
    missed: int
    skipped: int
    conflicts: int


def has_due_schedules(gateway: Gateway, since: datetime | None) -> tuple[bool, datetime]:
    """Return whether a schedule is due, and the database's time. Schedules that wake up to ``since`` are ignored."""
    is_due, now = gateway.fetch_one("has_due_schedules", {"since": since})
    return bool(is_due), now


def has_overdue_schedules(gateway: Gateway, cutoff: datetime) -> tuple[bool, bool]:
    """Return whether a schedule that was due at ``cutoff`` is still due, and whether one of those is unlocked."""
    has_any, has_unlocked = gateway.fetch_one("has_overdue_schedules", {"cutoff": cutoff})
    return has_any, has_unlocked


def find_due_schedules(gateway: CallerGateway, batch: int) -> DueSchedules:
    """Lock up to ``batch`` due schedules of each kind, skipping locked rows."""
    rows = gateway.fetch("find_due_schedules", {"batch": batch})
    plain = _mark_live(gateway, [row for is_linked, *row in rows if not is_linked])
    return DueSchedules(plain, [schedule_id for is_linked, schedule_id, *_ in rows if is_linked])


def lock_schedules_if_due(gateway: CallerGateway, ids: Collection[int]) -> list[DueSchedule]:
    """Lock and return the schedules in ``ids`` that are due, skipping locked rows."""
    return _mark_live(gateway, gateway.fetch("lock_schedules_if_due", {"ids": array_of_integers(ids)}))


def _mark_live(gateway: CallerGateway, rows: Sequence[Sequence[Any]]) -> list[DueSchedule]:
    """Set ``has_live_run`` on locked schedules. It needs a separate statement, with a snapshot from after the lock."""
    ids_to_check = array_of_integers(schedule_id for schedule_id, *_, needs_check in rows if needs_check)
    live = (
        {row[0] for row in gateway.fetch("find_live_schedules", {"ids": ids_to_check})}
        if ids_to_check != "{}"
        else set()
    )
    return [DueSchedule(*row[:-1])._replace(has_live_run=row[0] in live) for row in rows]


def track_live_runs(gateway: CallerGateway, schedule_id: int) -> list[tuple[int | None, int | None]]:
    """Return the job ID and run group ID of unfinished occurrences, newest first: at most 20 from each end."""
    return [(job_id, group_id) for job_id, group_id in gateway.fetch("track_live_runs", {"schedule_id": schedule_id})]


def lock_and_find_merged(gateway: CallerGateway, job_ids: Collection[int]) -> set[int]:
    """Lock the jobs of occurrences, and return those that a duplicate was merged into."""
    if not job_ids:
        return set()
    params = {"ids": array_of_integers(job_ids)}
    gateway.execute("lock_run_jobs", params)
    return {job_id for (job_id,) in gateway.fetch("find_merged_runs", params)}


def record_occurrences(gateway: CallerGateway, occurrences: Sequence[OccurrenceRow]) -> frozenset[tuple[int, datetime]]:
    """Store occurrences without their jobs. Return the schedule ID and time of those that are new."""
    rows = gateway.fetch(
        "record_occurrences",
        {
            "schedule_ids": array_of_integers(each.schedule_id for each in occurrences),
            "scheduled_for": array_of_datetimes(each.scheduled_for for each in occurrences),
            "states": array_of_integers(each.state for each in occurrences),
            "causes": array_of_integers(each.cause for each in occurrences),
            "details": array_of_texts(each.details for each in occurrences),
        },
    )
    return frozenset((schedule_id, scheduled_for) for schedule_id, scheduled_for in rows)


def link_occurrences(gateway: CallerGateway, links: Sequence[tuple[int, datetime, int | None, int | None]]) -> None:
    """Record the job or run group of occurrences, given as (schedule ID, time, job ID, run group ID)."""
    schedule_ids, times, job_ids, group_ids = zip(*links, strict=True)
    params = {
        "schedule_ids": array_of_integers(schedule_ids),
        "scheduled_for": array_of_datetimes(times),
        "job_ids": array_of_numbers(job_ids),
        "group_ids": array_of_numbers(group_ids),
    }
    gateway.execute("link_occurrences", params)


def advance_schedules(gateway: CallerGateway, advances: Collection[Advance]) -> None:
    """Advance locked schedules to their next occurrences."""
    gateway.execute(
        "advance_schedules",
        {
            "ids": array_of_integers(each.id for each in advances),
            "counts_from": array_of_datetimes(each.counts_from for each in advances),
            "next_run_at": array_of_datetimes(each.next_run_at for each in advances),
            "last_run_at": array_of_datetimes(each.last_run_at for each in advances),
            "made": array_of_integers(each.made for each in advances),
            "missed": array_of_integers(each.missed for each in advances),
            "skipped": array_of_integers(each.skipped for each in advances),
            "conflicts": array_of_integers(each.conflicts for each in advances),
        },
    )


def count_extra_occurrences(gateway: CallerGateway, schedule_id: int, times: Sequence[datetime]) -> None:
    """Count occurrences that were created manually or by a backfill."""
    gateway.execute("count_extra_occurrences", {"id": schedule_id, "made": len(times), "latest": max(times)})


def fail_schedules(gateway: CallerGateway, reasons: Sequence[tuple[int, str]]) -> dict[int, int]:
    """Record that schedules couldn't create an occurrence, given as (schedule ID, error) pairs.

    Return the number of consecutive failures by schedule ID.
    """
    with gateway.connection.wrap_database_errors:
        escape = choose_escape(gateway.connection.connection, (reason for _, reason in reasons))
    rows = gateway.fetch(
        "fail_schedules",
        {
            "ids": array_of_integers(schedule_id for schedule_id, _ in reasons),
            "reasons": array_of_texts(escape(reason) for _, reason in reasons),
        },
    )
    return dict(rows)


def find_failed_schedules(gateway: Gateway) -> set[tuple[int, datetime]]:
    """Return each failing schedule's ID, with a time that identifies the run that failed."""
    return set(gateway.fetch("find_failed_schedules"))


def find_last_runs(gateway: CallerGateway, schedule_ids: Collection[int]) -> list[int]:
    """Return the ID of each schedule's latest occurrence. The ORM would need one query per schedule."""
    return [run_id for (run_id,) in gateway.fetch("find_last_runs", {"ids": array_of_integers(schedule_ids)})]
