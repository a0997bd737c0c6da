"""How the schedules of a database fare, in figures. Read by ``pgbroker_status``, the doctor and screens."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from django.db.models import Count, DurationField, ExpressionWrapper, F, Max, Q, Sum

from django_pgbroker.conf import current_database
from django_pgbroker.domain.schedules.occurrence_states import Cause, OccurrenceState
from django_pgbroker.domain.schedules.schedule_filter import ScheduleStanding
from django_pgbroker.models import Schedule, ScheduleRun
from django_pgbroker.models.clock import Clock
from django_pgbroker.operations.schedules.schedule_overview import condition_of

#: How far back the occurrences are looked at that say how punctual the scheduler is.
PUNCTUALITY_PERIOD = timedelta(hours=1)

#: How many of them, the latest ones.
MAX_OCCURRENCES = 1_000

_TOTALS = ("made", "missed", "skipped", "conflict", "failed")


@dataclass(frozen=True, slots=True)
class Punctuality:
    """How long after their instants the latest occurrences were made that nobody had missed or asked for.

    Args:
        count: occurrences of the last hour that were looked at, ``MAX_OCCURRENCES`` at most.
        median_seconds: half of them came within this; None where there is none. The others are alike.
        p95_seconds: 95 % of them did.
        longest_seconds: all of them did.
    """

    count: int
    median_seconds: float | None = None
    p95_seconds: float | None = None
    longest_seconds: float | None = None


@dataclass(frozen=True, slots=True)
class ScheduleHealth:
    """All schedules of a database.

    Args:
        standings: how many stand how, by the word; each schedule counts once.
        late_seconds: for how long the one that is due the longest has been due; 0 where none is.
        made: occurrences since the schedules were created, by hand and by backfills too. The next four are counted
            since then as well.
        missed: occurrences that nobody made in their time.
        skipped: occurrences that came while the one before had not ended.
        conflicts: occurrences that were there already.
        failures: attempts to make occurrences that failed.
        punctuality: of the last hour.
    """

    standings: Mapping[str, int]
    late_seconds: float
    made: int
    missed: int
    skipped: int
    conflicts: int
    failures: int
    punctuality: Punctuality

    @property
    def count(self) -> int:
        """Schedules, however they stand."""
        return sum(self.standings.values())


def read_schedule_health(using: str | None = None) -> ScheduleHealth:
    """How the schedules fare: one pass over their table, and the latest thousand rows of their history.

    Args:
        using: alias of the database; by default ``PGBROKER["DATABASE"]``.

    Raises:
        ConfigurationError: there is no such alias.
        django.db.DatabaseError: the database is away, or the broker's migrations have not run there.
    """
    database = using or current_database()
    late = ExpressionWrapper(Clock() - F("next_run_at"), output_field=DurationField())
    found = Schedule.objects.using(database).aggregate(
        longest=Max(late, filter=Q(is_enabled=True, removed_at__isnull=True)),
        **{f"in_{each}": Count("pk", filter=condition_of(each)) for each in ScheduleStanding},
        **{f"sum_{each}": Sum(f"{each}_count", default=0) for each in _TOTALS},
    )
    made, missed, skipped, conflicts, failures = (int(found[f"sum_{each}"]) for each in _TOTALS)
    return ScheduleHealth(
        standings={each.value: found[f"in_{each}"] for each in ScheduleStanding},
        late_seconds=max((found["longest"] or timedelta(0)).total_seconds(), 0.0),
        made=made,
        missed=missed,
        skipped=skipped,
        conflicts=conflicts,
        failures=failures,
        punctuality=_judge_punctuality(database),
    )


def _judge_punctuality(database: str) -> Punctuality:
    late = sorted(
        (created_at - scheduled_for).total_seconds()
        for created_at, scheduled_for, state, cause in _latest_occurrences(database)
        if state == OccurrenceState.MADE and cause == Cause.DUE
    )
    if not late:
        return Punctuality(0)
    return Punctuality(len(late), _percentile(late, 50), _percentile(late, 95), late[-1])


def _latest_occurrences(database: str) -> Any:
    """Which of them count is decided afterwards: a condition here could have the whole history read."""
    lately = ScheduleRun.objects.using(database).filter(created_at__gt=Clock() - PUNCTUALITY_PERIOD)
    columns = lately.order_by("-created_at").values_list("created_at", "scheduled_for", "state", "cause")
    return columns[:MAX_OCCURRENCES]


def _percentile(ordered: list[float], percent: int) -> float:
    """The smallest value that so many percent do not exceed."""
    return ordered[-(-len(ordered) * percent // 100) - 1]
