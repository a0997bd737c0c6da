"""Read the past occurrences of schedules and their outcomes, as a list or as a daily heatmap."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from datetime import date, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

from django.db.models import QuerySet

from django_pgbroker.conf import current_database
from django_pgbroker.domain.schedules.occurrence_header import Missed, read_missed
from django_pgbroker.domain.schedules.occurrence_states import Cause, OccurrenceState
from django_pgbroker.domain.schedules.time_zones import find_zone
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.domain.workflows.graph import GroupLabel, JobLabel
from django_pgbroker.models import ScheduleRun
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.pages import Page
from django_pgbroker.store.schedules.occurrences import find_last_runs
from django_pgbroker.store.workflows import queries

#: The maximum number of occurrences that a heatmap and the number of failures cover.
MAX_HEATMAP_RUNS = 5_000

#: Thirteen weeks.
HEATMAP_DAYS = 91

_FAILED_JOBS = frozenset({JobState.DEAD, JobState.CANCELLED, JobState.EXPIRED})


@dataclass(frozen=True)
class RunOverview:
    """A ``ScheduleRun`` row with its job or run group, unless retention has deleted that."""

    run: Any
    job: JobLabel | None = None
    group: GroupLabel | None = None

    @property
    def pk(self) -> int:
        return int(self.run.pk)

    @property
    def state(self) -> OccurrenceState:
        return OccurrenceState(self.run.state)

    @property
    def cause(self) -> Cause:
        return Cause(self.run.cause)

    @property
    def outcome(self) -> str:
        """The state of the job or run group, or the reason why there is none."""
        if self.state is not OccurrenceState.MADE:
            return self.state.label
        if self.job is not None:
            return self.job.state.label
        return self.group.state.label if self.group is not None else "gone"

    @property
    def has_failed(self) -> bool:
        """Whether the job or run group finished without completing."""
        if self.job is not None:
            return self.job.state in _FAILED_JOBS
        return self.group is not None and self.group.state in {GroupState.FAILED, GroupState.CANCELLED}

    @property
    def latency(self) -> timedelta:
        """The time from when the occurrence was due until it was created."""
        late: timedelta = self.run.created_at - self.run.scheduled_for
        return max(late, timedelta(0))

    @property
    def missed(self) -> Missed | None:
        """The missed occurrences that this row replaces or records."""
        stored = (self.run.details or {}).get("missed")
        return None if stored is None else read_missed(stored)


@dataclass(frozen=True)
class HeatmapDay:
    """The number of occurrences on one day, in the schedule's time zone.

    Attributes:
        made: Occurrences that created a job or run group.
        failed: Those whose job or run group failed.
        missed: Occurrences that were not created in time.
        skipped: Occurrences that were due while the previous run was unfinished.
    """

    day: date
    made: int = 0
    failed: int = 0
    missed: int = 0
    skipped: int = 0

    @property
    def worst(self) -> str:
        """The day's worst outcome: ``failed``, ``missed``, ``skipped``, ``made`` or ``none``."""
        return next((outcome for outcome in ("failed", "missed", "skipped", "made") if getattr(self, outcome)), "none")

    @property
    def sentence(self) -> str:
        """A summary such as ``2026-11-30: 24 created, 1 failed``."""
        counts = [(self.made, "created"), (self.failed, "failed"), (self.missed, "missed"), (self.skipped, "skipped")]
        summary = ", ".join(f"{count:,} {label}" for count, label in counts if count)
        return f"{self.day:%Y-%m-%d}: {summary or 'no occurrences'}"


@dataclass(frozen=True)
class Heatmap:
    """The daily outcomes of a schedule.

    Attributes:
        days: Consecutive days, ending with today.
        is_truncated: Whether there were too many occurrences to count. The first days are then left out, and even today
            can be incomplete.
    """

    days: tuple[HeatmapDay, ...]
    is_truncated: bool


@dataclass(frozen=True)
class RecentRuns:
    """A schedule's latest occurrences, newest first. ``older`` is the time of the next one, if there are too many."""

    runs: tuple[RunOverview, ...]
    older: datetime | None

    @property
    def failed(self) -> list[RunOverview]:
        return [each for each in self.runs if each.has_failed]


def list_runs(schedule_id: int, *, before: int | None = None, limit: int = 20, using: str | None = None) -> Page:
    """Return one page of ``RunOverview`` objects, latest first. ``before`` is the last ID of the previous page."""
    database = using or current_database()
    runs: QuerySet[Any, Any] = ScheduleRun.objects.using(database).filter(schedule_id=schedule_id)
    if before is not None:
        last = ScheduleRun.objects.using(database).filter(pk=before)
        runs = runs.filter(scheduled_for__lt=last.values("scheduled_for")[:1])
    rows = list(runs.order_by("-scheduled_for")[: limit + 1])
    shown = describe_runs(rows[:limit], database)
    return Page(tuple(shown), rows[limit - 1].pk if len(rows) > limit else None)


def read_last_outcomes(schedule_ids: Collection[int], using: str | None = None) -> dict[int, RunOverview]:
    """Return the last occurrence of each schedule, by schedule ID."""
    if not schedule_ids:
        return {}
    database = using or current_database()
    ids = find_last_runs(open_caller_gateway(database), schedule_ids)
    runs = ScheduleRun.objects.using(database).filter(pk__in=ids)
    return {each.run.schedule_id: each for each in describe_runs(runs, database)}


def describe_runs(runs: Iterable[Any], using: str | None = None) -> list[RunOverview]:
    """Add the states of their jobs and run groups to ``ScheduleRun`` rows."""
    rows = list(runs)
    gateway = open_caller_gateway(using or current_database())
    job_ids = [row.job_id for row in rows if row.job_id is not None]
    group_ids = [row.run_group_id for row in rows if row.run_group_id is not None]
    jobs = queries.describe_jobs(gateway, job_ids) if job_ids else {}
    groups = queries.describe_groups(gateway, group_ids) if group_ids else {}
    return [RunOverview(row, jobs.get(row.job_id), groups.get(row.run_group_id)) for row in rows]


def read_recent_runs(schedule_id: int, using: str | None = None) -> RecentRuns:
    database = using or current_database()
    runs = ScheduleRun.objects.using(database).filter(schedule_id=schedule_id)
    rows = list(runs.order_by("-scheduled_for")[: MAX_HEATMAP_RUNS + 1])
    older = rows.pop().scheduled_for if len(rows) > MAX_HEATMAP_RUNS else None
    return RecentRuns(tuple(describe_runs(rows, database)), older)


def build_heatmap(recent: RecentRuns, zone: str, now: datetime, *, days: int = HEATMAP_DAYS) -> Heatmap:
    """Return the outcomes for the last ``days`` days, including today.

    ``zone`` is the IANA name of the schedule's time zone, and ``now`` is the database's time.
    """
    tz = find_zone(zone)
    today = now.astimezone(tz).date()
    first = today - timedelta(days=days - 1)
    is_truncated = recent.older is not None and recent.older.astimezone(tz).date() >= first
    if is_truncated:
        earliest = recent.runs[-1].run.scheduled_for.astimezone(tz).date()
        first = min(earliest + timedelta(days=1), today)
    return Heatmap(_fill(first, today, _count(recent.runs, tz)), is_truncated)


def _count(runs: Iterable[RunOverview], tz: ZoneInfo) -> Mapping[date, Counter[str]]:
    """Count the outcomes by local date. Missed occurrences that a run replaces count on the day of the last one."""
    counted: dict[date, Counter[str]] = defaultdict(Counter)
    for each in runs:
        day = counted[each.run.scheduled_for.astimezone(tz).date()]
        is_missed = each.state is OccurrenceState.MISSED
        day[each.state.label] += each.missed.count if is_missed and each.missed else 1
        day["failed"] += each.has_failed
        if each.missed and not is_missed:
            counted[each.missed.last.astimezone(tz).date()]["missed"] += each.missed.count
    return counted


def _fill(first: date, today: date, counted: Mapping[date, Counter[str]]) -> tuple[HeatmapDay, ...]:
    days = [first + timedelta(days=number) for number in range((today - first).days + 1)]
    return tuple(HeatmapDay(day, **counted.get(day, Counter())) for day in days)
