"""The admin pages of run groups, with their progress, root cause and dependency graph."""

from collections.abc import Iterator
from typing import Any, ClassVar

from django.contrib import admin
from django.contrib.admin import SimpleListFilter
from django.contrib.admin.views.main import SEARCH_VAR
from django.db.models import Q
from django.http import HttpRequest
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.access import Viewer
from django_pgbroker.admin.actions.base import ActionAdmin, with_actions
from django_pgbroker.admin.audit_entry import audit_sections
from django_pgbroker.admin.base import RestrictedColumns, Rows
from django_pgbroker.admin.display import breakable, is_id, relative_time, under
from django_pgbroker.admin.filters import BooleanFilter
from django_pgbroker.admin.job_list.filters import TenantFilter
from django_pgbroker.admin.pagination import KeysetChangeList, Window
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.actions import REDRIVE_GROUP
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.domain.workflows.group_counts import GroupCounts
from django_pgbroker.models import Job, RunGroup
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.presenters.text import format_count, run_group_label, tenant_label, with_tenant
from django_pgbroker.presenters.values import Section, job_link


class GroupStateFilter(SimpleListFilter):
    title = gettext_lazy("state")
    parameter_name = "state"

    def lookups(self, request: HttpRequest, model_admin: "admin.ModelAdmin[Any]") -> list[tuple[str, str]]:
        return [(str(state.value), state_label(state.label)) for state in GroupState]

    def queryset(self, request: HttpRequest, queryset: Rows) -> Rows:
        from django_pgbroker.operations.workflows.group_overview import has_state

        selected = self.value()
        if selected is None:
            return queryset
        is_known = is_id(selected) and int(selected) in GroupState
        return queryset.filter(has_state(GroupState(int(selected)))) if is_known else queryset.none()


class UnsealedFilter(BooleanFilter):
    title = gettext_lazy("seal status")
    parameter_name = "unsealed"
    condition = Q(sealed_at__isnull=True)
    labels = (gettext_lazy("unsealed"), gettext_lazy("sealed"))


class OverdueFilter(BooleanFilter):
    """Selects the groups that are still unsealed after their deadline."""

    title = gettext_lazy("seal deadline")
    parameter_name = "overdue"
    condition = Q(sealed_at__isnull=True, seal_by__lt=Clock())
    labels = (gettext_lazy("overdue"), gettext_lazy("not overdue"))


class TopLevelFilter(BooleanFilter):
    title = gettext_lazy("nesting")
    parameter_name = "top"
    condition = Q(parent_id__isnull=True)
    labels = (gettext_lazy("top-level only"), gettext_lazy("nested only"))


class ChainFilter(SimpleListFilter):
    """Hides the groups that chains create for their steps, unless the user asks or searches for them."""

    title = gettext_lazy("groups created by chains")
    parameter_name = "chains"

    def lookups(self, request: HttpRequest, model_admin: "admin.ModelAdmin[Any]") -> list[tuple[str, str]]:
        return [("1", _("shown"))]

    def choices(self, changelist: Any) -> Iterator[Any]:
        default, *others = super().choices(changelist)
        yield {**default, "display": _("hidden")}
        yield from others

    def queryset(self, request: HttpRequest, queryset: Rows) -> Rows:
        return queryset if self.value() or request.GET.get(SEARCH_VAR) else queryset.filter(is_chain=False)


class RunGroupChangeList(KeysetChangeList):
    """Loads the member counts for the whole page at once."""

    _skips_chains = False

    @property
    def active_filters(self) -> dict[str, str]:
        """Hiding chains is a filter without an index. Showing them is none."""
        filters = super().active_filters
        filters.pop(ChainFilter.parameter_name, None)
        return filters | ({ChainFilter.parameter_name: "0"} if self._skips_chains else {})

    def _find_window(self, from_position: Q, direction: str) -> Window:
        """A page that has no chains to skip needs no window."""
        if not self.params.get(ChainFilter.parameter_name):
            ahead = self.root_queryset.filter(from_position).order_by("-pk" if direction == "lt" else "pk")
            self._skips_chains = any(ahead.values_list("is_chain", flat=True)[: self.list_per_page + 1])
        return super()._find_window(from_position, direction)

    def get_results(self, request: HttpRequest) -> None:
        from django_pgbroker.operations.workflows.group_overview import describe_groups

        super().get_results(request)
        for overview in describe_groups(self.result_list, self.queryset.db):
            overview.group.overview = overview


@with_actions("run_group")
class RunGroupAdmin(RestrictedColumns, ActionAdmin):
    """Run groups, newest first."""

    search_fields: ClassVar[tuple[str, ...]] = ("name",)
    search_help_text = gettext_lazy("Search by part of a name (case-insensitive), or by ID.")
    changelist_class = RunGroupChangeList
    list_display = ("title", "state_badge", "progress_bar", "culprit", "counted", "created")
    column_models = {"culprit": Job}
    list_filter = (GroupStateFilter, TenantFilter, TopLevelFilter, ChainFilter, UnsealedFilter, OverdueFilter)
    note = gettext_lazy("Newest first. Counts are current, but a group's state may take a moment to update.")
    empty_note = gettext_lazy("There are no run groups. Create one in your code with run_group().")

    def get_queryset(self, request: HttpRequest) -> Rows:
        return super().get_queryset(request).prefetch_related("tenant", "parent")

    def get_search_results(self, request: HttpRequest, queryset: Rows, search_term: str) -> tuple[Rows, bool]:
        """Search by part of a name. A number matches an ID or an exact name."""
        from django_pgbroker.operations.workflows.group_lookup import find_groups_by_number

        term = search_term.strip()
        if not term:
            return queryset, False
        if not is_id(term.removeprefix("#")):
            return queryset.filter(name__icontains=term.replace("\x00", "")), False
        return queryset.filter(pk__in=find_groups_by_number(term)), False

    def is_search_indexed(self, term: str) -> bool:
        """Only a search for a number uses an index."""
        return is_id(term.strip().removeprefix("#"))

    @admin.display(description=gettext_lazy("name"))
    def title(self, group: Any) -> SafeString:
        """Shorten a UUID in the name, and indent a nested group."""
        from django_pgbroker.presenters.run_groups import shorten_group_name

        short = shorten_group_name(group.name)
        name = breakable(short) if short == group.name else format_html('<span title="{}">{}</span>', group.name, short)
        if group.parent is not None:
            within = _("in run group %(name)s") % {"name": group.parent.name}
            name = format_html('<span class="pgb-quiet" title="{}">↳</span>\N{NO-BREAK SPACE}{}', within, name)
        return format_html("{}{}", name, under(tenant_label(group.tenant.name)))

    def describe_row(self, row: RunGroup) -> str:
        return run_group_label(with_tenant(row.name, row.tenant.name))

    def describe_row_briefly(self, row: RunGroup) -> str:
        return _("this run group")

    def get_permission_scope(self, row: Any) -> dict[str, str]:
        return {"tenant": row.tenant.name}

    def is_offered_for_one(self, request: HttpRequest, action: Action, row: Any) -> bool:
        """A redrive includes nested groups, whose failures the row's own counters may not have."""
        if not super().is_offered_for_one(request, action, row):
            return False
        return action is not REDRIVE_GROUP or _read_counts(row).finished > _read_counts(row).completed

    def get_confirmation_note(self, action: Action, row: Any) -> str:
        """Report the group's progress."""
        counts = _read_counts(row)
        return _("Members: %(summary)s. Unfinished: %(count)s.") % {
            "summary": counts.summary,
            "count": format_count(counts.open),
        }

    def get_heading(self, obj: RunGroup) -> str:
        return _("Run group %(name)s") % {"name": with_tenant(obj.name, obj.tenant.name)}

    @admin.display(description=gettext_lazy("state"))
    def state_badge(self, group: Any) -> str:
        from django_pgbroker.presenters.run_groups import group_status

        return self.html(group, group_status(group.overview))

    @admin.display(description=gettext_lazy("progress"))
    def progress_bar(self, group: Any) -> SafeString | str:
        from django_pgbroker.presenters.run_groups import group_bar

        return self.html(group, group_bar(group.overview))

    @admin.display(description=gettext_lazy("members"))
    def counted(self, group: Any) -> str:
        return str(group.overview.sentence)

    @admin.display(description=gettext_lazy("root cause"))
    def culprit(self, group: Any) -> SafeString | str:
        return self.html(group, job_link(group.overview.counts.root_cause_id))

    @admin.display(description=gettext_lazy("created"))
    def created(self, group: Any) -> SafeString | str:
        return relative_time(group.created_at, group.read_at)

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        from django_pgbroker.admin.workflows.graph import graph_section
        from django_pgbroker.operations.workflows.group_overview import read_group
        from django_pgbroker.presenters.run_groups import run_group_sections

        detail, viewer = read_group(obj), Viewer(self.admin_site, request)
        obj.overview, sections = detail.overview, run_group_sections(detail)
        if detail.overview.counts.members and viewer.can_view(Job):
            sections.insert(1, graph_section(viewer, obj.pk))
        return sections + audit_sections(request, run_group=obj.pk)


def _read_counts(group: Any) -> GroupCounts:
    from django_pgbroker.operations.workflows.group_overview import describe_groups

    if not hasattr(group, "overview"):
        [group.overview] = describe_groups([group])
    counts: GroupCounts = group.overview.counts
    return counts
