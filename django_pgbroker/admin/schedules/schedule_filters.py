"""The filters beside the lists of schedules and of their occurrences."""

from typing import Any

from django.contrib.admin import ModelAdmin, SimpleListFilter
from django.contrib.admin.options import IncorrectLookupParameters
from django.db.models import Q, QuerySet
from django.http import HttpRequest
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.display import is_key
from django_pgbroker.admin.filters import IdFilter, NameFilter, WordFilter
from django_pgbroker.domain.schedules.occurrence_states import Cause, OccurrenceState
from django_pgbroker.domain.schedules.schedule_filter import ScheduleStanding
from django_pgbroker.models import JobType, Schedule, Tenant
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.operations.schedules.schedule_overview import narrow_to_standing

#: A longer list of names helps nobody; others still work in a link.
_MAX_LIST_LENGTH = 300


class ScheduleStateFilter(SimpleListFilter):
    """By how it stands."""

    title = gettext_lazy("state")
    parameter_name = "state"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        """How schedules may stand."""
        return [(each.value, state_label(each.value)) for each in ScheduleStanding]

    def queryset(self, request: HttpRequest, queryset: QuerySet[Any, Any]) -> QuerySet[Any, Any]:
        """The schedules that stand so."""
        chosen = self.value()
        if chosen is None:
            return queryset
        if chosen not in list(ScheduleStanding):
            raise IncorrectLookupParameters(f"Unknown schedule state {chosen!r}.")
        return narrow_to_standing(queryset, chosen)


class OwnerFilter(SimpleListFilter):
    """By who makes it: code that declares it, or people."""

    title = gettext_lazy("owner")
    parameter_name = "owner"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        """Two choices."""
        return [("code", _("declared in code")), ("people", _("created manually"))]

    def queryset(self, request: HttpRequest, queryset: QuerySet[Any, Any]) -> QuerySet[Any, Any]:
        """The schedules of the chosen kind."""
        return queryset if self.value() is None else queryset.filter(Q(owner__isnull=self.value() == "people"))


class TenantFilter(NameFilter):
    """By tenant."""

    title = gettext_lazy("tenant")
    parameter_name = "tenant"
    column = "tenant_id"
    names = Tenant


class ScheduledTypeFilter(WordFilter):
    """By the type of the jobs that it makes; schedules have its name."""

    title = gettext_lazy("job type")
    parameter_name = column = "job_type"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        """All types: to find those that schedules have would read all schedules."""
        names = JobType.objects.order_by("name").values_list("name", flat=True)[:_MAX_LIST_LENGTH]
        return [(name, name) for name in names]


class ScheduleFilter(IdFilter):
    """By schedule. They may be many: none is offered, but pages of schedules link to it, and it can be taken off."""

    title = gettext_lazy("schedule")
    parameter_name = "schedule"
    column = "schedule_id"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        """The chosen one."""
        chosen = request.GET.get(self.parameter_name, "")
        if not is_key(chosen):
            # an impossible one is refused by the query, and not passed over
            return [(chosen, chosen)] if chosen else []
        name = Schedule.objects.filter(pk=int(chosen)).values_list("name", flat=True).first()
        return [(chosen, name or f"#{chosen}")]


class OccurrenceStateFilter(IdFilter):
    """By what became of it."""

    title = gettext_lazy("state")
    parameter_name = column = "state"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        """The states there are."""
        return [(str(state.value), state_label(state.label)) for state in OccurrenceState]


class CauseFilter(IdFilter):
    """By why it was made."""

    title = gettext_lazy("cause")
    parameter_name = column = "cause"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        """The causes there are."""
        return [(str(cause.value), state_label(cause.label)) for cause in Cause]
