"""List filters that several admin pages share. None of them counts rows to build its choices."""

from typing import Any

from django.contrib.admin import ModelAdmin, SimpleListFilter
from django.contrib.admin.options import IncorrectLookupParameters
from django.db.models import Model, Q, QuerySet
from django.http import HttpRequest
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.display import breakable, is_id
from django_pgbroker.domain.actions import ACTIONS
from django_pgbroker.domain.states import FAILURES, Outcome
from django_pgbroker.models import AuditEntry, JobType, Queue, RunGroup
from django_pgbroker.models.managers import in_group
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.presenters.text import Text, source_label

#: The maximum number of choices. Other IDs still work in a link.
_MAX_LIST_LENGTH = 300

#: The actor filter takes its choices from this many recent audit entries.
_RECENT_ENTRIES = 1_000


class ConditionFilter(SimpleListFilter):
    """A filter whose condition can also be applied to another model with the same columns."""

    request: HttpRequest

    def condition(self, value: str, model: Any) -> Q:
        """Return the condition for a value, or raise ``IncorrectLookupParameters``."""
        raise NotImplementedError

    def has_output(self) -> bool:
        """Django ignores the value of a filter that has no output."""
        return super().has_output() or self.value() is not None

    def queryset(self, request: HttpRequest, queryset: QuerySet[Any, Any]) -> QuerySet[Any, Any]:
        value = self.value()
        return queryset if value is None else queryset.filter(self.condition(value, queryset.model))


class IdFilter(ConditionFilter):
    """Filters an integer or foreign key column by the selected number."""

    column: str

    def condition(self, value: str, model: Any) -> Q:
        if not is_id(value):
            raise IncorrectLookupParameters(f"Invalid {self.parameter_name} ID: {value!r}.")
        return Q(**{self.column: int(value)})


class OutcomeFilter(IdFilter):
    title = gettext_lazy("outcome")
    parameter_name = column = "outcome"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        recorded = [outcome for outcome in Outcome if outcome is not Outcome.RELEASED]
        return [("failures", _("any failure")), *((str(each.value), state_label(each.label)) for each in recorded)]

    def condition(self, value: str, model: Any) -> Q:
        if value == "failures":
            return Q(outcome__in=FAILURES)
        return super().condition(value, model)


class NameFilter(IdFilter):
    """Offers the rows of a small table by name."""

    names: type[Model]

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        names = {str(pk): name for pk, name in self.list_names().items()}
        if (selected := self.value()) and selected not in names:
            found = self.names._default_manager.filter(pk=int(selected)).values_list("name") if is_id(selected) else []
            names[selected] = next((name for (name,) in found), f"#{selected}")
        return [(pk, breakable(name)) for pk, name in names.items()]

    def list_names(self) -> dict[int, str]:
        return dict(self.names._default_manager.order_by("name").values_list("pk", "name")[:_MAX_LIST_LENGTH])


class QueueFilter(NameFilter):
    title = gettext_lazy("queue")
    parameter_name = "queue"
    column = "queue_id"
    names = Queue


class JobTypeFilter(NameFilter):
    title = gettext_lazy("job type")
    parameter_name = "job_type"
    column = "job_type_id"
    names = JobType

    def list_names(self) -> dict[int, str]:
        from django_pgbroker.operations.queries.unused_types import find_unused_types

        unused = find_unused_types(names := super().list_names())
        return {pk: name for pk, name in names.items() if pk not in unused}


class LinkedFilter(IdFilter):
    """Filter by a row of a large table. Other pages link to the filter, and it offers only the active choice."""

    names: type[Model]

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        selected = self.value() or ""
        if not is_id(selected):
            return []
        opts, name = self.names._meta, None
        if request.user.has_perm(f"{opts.app_label}.view_{opts.model_name}"):
            name = self.names._default_manager.filter(pk=int(selected)).values_list("name", flat=True).first()
        return [(selected, name or f"#{selected}")]


class RunGroupFilter(LinkedFilter):
    title = gettext_lazy("run group")
    parameter_name = "run_group"
    column = "run_group_id"
    names = RunGroup

    def queryset(self, request: HttpRequest, queryset: QuerySet[Any, Any]) -> QuerySet[Any, Any]:
        selected = self.value()
        if selected is None:
            return queryset
        if not is_id(selected):
            raise IncorrectLookupParameters(f"Invalid {self.parameter_name} ID: {selected!r}.")
        return in_group(queryset, int(selected))


class BooleanFilter(SimpleListFilter):
    """Selects the rows that match ``condition``, or those that don't. ``labels`` names the two choices."""

    condition: Q
    labels: tuple[Text, Text]

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        return [("1", str(self.labels[0])), ("0", str(self.labels[1]))]

    def queryset(self, request: HttpRequest, queryset: QuerySet[Any, Any]) -> QuerySet[Any, Any]:
        if self.value() is None:
            return queryset
        return queryset.filter(self.condition if self.value() == "1" else ~self.condition)


class TextFilter(SimpleListFilter):
    """Filters a text column by exact value. Values that are not offered still work in a link."""

    column: str

    def queryset(self, request: HttpRequest, queryset: QuerySet[Any, Any]) -> QuerySet[Any, Any]:
        selected = self.value()
        if selected is None:
            return queryset
        if "\x00" in selected:
            raise IncorrectLookupParameters(f"The {self.parameter_name} filter cannot contain a NUL character.")
        return queryset.filter(**{self.column: selected})


class ActionFilter(TextFilter):
    title = gettext_lazy("action")
    parameter_name = column = "action"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        from django_pgbroker.domain.personal_data.audit import COMPLIANCE_ACTIONS

        return [(name, name) for name in (*(action.name for action in ACTIONS), *COMPLIANCE_ACTIONS)]


class ActorFilter(TextFilter):
    title = gettext_lazy("actor")
    parameter_name = column = "actor"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        """Offer only recent actors, because finding all of them would read the whole log."""
        latest = AuditEntry.objects.order_by("-pk").values_list("actor", flat=True)[:_RECENT_ENTRIES]
        return [(actor, actor) for actor in sorted(set(latest))]


class SourceFilter(TextFilter):
    title = gettext_lazy("source")
    parameter_name = column = "source"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        return [(source, source_label(source)) for source in ("ui", "command", "code", "http", "duty")]
