"""The admin pages of schedule occurrences and their outcomes."""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Any, ClassVar

from django.contrib import admin
from django.db.models import Q, QuerySet
from django.http import HttpRequest
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.base import ReadOnlyAdmin, RestrictedColumns, Rows
from django_pgbroker.admin.display import NOTHING, breakable, is_id, link, under
from django_pgbroker.admin.pagination import Key, KeysetChangeList
from django_pgbroker.admin.schedules.filters import CauseFilter, OccurrenceStateFilter, ProblemFilter, ScheduleFilter
from django_pgbroker.models import Job, Schedule, ScheduleRun
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.presenters.text import name_schedule, tenant_label
from django_pgbroker.presenters.values import (
    Link,
    Section,
    created_link,
    creation_delay,
    describe_missed_occurrences,
    schedule_badge,
)

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_TICK = timedelta(microseconds=1)

#: Later than any time that a schedule can have.
_LAST_POSITION = (datetime(3000, 1, 1, tzinfo=UTC) - _EPOCH) // _TICK


class OccurrenceChangeList(KeysetChangeList):
    """Orders occurrences by ID, or those of one schedule by time, to match the index."""

    def get_queryset(self, request: HttpRequest, exclude_parameters: Any = None) -> QuerySet[Any, Any]:
        """Limit the window of any other filter to the schedule's own occurrences."""
        schedule = request.GET.get("schedule", "")
        self.is_single_schedule = is_id(schedule)
        if self.is_single_schedule:
            self.root_queryset = self.root_queryset.filter(schedule_id=int(schedule))
        return super().get_queryset(request, exclude_parameters)

    def get_ordering(self, request: HttpRequest, queryset: QuerySet[Any, Any]) -> list[Any]:
        if not self.is_single_schedule:
            return super().get_ordering(request, queryset)
        self.order = ["schedule_id", "scheduled_for"]
        return [f"-{name}" for name in self.order]

    def get_results(self, request: HttpRequest) -> None:
        """Load the jobs and run groups for the whole page at once."""
        from django_pgbroker.operations.schedules.history import describe_runs

        super().get_results(request)
        for overview in describe_runs(self.result_list, self.queryset.db):
            overview.run.overview = overview

    def _beyond(self, key: Key, direction: str) -> Q:
        if not self.is_single_schedule:
            return super()._beyond(key, direction)
        return Q(**{f"scheduled_for__{direction}": _EPOCH + min(key[0], _LAST_POSITION) * _TICK})

    @property
    def _scan_order(self) -> Sequence[str]:
        return self.order

    @property
    def _lead(self) -> str:
        return self.order[-1]

    def _key_of(self, row: Any) -> Key:
        return (getattr(row, self._lead),)

    def position_query(self, name: str, key: tuple[int | datetime, ...], resume: str = "") -> str:
        position = (key[0] - _EPOCH) // _TICK if isinstance(key[0], datetime) else key[0]
        return super().position_query(name, (position,), resume)


class ScheduleRunAdmin(RestrictedColumns, ReadOnlyAdmin):
    """Occurrences, newest first."""

    search_fields: ClassVar[tuple[str, ...]] = ()
    changelist_class = OccurrenceChangeList
    list_display = ("due", "schedule_link", "outcome", "why", "made", "lateness", "missed")
    column_models = {"schedule_link": Schedule, "made": Job}
    list_filter = (ScheduleFilter, OccurrenceStateFilter, CauseFilter, ProblemFilter)
    note = gettext_lazy(
        "Created, missed and skipped occurrences, newest first. To see those of one schedule, follow the "
        "link on its page."
    )
    empty_note = gettext_lazy("There are no occurrences.")

    def get_queryset(self, request: HttpRequest) -> Rows:
        return super().get_queryset(request).prefetch_related("schedule__tenant")

    def is_filter_indexed(self, filters: Any) -> bool:
        """Only the filter by schedule has an index."""
        return set(filters) == {"schedule"}

    def get_heading(self, obj: Any) -> str:
        schedule = _schedule_of(obj)
        if schedule is None:
            return _("Occurrence of a deleted schedule, %(time)s") % {"time": obj}
        return _("Occurrence of %(name)s, %(time)s") % {"name": name_schedule(schedule), "time": obj}

    @admin.display(description=gettext_lazy("due"))
    def due(self, run: ScheduleRun) -> str:
        return str(run)

    @admin.display(description=gettext_lazy("schedule"))
    def schedule_link(self, run: Any) -> SafeString | str:
        schedule = _schedule_of(run)
        if schedule is None:
            return NOTHING
        name = link(self.admin_site, Schedule, schedule.pk, breakable(schedule.name))
        return format_html("{}{}", name, under(tenant_label(schedule.tenant.name)))

    @admin.display(description=gettext_lazy("outcome"))
    def outcome(self, run: Any) -> SafeString | str:
        return self.html(run, schedule_badge(run.overview.outcome))

    @admin.display(description=gettext_lazy("cause"))
    def why(self, run: Any) -> str:
        return state_label(run.overview.cause.label)

    @admin.display(description=gettext_lazy("job or run group"))
    def made(self, run: Any) -> SafeString | str:
        return self.html(run, created_link(run.overview))

    @admin.display(description=gettext_lazy("delay"))
    def lateness(self, run: Any) -> str:
        return self.html(run, creation_delay(run.overview))

    @admin.display(description=gettext_lazy("missed"))
    def missed(self, run: Any) -> str:
        return self.html(run, describe_missed_occurrences(run.overview))

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        from django_pgbroker.operations.schedules.history import describe_runs

        [overview] = describe_runs([obj])
        schedule = _schedule_of(obj)
        facts = [
            (_("Schedule"), schedule and Link("schedule", schedule.pk, name_schedule(schedule))),
            (_("Due"), obj.scheduled_for),
            (_("Outcome"), schedule_badge(overview.outcome)),
            (_("Cause"), state_label(overview.cause.label)),
            (_("Job or run group"), created_link(overview)),
            (_("Recorded"), obj.created_at),
            (_("Delay"), creation_delay(overview)),
            (_("Missed"), describe_missed_occurrences(overview)),
        ]
        return [Section(_("Occurrence"), facts)]


def _schedule_of(run: Any) -> Any:
    """Return the schedule, or ``None`` if it was deleted and its occurrences have not been pruned yet."""
    return getattr(run, "schedule", None)
