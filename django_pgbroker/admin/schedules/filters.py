"""The list filters for schedules and their occurrences."""

from typing import Any

from django.contrib.admin import ModelAdmin, SimpleListFilter
from django.contrib.admin.options import IncorrectLookupParameters
from django.db.models import Q, QuerySet
from django.http import HttpRequest
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.display import is_id
from django_pgbroker.admin.filters import IdFilter, NameFilter, TextFilter
from django_pgbroker.domain.schedules.occurrence_states import Cause, OccurrenceState
from django_pgbroker.domain.schedules.status import ScheduleStatus
from django_pgbroker.models import JobType, Schedule, Tenant
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.presenters.text import name_schedule
from django_pgbroker.registry import registry

#: The maximum number of choices. Other names still work in a link.
_MAX_LIST_LENGTH = 300


class ScheduleStateFilter(SimpleListFilter):
    title = gettext_lazy("state")
    parameter_name = "state"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        return [(each.value, state_label(each.value)) for each in ScheduleStatus]

    def queryset(self, request: HttpRequest, queryset: QuerySet[Any, Any]) -> QuerySet[Any, Any]:
        from django_pgbroker.operations.schedules.overview import filter_by_status

        selected = self.value()
        if selected is None:
            return queryset
        if selected not in list(ScheduleStatus):
            raise IncorrectLookupParameters(f"Unknown schedule state {selected!r}.")
        return filter_by_status(queryset, selected)


class OwnerFilter(SimpleListFilter):
    """Separates schedules that are declared in code from those that were created manually."""

    title = gettext_lazy("owner")
    parameter_name = "owner"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        return [("code", _("declared in code")), ("people", _("created manually"))]

    def queryset(self, request: HttpRequest, queryset: QuerySet[Any, Any]) -> QuerySet[Any, Any]:
        return queryset if self.value() is None else queryset.filter(Q(owner__isnull=self.value() == "people"))


class TenantFilter(NameFilter):
    title = gettext_lazy("tenant")
    parameter_name = "tenant"
    column = "tenant_id"
    names = Tenant


class ScheduledTypeFilter(TextFilter):
    """Filters by the name of the job type that a schedule enqueues."""

    title = gettext_lazy("job type")
    parameter_name = column = "job_type"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        """Offer all job types but Celery's tasks, because finding the scheduled ones would read every schedule."""
        job_types = JobType.objects.exclude(name__in=[each.name for each in registry.all() if each.is_celery_task])
        names = job_types.order_by("name").values_list("name", flat=True)[:_MAX_LIST_LENGTH]
        return [(name, name) for name in names]


class ScheduleFilter(IdFilter):
    """Filters occurrences by schedule. Schedule pages link to it, and it offers only the active choice."""

    title = gettext_lazy("schedule")
    parameter_name = "schedule"
    column = "schedule_id"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        selected = request.GET.get(self.parameter_name, "")
        if not is_id(selected):
            # Keep an invalid value as a choice, so that the query rejects it instead of ignoring it.
            return [(selected, selected)] if selected else []
        schedule = Schedule.objects.filter(pk=int(selected)).only("name", "tenant").first()
        return [(selected, name_schedule(schedule) if schedule else f"#{selected}")]


class OccurrenceStateFilter(IdFilter):
    title = gettext_lazy("state")
    parameter_name = column = "state"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        return [(str(state.value), state_label(state.label)) for state in OccurrenceState]


class CauseFilter(IdFilter):
    title = gettext_lazy("cause")
    parameter_name = column = "cause"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        return [(str(cause.value), state_label(cause.label)) for cause in Cause]


class ProblemFilter(SimpleListFilter):
    """Lists the occurrences behind a schedule's "Failures" and "Missed". It is offered only for one schedule."""

    title = gettext_lazy("problem")
    parameter_name = "problem"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        is_offered = is_id(request.GET.get(ScheduleFilter.parameter_name, ""))
        return [(each, state_label(each)) for each in ("failed", "missed") if is_offered]

    def queryset(self, request: HttpRequest, queryset: QuerySet[Any, Any]) -> QuerySet[Any, Any]:
        from django_pgbroker.operations.schedules.history import read_recent_runs

        match self.value():
            case None:
                return queryset
            case "missed":
                return queryset.filter(details__has_key="missed")
            case "failed":
                recent = read_recent_runs(int(request.GET[ScheduleFilter.parameter_name]), queryset.db)
                return queryset.filter(pk__in=[each.pk for each in recent.failed])
        raise IncorrectLookupParameters(f"Unknown problem {self.value()!r}.")
