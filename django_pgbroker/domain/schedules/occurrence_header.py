"""The job header that identifies a schedule occurrence, which handlers read as ``ctx.occurrence``."""

import json
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from django_pgbroker.domain.internal_headers import SCHEDULE_HEADER
from django_pgbroker.domain.schedules.occurrence_states import Cause
from django_pgbroker.domain.validation import describe_time


@dataclass(frozen=True)
class Missed:
    """A range of missed occurrences.

    Args:
        is_exact: If false, ``count`` is a lower bound. Cron expressions are not counted beyond 1,000.
    """

    count: int
    is_exact: bool
    first: datetime
    last: datetime

    def __str__(self) -> str:
        if self.count == 1:
            return f"1 occurrence was missed, at {describe_time(self.first)}"
        prefix = "" if self.is_exact else "at least "
        return (
            f"{prefix}{self.count} occurrences were missed, "
            f"from {describe_time(self.first)} to {describe_time(self.last)}"
        )


@dataclass(frozen=True)
class JobOccurrence:
    """The schedule occurrence that created a job, available in the handler as `ctx.occurrence`.

    Attributes:
        schedule: The schedule's name.
        scheduled_for: When the occurrence was due, in UTC. For a manual run, when it was requested.
        cause: `"due"`, `"misfire"` (missed and created late), `"manual"` or `"backfill"`.
        missed: The missed occurrences that this run replaces, with `count`, `is_exact`, `first` and `last`. Only set
            with the `run_once` misfire policy.
    """

    schedule: str
    scheduled_for: datetime
    cause: str
    missed: Missed | None = None


def name_occurrence(schedule_id: int, scheduled_for: datetime) -> str:
    """Return the job key or run group name of an occurrence: ``schedule:7:2026-11-30T06:00:00+00:00``."""
    return f"schedule:{schedule_id}:{scheduled_for.astimezone(UTC).isoformat()}"


def write_occurrence(
    schedule: str, scheduled_for: datetime, cause: Cause, missed: Missed | None, *, may_be_cancelled: bool = False
) -> dict[str, Any]:
    """Return the value of the header. The SQL that merges a duplicate into the job sets its ``is_merged`` to true."""
    header: dict[str, Any] = {
        "name": schedule,
        "scheduled_for": scheduled_for.astimezone(UTC).isoformat(),
        "cause": cause.label,
    }
    if may_be_cancelled:
        header["is_merged"] = False
    if missed is not None:
        header["missed"] = write_missed(missed)
    return header


def read_occurrence(headers: str | None) -> JobOccurrence | None:
    """Return the occurrence in a job's JSON headers, or ``None`` if no schedule created the job."""
    if headers is None or SCHEDULE_HEADER not in headers:
        return None
    stored = json.loads(headers).get(SCHEDULE_HEADER)
    if stored is None:
        return None
    missed = stored.get("missed")
    return JobOccurrence(
        stored["name"],
        datetime.fromisoformat(stored["scheduled_for"]),
        stored["cause"],
        None if missed is None else read_missed(missed),
    )


def write_missed(missed: Missed) -> dict[str, Any]:
    return {
        "count": missed.count,
        "is_exact": missed.is_exact,
        "first": missed.first.astimezone(UTC).isoformat(),
        "last": missed.last.astimezone(UTC).isoformat(),
    }


def read_missed(stored: dict[str, Any]) -> Missed:
    first, last = (datetime.fromisoformat(stored[name]) for name in ("first", "last"))
    return Missed(stored["count"], stored["is_exact"], first, last)
