"""The list and detail pages of schedules, with their status, timing and last run."""

from dataclasses import replace
from typing import Any, ClassVar

from django.contrib import admin
from django.http import HttpRequest, HttpResponse
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.actions.base import ActionAdmin, with_actions
from django_pgbroker.admin.actions.buttons import add_button
from django_pgbroker.admin.actions.selection import Selection, select_named
from django_pgbroker.admin.audit_entry import audit_sections
from django_pgbroker.admin.base import RestrictedColumns, Rows
from django_pgbroker.admin.display import NOTHING, badge, breakable, link, relative_time, under, wall_times
from django_pgbroker.admin.pagination import KeysetChangeList
from django_pgbroker.admin.schedules.filters import OwnerFilter, ScheduledTypeFilter, ScheduleStateFilter, TenantFilter
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.actions import BACKFILL_SCHEDULE, CREATE_SCHEDULE, EDIT_SCHEDULE
from django_pgbroker.domain.formatting import describe_seconds
from django_pgbroker.domain.schedules.occurrence_states import Cause
from django_pgbroker.domain.schedules.time_zones import find_zone
from django_pgbroker.models import Schedule, ScheduleRun
from django_pgbroker.presenters.text import name_schedule, tenant_label
from django_pgbroker.presenters.values import Section, created_link, schedule_badge


class ScheduleChangeList(KeysetChangeList):
    """Loads the definitions and latest occurrences for the whole page at once."""

    def get_results(self, request: HttpRequest) -> None:
        from django_pgbroker.admin.rendering import HtmlRenderer
        from django_pgbroker.operations.schedules.overview import describe_schedules

        super().get_results(request)
        for overview in describe_schedules(self.result_list, self.queryset.db):
            overview.schedule.overview = overview
            created = created_link(overview.last) if overview.last else None
            renderer = HtmlRenderer(self.model_admin.admin_site, overview.schedule.read_at, request)
            overview.schedule.last_created = renderer.value(created) if created else ""


@with_actions("schedule")
class ScheduleAdmin(RestrictedColumns, ActionAdmin):
    """Schedules, newest first."""

    kind = "schedule"
    search_fields: ClassVar[tuple[str, ...]] = ("name",)
    search_help_text = gettext_lazy("Search by part of a name, or by ID (#12).")
    changelist_class = ScheduleChangeList
    list_display = ("title", "state", "last", "next_due", "due")
    # The title column links only the name.
    list_display_links = None
    column_models = {"last": ScheduleRun}
    list_filter = (ScheduleStateFilter, OwnerFilter, TenantFilter, ScheduledTypeFilter)
    note = gettext_lazy("Newest first.")
    empty_note = gettext_lazy("There are no schedules. Create one here, or declare one with @job(schedule=…).")

    def get_queryset(self, request: HttpRequest) -> Rows:
        return super().get_queryset(request).prefetch_related("tenant")

    def select_rows(self, rows: list[Any], gone: int, back_url: str, slug: str) -> Selection:
        """List the selected schedules by name."""
        return replace(select_named(rows, gone, self.kind, back_url, slug), rows=[*map(name_schedule, rows)])

    def describe_row(self, row: Schedule) -> str:
        return _("schedule %(name)s") % {"name": name_schedule(row)}

    def get_permission_scope(self, row: Any) -> dict[str, str]:
        return {"tenant": row.tenant.name}

    def describe_row_briefly(self, row: Schedule) -> str:
        return _("this schedule")

    def get_heading(self, obj: Schedule) -> str:
        return _("Schedule %(name)s") % {"name": name_schedule(obj)}

    @admin.display(description=gettext_lazy("name"))
    def title(self, schedule: Any) -> SafeString:
        from django_pgbroker.domain.schedules.descriptions import describe_owner

        target = schedule.overview.target
        return format_html(
            "{}{}",
            link(self.admin_site, Schedule, schedule.pk, breakable(schedule.name)),
            under(
                tenant_label(schedule.tenant.name),
                target != schedule.name and (breakable(target) if schedule.job_type else target),
                schedule.owner and describe_owner(schedule.owner),
            ),
        )

    @admin.display(description=gettext_lazy("state"))
    def state(self, schedule: Any) -> SafeString:
        return badge(*schedule_badge(schedule.overview.status.value))

    @admin.display(description=gettext_lazy("timing"))
    def due(self, schedule: Any) -> SafeString:
        overview = schedule.overview
        if overview.spec is None:
            return format_html('<span class="pgb-warning">{}</span>', overview.description)
        written = overview.spec.recurrence.cron or overview.spec.recurrence.zone
        return format_html('{} <span class="pgb-under">{}</span>', overview.description, written)

    @admin.display(description=gettext_lazy("next run"))
    def next_due(self, schedule: Any) -> SafeString | str:
        spec = schedule.overview.spec
        if schedule.overview.next_run_at is None or spec is None:
            return NOTHING
        times = wall_times(schedule.next_run_at.astimezone(find_zone(spec.recurrence.zone)))
        return format_html("{} {}", relative_time(schedule.next_run_at, schedule.read_at), under(*times))

    @admin.display(description=gettext_lazy("last run"))
    def last(self, schedule: Any) -> SafeString | str:
        last = schedule.overview.last
        if last is None:
            return NOTHING
        late = last.latency.total_seconds() if last.cause is Cause.DUE else 0
        delay_text = _("%(duration)s late") % {"duration": describe_seconds(late)} if late >= 1 else ""
        return format_html(
            '{} {}<span class="pgb-under">{}</span><span class="pgb-under">{}</span>',
            badge(*schedule_badge(last.outcome)),
            schedule.last_created,
            relative_time(last.run.scheduled_for, schedule.read_at), delay_text,
        )  # fmt: skip

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        from django_pgbroker.operations.schedules.overview import read_schedule_detail
        from django_pgbroker.presenters.schedules import schedule_sections

        return schedule_sections(read_schedule_detail(obj)) + audit_sections(request, schedule=obj.pk)


def _call_view(model_admin: ActionAdmin, request: HttpRequest, action: Action, *args: int) -> HttpResponse:
    from django_pgbroker.admin.schedules.views import VIEWS

    return VIEWS[action.name](model_admin, request, *args)


add_button(ScheduleAdmin, CREATE_SCHEDULE, _call_view, label=gettext_lazy("Create a schedule"))
add_button(
    ScheduleAdmin,
    EDIT_SCHEDULE,
    _call_view,
    is_for_one=True,
    is_offered=lambda model_admin, request, row: (
        model_admin.is_offered_for_one(request, EDIT_SCHEDULE, row) and row.owner is None
    ),
)
add_button(ScheduleAdmin, BACKFILL_SCHEDULE, _call_view, is_for_one=True)
