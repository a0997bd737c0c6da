"""The filters of the job list. They apply to live and archived jobs alike, so that tabs can keep them."""

from collections.abc import Iterator
from datetime import timedelta
from functools import cached_property
from typing import Any

from django.contrib.admin import ModelAdmin
from django.contrib.admin.options import IncorrectLookupParameters
from django.db.models import Q
from django.http import HttpRequest
from django.utils.translation import gettext_lazy as _

from django_pgbroker.admin.access import can_view_executions
from django_pgbroker.admin.filters import (
    ConditionFilter,
    IdFilter,
    JobTypeFilter,
    LinkedFilter,
    NameFilter,
    QueueFilter,
    RunGroupFilter,
)
from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.job_search import SEARCH_DAYS
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.validation import read_fingerprint
from django_pgbroker.models import Execution, Job, Tenant, Worker
from django_pgbroker.models.clock import ago
from django_pgbroker.models.jobs import PREFETCHED
from django_pgbroker.models.state_labels import state_label

ANY_TIME = "all"
#: The period of an unindexed search, unless the user chooses another.
SEARCH_PERIOD = f"{SEARCH_DAYS}d"
PERIODS = {
    "1h": (timedelta(hours=1), _("Last hour")),
    "6h": (timedelta(hours=6), _("Last 6 hours")),
    "24h": (timedelta(hours=24), _("Last 24 hours")),
    "7d": (timedelta(days=7), _("Last 7 days")),
    "30d": (timedelta(days=30), _("Last 30 days")),
}


def within(period: str, column: str) -> Q:
    if period == ANY_TIME:
        return Q()
    if period not in PERIODS:
        raise IncorrectLookupParameters(f"Invalid period: {period!r}.")
    return Q(**{f"{column}__gte": ago(PERIODS[period][0])})


class SinceFilter(ConditionFilter):
    """Filter live jobs by enqueue time, and finished jobs and executions by finish time."""

    title = _("period")
    parameter_name = "since"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        return [(name, str(label)) for name, (_duration, label) in PERIODS.items()]

    def condition(self, value: str, model: Any) -> Q:
        return within(value, "created_at" if model is Job else "finished_at")

    def choices(self, changelist: Any) -> Iterator[Any]:
        default = getattr(changelist, "default_period", ANY_TIME)
        for name, label in [(ANY_TIME, _("Any time")), *self.lookup_choices]:
            query = changelist.get_query_string({self.parameter_name: None if name == default else name})
            yield {"selected": name == (self.value() or default), "query_string": query, "display": label}


class StateFilter(IdFilter):
    title = _("state")
    parameter_name = column = "state"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        return [(str(state.value), state_label(state.label)) for state in JobState]


class PrefetchedFilter(ConditionFilter):
    title = _("prefetched")
    parameter_name = "prefetched"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        return [("1", str(_("Yes"))), ("0", str(_("No")))]

    def condition(self, value: str, model: Any) -> Q:
        if value not in {"0", "1"}:
            raise IncorrectLookupParameters(f"Invalid value for prefetched: {value!r}.")
        return PREFETCHED if value == "1" else ~PREFETCHED


class OverdueFilter(ConditionFilter):
    """Running jobs that are long past their timeout. The dashboard links to it, and it has no menu until then."""

    title = _("overdue")
    parameter_name = "overdue"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        return [("1", str(_("Yes")))] if self.value() else []

    def condition(self, value: str, model: Any) -> Q:
        from django_pgbroker.models.index_scan import has_id

        if value != "1":
            raise IncorrectLookupParameters(f"Invalid value for overdue: {value!r}.")
        return Q(has_id(self._ids))

    @cached_property
    def _ids(self) -> list[int]:
        from django_pgbroker.operations.queries.job_conditions import list_overdue_ids

        return list_overdue_ids(Job.objects.all().db)


class TenantFilter(NameFilter):
    title = _("tenant")
    parameter_name = "tenant"
    column = "tenant_id"
    names = Tenant

    def has_output(self) -> bool:
        return len(self.lookup_choices) > 1 or self.value() is not None


class WorkerFilter(LinkedFilter):
    """Live jobs that a worker has claimed, and finished jobs that it attempted."""

    title = _("worker")
    parameter_name = "worker"
    column = "worker_id"
    names = Worker

    def condition(self, value: str, model: Any) -> Q:
        from django_pgbroker.operations.queries.job_conditions import has_worker

        condition = super().condition(value, model)
        if model is Execution:
            return condition
        return has_worker(int(value), is_live=model is Job, can_view_executions=can_view_executions(self.request))


class LastErrorFilter(ConditionFilter):
    """Live jobs whose last failed attempt had an error. Its page links here, and there is no menu until then."""

    title = _("error group")
    parameter_name = "fingerprint"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        return [(value, value) for value in filter(None, [self.value()])]

    def condition(self, value: str, model: Any) -> Q:
        from django_pgbroker.operations.queries.job_conditions import has_error

        try:
            fingerprint = read_fingerprint(value)
        except InvalidOption as error:
            raise IncorrectLookupParameters(error) from error
        return has_error(fingerprint, is_live=model is Job, can_view_executions=can_view_executions(self.request))


JOB_FILTERS = (
    StateFilter,
    QueueFilter,
    JobTypeFilter,
    TenantFilter,
    SinceFilter,
    RunGroupFilter,
    WorkerFilter,
    OverdueFilter,
)
