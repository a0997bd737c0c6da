"""The admin pages of tenants, with their jobs, limits and quotas."""

from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any, ClassVar, override

from django.contrib import admin
from django.db.models import Model
from django.http import HttpRequest
from django.template.defaultfilters import filesizeformat
from django.utils.html import format_html
from django.utils.text import capfirst
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.access import Viewer
from django_pgbroker.admin.actions.base import ActionAdmin
from django_pgbroker.admin.actions.buttons import add_button
from django_pgbroker.admin.audit_entry import audit_sections
from django_pgbroker.admin.base import RestrictedColumns, Rows
from django_pgbroker.admin.display import NOTHING, breakable, link, list_link, under
from django_pgbroker.admin.pagination import KeysetChangeList
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.actions import SET_LIMIT
from django_pgbroker.domain.formatting import describe_seconds
from django_pgbroker.domain.limits.rules import LimitKind
from django_pgbroker.domain.limits.tenant_settings import EVERY_TENANT
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import DeadLetter, Job, LegalHold, Limit, Tenant
from django_pgbroker.presenters.text import describe_value, format_count, kind_label
from django_pgbroker.presenters.values import ListLink, Section, operator_decision, optional
from django_pgbroker.tenancy import active_scope, is_limited

if TYPE_CHECKING:
    from django_pgbroker.operations.queries.queue_status import Depth


class TenantChangeList(KeysetChangeList):
    """Reads the counts and limits of all rows at once."""

    @override
    def get_results(self, request: HttpRequest) -> None:
        from django_pgbroker.operations.queries.tenants import read_tenant_statuses

        super().get_results(request)
        statuses = read_tenant_statuses([tenant.pk for tenant in self.result_list], self.queryset.db)
        for tenant in self.result_list:
            tenant.status = statuses[tenant.pk]


class TenantAdmin(RestrictedColumns, ActionAdmin):
    """Tenants, newest first."""

    changelist_class = TenantChangeList
    list_display = ("title", "waiting", "running", "dead", "concurrency", "rate", "weight", "max_pending")
    column_models: ClassVar[Mapping[str, type[Model]]] = {
        **dict.fromkeys(("waiting", "running"), Job),
        "dead": DeadLetter,
        **dict.fromkeys(("concurrency", "rate", "weight"), Limit),
    }
    list_per_page = 50
    search_fields: ClassVar[tuple[str, ...]] = ("name",)
    search_help_text = gettext_lazy("Search by name.")
    empty_note = gettext_lazy("There are no tenants. A tenant is created with its first job.")

    def get_queryset(self, request: HttpRequest) -> Rows:
        """Repeat the condition of the row-level security policy, which can't use the index of names."""
        rows = super().get_queryset(request)
        return rows.filter(name__in=active_scope.get().names) if is_limited() else rows

    def get_target(self, row: Tenant) -> str:
        return f"tenant:{row.name}"

    def get_permission_scope(self, row: Tenant) -> dict[str, str]:
        return {"tenant": row.name}

    @override
    def is_permitted(self, request: HttpRequest, action: Action, row: Any = None) -> bool:
        """A limit on a tenant named ``*`` would apply to every tenant."""
        return (row is None or row.name != EVERY_TENANT) and super().is_permitted(request, action, row)

    def describe_row(self, row: Tenant) -> str:
        return _("the limit of tenant %(name)s") % {"name": row.name}

    def describe_row_briefly(self, row: Tenant) -> str:
        return _("this limit")

    def get_confirmation_note(self, action: Action, row: Tenant) -> str:
        return _("Fields that you leave blank keep their values.")

    def get_heading(self, obj: Tenant) -> str:
        return _("Tenant %(name)s") % {"name": obj.name}

    @admin.display(description=gettext_lazy("tenant"))
    def title(self, tenant: Tenant) -> str:
        return breakable(tenant.name)

    @admin.display(description=gettext_lazy("waiting"))
    def waiting(self, tenant: Any) -> str:
        return self._link_jobs(tenant.status.waiting, Job, tenant=tenant.pk)

    @admin.display(description=gettext_lazy("running"))
    def running(self, tenant: Any) -> str:
        filters = {"state": JobState.RUNNING.value, "tenant": tenant.pk}
        running = self._link_jobs(tenant.status.running, Job, **filters)
        if not tenant.status.unrecovered:
            return running
        text = _("%(count)s awaiting recovery") % {"count": format_count(tenant.status.unrecovered)}
        return format_html("{} {}", running, under(list_link(self.admin_site, Job, text, **filters)))

    @admin.display(description=gettext_lazy("dead letters"))
    def dead(self, tenant: Any) -> str:
        return self._link_jobs(tenant.status.dead, DeadLetter, tenant=tenant.pk)

    @admin.display(description=gettext_lazy("concurrency"))
    def concurrency(self, tenant: Any) -> str:
        return self._link_limit(tenant, LimitKind.CONCURRENCY)

    @admin.display(description=gettext_lazy("rate"))
    def rate(self, tenant: Any) -> str:
        return self._link_limit(tenant, LimitKind.RATE)

    @admin.display(description=gettext_lazy("weight"))
    def weight(self, tenant: Any) -> str:
        return self._link_limit(tenant, LimitKind.WEIGHT)

    @admin.display(description=gettext_lazy("maximum waiting"))
    def max_pending(self, tenant: Tenant) -> str:
        maximum = get_settings().tenant(tenant.name).max_pending
        return format_count(maximum) if maximum else NOTHING

    def _link_jobs(self, depth: "Depth", model: type[Model], **filters: int) -> str:
        text = list_link(self.admin_site, model, depth if depth.jobs else "0", **filters)
        return text if depth.is_exact else format_html('<span title="{}">{}</span>', _("There may be more."), text)

    def _link_limit(self, tenant: Any, kind: LimitKind) -> str:
        if (limit := tenant.status.limits.get(kind)) is None:
            return NOTHING
        value = link(self.admin_site, Limit, limit.pk, describe_value(limit.value))
        source = breakable(_("from %(name)s") % {"name": limit.name})
        return value if limit.target_id else format_html('{} <span class="pgb-quiet">{}</span>', value, source)

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        from django_pgbroker.operations.queries.tenants import read_tenant_statuses

        viewer = Viewer(self.admin_site, request)
        obj.status = read_tenant_statuses([obj.pk], obj._state.db)[obj.pk]
        facts: list[tuple[str, Any]] = []
        if viewer.can_view(Job):
            facts += [(_("Waiting"), self.waiting(obj)), (_("Running"), self.running(obj))]
        if viewer.can_view(DeadLetter):
            facts.append((_("Dead letters"), self.dead(obj)))
        finished = ListLink("archivedjob", {"tenant": obj.pk}, _("View finished jobs"))
        limits = [(capfirst(kind_label(kind)), self._link_limit(obj, kind)) for kind in LimitKind]
        return [
            Section(_("Tenant"), [*facts, (_("Finished"), finished), (_("Created"), obj.created_at)]),
            Section(_("Limits"), limits if viewer.can_view(Limit) else ()),
            _quota_section(obj),
            *_hold_sections(request, obj),
            *(audit_sections(request, limit=self.get_target(obj)) if viewer.can_view(Limit) else ()),
        ]


def _quota_section(tenant: Tenant) -> Section:
    options = get_settings().tenant(tenant.name)
    rate = options.enqueue_rate and _("%(count)s per %(duration)s") % {
        "count": format_count(options.enqueue_rate.limit),
        "duration": describe_seconds(options.enqueue_rate.per_seconds),
    }
    facts = optional(
        (_("Maximum waiting jobs"), options.max_pending),
        (_("Maximum size of waiting jobs"), options.max_bytes and filesizeformat(options.max_bytes)),
        (_("Enqueue rate"), rate),
        (_("Maximum finished jobs"), options.max_history_jobs),
        (_("Maximum size of finished jobs"), options.max_history_bytes and filesizeformat(options.max_history_bytes)),
        (_("Queue"), options.queue),
    )
    remark = _("These come from PGBROKER['TENANTS'].") if facts else _("This tenant has no quotas.")
    return Section(_("Quotas"), facts, remark=remark)


def _hold_sections(request: HttpRequest, tenant: Tenant) -> list[Section]:
    if not request.user.has_perm("django_pgbroker.view_legalhold"):
        return []
    holds = LegalHold.objects.filter(tenant_id=tenant.pk)
    return [operator_decision(_("Legal hold"), each.placed_at, each.placed_by, each.reason, "amber") for each in holds]


add_button(
    TenantAdmin,
    replace(SET_LIMIT, version=None),  # The form has no initial values, so it only changes those that are entered.
    lambda own, *args: own.object_action_view(*args),
    is_for_one=True,
    label=gettext_lazy("Set limits"),
)
