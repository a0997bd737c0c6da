"""The admin pages of limits."""

from dataclasses import replace
from typing import Any, ClassVar, override

from django.contrib import admin
from django.http import HttpRequest, HttpResponse
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, gettext_noop

from django_pgbroker.admin.actions.base import ActionAdmin, with_actions
from django_pgbroker.admin.actions.buttons import add_button
from django_pgbroker.admin.actions.selection import Selection
from django_pgbroker.admin.audit_entry import audit_sections
from django_pgbroker.admin.display import NOTHING, breakable, relative_time
from django_pgbroker.admin.pagination import UnpaginatedChangeList
from django_pgbroker.domain.action_types import Action, Kind, Parameter
from django_pgbroker.domain.actions import RESET_LIMIT, SET_LIMIT
from django_pgbroker.domain.limits.rules import LimitKind
from django_pgbroker.models import Limit
from django_pgbroker.presenters.text import describe_value, kind_label
from django_pgbroker.presenters.values import Section

_NAME = Parameter(
    "name",
    Kind.NAME,
    gettext_noop("Applies to"),
    gettext_noop("A job type, queue:NAME, tenant:NAME, or tenant:* for every tenant."),
    required=True,
)
_ADD_LIMIT = replace(SET_LIMIT, parameters=(_NAME, *SET_LIMIT.parameters), title=gettext_noop("Add a limit"))


class LimitChangeList(UnpaginatedChangeList):
    """Reads the usage of all rows with one query."""

    @override
    def get_results(self, request: HttpRequest) -> None:
        from django_pgbroker.operations.limits.overview import read_usage

        super().get_results(request)
        for overview in read_usage(self.result_list, using=self.queryset.db):
            overview.limit.overview = overview


@with_actions("limit")
class LimitAdmin(ActionAdmin):
    """Concurrency limits, rate limits and tenant weights."""

    unpaginated_order: ClassVar[tuple[Any, ...]] = ("name", "kind")

    changelist_class = LimitChangeList
    list_display = ("title", "kind_name", "in_effect", "declared", "usage", "parked", "set_by")
    list_per_page = 1_000
    search_fields: ClassVar[tuple[str, ...]] = ("name",)
    search_help_text = gettext_lazy("Search by name.")
    note = gettext_lazy("Limits apply across all workers. For a limit with keys, the list shows the busiest key.")
    empty_note = gettext_lazy("There are no limits. Add one here, or declare it in @job or the PGBROKER setting.")

    def get_target(self, row: Limit) -> str:
        return row.name

    def describe_row_briefly(self, row: Limit) -> str:
        return _("this limit")

    def get_permission_scope(self, row: Limit) -> dict[str, str]:
        from django_pgbroker.operations.limits.actions import queue_or_tenant

        return queue_or_tenant(row.name)

    def get_heading(self, obj: Limit) -> str:
        return _("Limit %(name)s") % {"name": obj.name}

    def get_confirmation_note(self, action: Action, row: Limit) -> str:
        if row.declared_value:
            return _("The declared value is %(value)s.") % {"value": describe_value(row.declared_value)}
        return _("This limit is not declared, so it will be removed.") if action == RESET_LIMIT else ""

    @override
    def object_action_view(self, request: HttpRequest, action: Action, pk: int) -> HttpResponse:
        """Ask only for the values of the limit's kind, starting from those in effect."""
        if action == SET_LIMIT and (row := self.get_object(request, str(pk))):
            values = {LimitKind(row.kind).label: row.maximum, "per": row.per_seconds, "burst": row.burst}
            own = [each for each in action.parameters if values.get(each.name) is not None]
            action = replace(
                action, parameters=tuple(replace(each, required=True, default=values[each.name]) for each in own)
            )
        elif action == RESET_LIMIT:
            action = replace(action, parameters=tuple(replace(each, required=True) for each in action.parameters))
        return super().object_action_view(request, action, pk)

    def add_limit(self, request: HttpRequest) -> HttpResponse:
        """Handle the "Add a limit" button."""
        from django_pgbroker.admin.actions.confirmation import confirm_or_perform

        self.require(request, SET_LIMIT)
        phrase = _("limit %(name)s") % {"name": request.POST.get("name", "").strip()}
        return confirm_or_perform(self, request, _ADD_LIMIT, Selection(None, phrase, self.list_url(), short=phrase))

    @admin.display(description=gettext_lazy("name"))
    def title(self, limit: Limit) -> SafeString:
        return breakable(limit.name)

    @admin.display(description=gettext_lazy("kind"))
    def kind_name(self, limit: Limit) -> str:
        return kind_label(limit.kind)

    @admin.display(description=gettext_lazy("in effect"))
    def in_effect(self, limit: Limit) -> str:
        text = describe_value(limit.value)
        return text if limit.maximum else format_html('<span class="pgb-warning">{}</span>', text)

    @admin.display(description=gettext_lazy("declared"))
    def declared(self, limit: Limit) -> str:
        return describe_value(limit.declared_value) or NOTHING

    @admin.display(description=gettext_lazy("usage"))
    def usage(self, limit: Any) -> str:
        from django_pgbroker.presenters.limits import describe_busiest

        return describe_busiest(limit.overview) or NOTHING

    @admin.display(description=gettext_lazy("parked"))
    def parked(self, limit: Any) -> str:
        from django_pgbroker.presenters.limits import describe_count

        return describe_count(limit.overview.parked) if limit.overview.parked.number else NOTHING

    @admin.display(description=gettext_lazy("set"))
    def set_by(self, limit: Any) -> str:
        if limit.overridden_at is None:
            return NOTHING
        when = relative_time(limit.overridden_at, limit.read_at)
        return format_html(_("{time} by {actor}"), time=when, actor=limit.overridden_by)

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        from django_pgbroker.operations.limits.overview import SHOWN_KEYS, read_usage
        from django_pgbroker.presenters.limits import limit_sections

        [overview] = read_usage([obj], SHOWN_KEYS)
        return [*limit_sections(overview), *audit_sections(request, limit=obj.name)]


add_button(
    LimitAdmin,
    SET_LIMIT,
    lambda model_admin, request, _action: model_admin.add_limit(request),
    label=gettext_lazy("Add a limit"),
)
