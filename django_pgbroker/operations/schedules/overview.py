"""List schedules and read their details: status, next run and recent outcomes."""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import cached_property
from itertools import dropwhile
from typing import Any

from django.db.models import F, Q, QuerySet

from django_pgbroker.conf import current_database
from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.descriptions import describe_target, describe_timing
from django_pgbroker.domain.schedules.planning import read_definition
from django_pgbroker.domain.schedules.spec import ScheduleSpec
from django_pgbroker.domain.schedules.status import EVERY_SCHEDULE, ScheduleFilter, ScheduleStatus
from django_pgbroker.domain.schedules.time_zones import find_zone
from django_pgbroker.models import Schedule, ScheduleRun
from django_pgbroker.models.clock import Clock
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.pages import Page
from django_pgbroker.operations.queries.lookups import find_tenant
from django_pgbroker.operations.schedules.history import (
    Heatmap,
    RecentRuns,
    RunOverview,
    build_heatmap,
    describe_runs,
    list_runs,
    read_last_outcomes,
    read_recent_runs,
)
from django_pgbroker.operations.schedules.lookup import resolve_schedule
from django_pgbroker.operations.schedules.preview import SchedulePreview, preview_spec

#: A running scheduler creates an occurrence within half a second, unless its thread is busy with other tasks.
LATE_AFTER = timedelta(seconds=15)


@dataclass(frozen=True)
class ScheduleOverview:
    """A schedule in a list.

    Attributes:
        schedule: The ``Schedule`` row, read through ``with_overview_fields()``.
        last: The last occurrence, or ``None`` if there is none or it was not loaded.
    """

    schedule: Any
    last: RunOverview | None = None

    @property
    def pk(self) -> int:
        return int(self.schedule.pk)

    @cached_property
    def spec(self) -> ScheduleSpec | None:
        """The parsed definition, or ``None`` if it is no longer valid."""
        try:
            return read_definition(json.dumps(self.schedule.definition))
        except InvalidSchedule:
            return None

    @property
    def description(self) -> str:
        """A description of the run times."""
        return describe_timing(self.spec.recurrence) if self.spec else "Invalid definition"

    @property
    def target(self) -> str:
        """A description of the job or run group that each occurrence creates."""
        return describe_target(self.spec) if self.spec else str(self.schedule.job_type or "a run group")

    @property
    def status(self) -> ScheduleStatus:
        row = self.schedule
        if row.removed_at is not None:
            return ScheduleStatus.REMOVED
        if not row.is_enabled:
            return ScheduleStatus.DISABLED
        if row.failures:
            return ScheduleStatus.FAILING
        if row.next_run_at is None:
            return ScheduleStatus.ENDED
        return ScheduleStatus.LATE if self.lateness > LATE_AFTER else ScheduleStatus.ENABLED

    @property
    def is_inactive(self) -> bool:
        """Whether the schedule is disabled or removed."""
        return not self.schedule.is_enabled or self.schedule.removed_at is not None

    @property
    def next_run_at(self) -> datetime | None:
        """The next run time, or ``None`` if the schedule is inactive or has ended."""
        return None if self.is_inactive else self.schedule.next_run_at

    @property
    def lateness(self) -> timedelta:
        """The time by which the next occurrence is overdue, or zero."""
        row = self.schedule
        if self.next_run_at is None:
            return timedelta(0)
        late: timedelta = row.read_at - row.next_run_at
        return max(late, timedelta(0))


@dataclass(frozen=True)
class ScheduleDetail:
    """The details of one schedule.

    Attributes:
        preview: The run times, or ``None`` if the definition is no longer valid.
        runs: The latest occurrences, newest first.
        past_runs: The occurrences at the preview's past times, by time.
        heatmap: The outcomes of the last weeks, or ``None`` without a preview.
        recent: The occurrences that failures are counted in.
    """

    overview: ScheduleOverview
    preview: SchedulePreview | None
    runs: tuple[RunOverview, ...]
    past_runs: Mapping[datetime, RunOverview]
    heatmap: Heatmap | None
    recent: RecentRuns


def list_schedules(
    schedule_filter: ScheduleFilter = EVERY_SCHEDULE,
    *,
    after: int | None = None,
    limit: int = 100,
    using: str | None = None,
) -> Page:
    """Return one page of ``ScheduleOverview`` objects by name. ``after`` is the previous page's ``next_before``.

    Raises:
        InvalidOption: The filter's tenant does not exist.
    """
    database = using or current_database()
    matching = _apply_filter(with_overview_fields(Schedule.objects.using(database)), schedule_filter, database)
    if after is not None:
        name = Schedule.objects.using(database).filter(pk=after).values("name")[:1]
        matching = matching.filter(Q(name__gt=name) | Q(name=name, pk__gt=after))
    rows = list(matching.order_by("name", "pk")[: limit + 1])
    shown = tuple(describe_schedules(rows[:limit], database))
    return Page(shown, rows[limit - 1].pk if len(rows) > limit else None)


def find_schedule(reference: int | str, *, tenant: str | None = None, using: str | None = None) -> ScheduleDetail:
    """Return the details of a schedule. See ``resolve_schedule()`` for the arguments and exceptions."""
    database = using or current_database()
    found = resolve_schedule(open_caller_gateway(database), reference, tenant)
    return read_schedule_detail(with_overview_fields(Schedule.objects.using(database)).get(pk=found.id), database)


def read_schedule_detail(schedule: Any, using: str | None = None) -> ScheduleDetail:
    """Return the details of a schedule that was read through ``with_overview_fields()``."""
    database = using or current_database()
    runs = tuple(list_runs(schedule.pk, using=database).rows)
    overview = ScheduleOverview(schedule, runs[0] if runs else None)
    recent = read_recent_runs(schedule.pk, database)
    if overview.spec is None:
        return ScheduleDetail(overview, None, runs, {}, None, recent)
    preview = preview_spec(overview.spec, schedule.read_at)
    times = [each.instant for each in preview.past]
    past = ScheduleRun.objects.using(database).filter(schedule_id=schedule.pk, scheduled_for__in=times)
    past_runs = {each.run.scheduled_for: each for each in describe_runs(past, database)}
    heatmap = build_heatmap(recent, overview.spec.recurrence.zone, schedule.read_at)
    # Before the schedule existed, only backfilled occurrences are real.
    real = [each for each in preview.past if each.instant >= schedule.created_at or each.instant in past_runs]
    created_on = min(schedule.created_at, schedule.read_at).astimezone(find_zone(overview.spec.recurrence.zone)).date()
    days = dropwhile(lambda day: day.day < created_on and day.worst == "none", heatmap.days)
    preview, heatmap = replace(preview, past=real), replace(heatmap, days=tuple(days))
    return ScheduleDetail(overview, preview, runs, past_runs, heatmap, recent)


def with_overview_fields(schedules: QuerySet[Any, Any]) -> QuerySet[Any, Any]:
    """Add the tenant and the database's time, which a ``ScheduleOverview`` needs."""
    rows: QuerySet[Any, Any] = schedules.select_related("tenant").annotate(read_at=Clock())
    return rows


def describe_schedules(schedules: Iterable[Any], using: str | None = None) -> list[ScheduleOverview]:
    """Add their last outcomes to rows that were read through ``with_overview_fields()``."""
    rows = list(schedules)
    last = read_last_outcomes([row.pk for row in rows], using)
    return [ScheduleOverview(row, last.get(row.pk)) for row in rows]


def filter_by_status(schedules: QuerySet[Any, Any], status: str) -> QuerySet[Any, Any]:
    return schedules.filter(status_condition(ScheduleStatus(status)))


def status_condition(status: ScheduleStatus) -> Q:
    """Return the condition for the schedules with a status. The statuses are mutually exclusive."""
    active = Q(is_enabled=True, removed_at__isnull=True)
    late = Q(next_run_at__lt=Clock() - LATE_AFTER)
    conditions = {
        ScheduleStatus.REMOVED: Q(removed_at__isnull=False),
        ScheduleStatus.DISABLED: Q(removed_at__isnull=True, is_enabled=False),
        ScheduleStatus.FAILING: active & Q(failures__gt=0),
        ScheduleStatus.LATE: active & Q(failures=0) & late,
        ScheduleStatus.ENDED: active & Q(failures=0, next_run_at__isnull=True),
        ScheduleStatus.ENABLED: active & Q(failures=0, next_run_at__isnull=False) & ~late,
    }
    return conditions[status]


def _apply_filter(schedules: QuerySet[Any, Any], schedule_filter: ScheduleFilter, database: str) -> QuerySet[Any, Any]:
    if schedule_filter.status is not None:
        schedules = filter_by_status(schedules, schedule_filter.status)
    if schedule_filter.tenant is not None:
        schedules = schedules.filter(tenant_id=find_tenant(schedule_filter.tenant, database))
    if schedule_filter.job_type is not None:
        schedules = schedules.filter(job_type=schedule_filter.job_type)
    if schedule_filter.text is not None:
        schedules = schedules.filter(name__icontains=schedule_filter.text)
    return schedules


def list_upcoming(until: datetime, *, limit: int = 100, using: str | None = None) -> list[ScheduleOverview]:
    """Return the enabled schedules that are due by ``until``, soonest first."""
    database = using or current_database()
    due = with_overview_fields(Schedule.objects.using(database)).filter(
        is_enabled=True, removed_at__isnull=True, wake_at__lte=until
    )
    return [ScheduleOverview(row) for row in due.order_by(F("wake_at"), "pk")[:limit]]
