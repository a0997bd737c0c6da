"""Statistics for all schedules of a database: their statuses, totals and delays."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from django.db import connections
from django.db.models import Count, DurationField, ExpressionWrapper, F, Max, Q, Sum

from django_pgbroker.conf import current_database
from django_pgbroker.domain.schedules.occurrence_states import Cause, OccurrenceState
from django_pgbroker.domain.schedules.status import ScheduleStatus
from django_pgbroker.models import Schedule, ScheduleRun
from django_pgbroker.models.clock import Clock
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.schedules.overview import LATE_AFTER, status_condition
from django_pgbroker.runtime.db.shared_sessions import is_proxied
from django_pgbroker.store.sessions import has_scheduler_session

#: The period in which the scheduler's delay is measured.
PUNCTUALITY_PERIOD = timedelta(hours=1)

#: The maximum number of recent occurrences to measure.
MAX_OCCURRENCES = 1_000

_TOTALS = ("made", "missed", "skipped", "conflict", "failed")


@dataclass(frozen=True, slots=True)
class Punctuality:
    """The delay between the due time and the creation of recent occurrences.

    Only regular occurrences count, not missed or manual ones. The durations are ``None`` if ``count`` is 0.
    """

    count: int
    median_seconds: float | None = None
    p95_seconds: float | None = None
    longest_seconds: float | None = None


@dataclass(frozen=True, slots=True)
class ScheduleHealth:
    """The statistics for all schedules. The totals are counted since each schedule was created.

    Attributes:
        standings: The number of schedules in each status. Each schedule is counted once.
        late_seconds: The delay of the most overdue schedule, or 0.
        made: Occurrences that were created, including manual runs and backfills.
        missed: Occurrences that were not created in time.
        skipped: Occurrences that were due while the previous run was unfinished.
        conflicts: Occurrences that already existed.
        failures: Failed attempts to create occurrences.
        punctuality: The delays in the last hour.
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
        """The total number of schedules."""
        return sum(self.standings.values())


def read_schedule_health(using: str | None = None) -> ScheduleHealth:
    """Compute the statistics from one scan of the schedules and the latest 1,000 occurrences."""
    database = using or current_database()
    late = ExpressionWrapper(Clock() - F("next_run_at"), output_field=DurationField())
    found = Schedule.objects.using(database).aggregate(
        longest=Max(late, filter=Q(is_enabled=True, removed_at__isnull=True)),
        **{f"in_{each}": Count("pk", filter=status_condition(each)) for each in ScheduleStatus},
        **{f"sum_{each}": Sum(f"{each}_count", default=0) for each in _TOTALS},
    )
    created, missed, skipped, conflicts, failures = (int(found[f"sum_{each}"]) for each in _TOTALS)
    return ScheduleHealth(
        standings={each.value: found[f"in_{each}"] for each in ScheduleStatus},
        late_seconds=max((found["longest"] or timedelta(0)).total_seconds(), 0.0),
        made=created,
        missed=missed,
        skipped=skipped,
        conflicts=conflicts,
        failures=failures,
        punctuality=_measure_punctuality(database),
    )


def lacks_scheduler(database: str) -> bool:
    """Return whether schedules are waiting, and no process that would run them is connected."""
    waiting = Schedule.objects.using(database).active().filter(wake_at__isnull=False)
    if is_proxied(connections[database]):  # A pooler hides its clients, so only a late schedule is evidence.
        return bool(waiting.filter(wake_at__lt=Clock() - LATE_AFTER).exists())
    return bool(waiting.exists()) and not has_scheduler_session(open_caller_gateway(database))


def _measure_punctuality(database: str) -> Punctuality:
    delays = sorted(
        (created_at - scheduled_for).total_seconds()
        for created_at, scheduled_for, state, cause in _latest_occurrences(database)
        if state == OccurrenceState.MADE and cause == Cause.DUE
    )
    if not delays:
        return Punctuality(0)
    return Punctuality(len(delays), _percentile(delays, 50), _percentile(delays, 95), delays[-1])


def _latest_occurrences(database: str) -> Any:
    """Return the latest occurrences unfiltered, because a further condition could cause a scan of the whole history."""
    recent = ScheduleRun.objects.using(database).filter(created_at__gt=Clock() - PUNCTUALITY_PERIOD)
    columns = recent.order_by("-created_at").values_list("created_at", "scheduled_for", "state", "cause")
    return columns[:MAX_OCCURRENCES]


def _percentile(ordered: list[float], percent: int) -> float:
    """Return a nearest-rank percentile."""
    return ordered[-(-len(ordered) * percent // 100) - 1]
