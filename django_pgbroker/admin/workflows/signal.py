"""The admin pages of awaited and sent signals, and the button that sends one."""

from typing import Any, ClassVar

from django.contrib import admin
from django.http import HttpRequest, HttpResponse
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.actions.base import ActionAdmin
from django_pgbroker.admin.actions.buttons import add_button
from django_pgbroker.admin.actions.selection import Selection
from django_pgbroker.admin.audit_entry import audit_sections
from django_pgbroker.admin.base import Rows
from django_pgbroker.admin.display import NOTHING, relative_time, under
from django_pgbroker.admin.pagination import AFTER, BEFORE
from django_pgbroker.admin.workflows.signal_links import send_url
from django_pgbroker.domain import actions
from django_pgbroker.models import Signal, Tenant
from django_pgbroker.operations.queries.lookups import read_clock
from django_pgbroker.presenters.text import pretty_json, tenant_label, with_tenant
from django_pgbroker.presenters.values import Section
from django_pgbroker.tenancy import current_tenant


class SignalAdmin(ActionAdmin):
    """Sent signals, newest first."""

    search_fields: ClassVar[tuple[str, ...]] = ("name",)
    search_help_text = gettext_lazy("Search by part of a name.")
    list_display = ("title", "sent", "sender")
    list_defer = ("payload",)
    note = gettext_lazy(
        "Signals that jobs are waiting for, and signals that were sent. Jobs do not wait for a signal "
        "that was already sent."
    )
    empty_note = gettext_lazy("No signals have been sent.")

    def get_queryset(self, request: HttpRequest) -> Rows:
        return super().get_queryset(request).select_related("tenant")

    def find_exact_matches(self, queryset: Rows, term: str) -> Rows:
        """The index on names starts with the tenant."""
        return queryset.filter(name=term, tenant_id__in=Tenant.objects.values("pk"))

    def changelist_view(self, request: HttpRequest, extra_context: dict[str, Any] | None = None) -> HttpResponse:
        """Show the awaited signals above the first page."""
        shown = {} if {BEFORE, AFTER} & set(request.GET) else {"awaited": self._describe_awaited(request)}
        return super().changelist_view(request, {**shown, **(extra_context or {})})

    def _describe_awaited(self, request: HttpRequest) -> dict[str, Any]:
        from django_pgbroker.operations.workflows.signal_overview import list_awaited_signals
        from django_pgbroker.presenters.dependencies import describe_unstarted

        if not request.user.has_perm("django_pgbroker.view_job"):
            return {}
        using = Signal.objects.all().db
        found, now = list_awaited_signals(using), read_clock(using)
        rows = [
            {
                "name": each.name,
                "tenant": each.tenant,
                "count": each.count,
                "deadline": relative_time(each.deadline_at, now)
                if each.deadline_at or each.unstarted_seconds is None
                else describe_unstarted(each.unstarted_seconds),
                "url": send_url(self.admin_site, request, each.name, each.tenant),
            }
            for each in found.signals
        ]
        has_tenants = any(tenant_label(each.tenant) for each in found.signals)
        return {"rows": rows, "has_tenants": has_tenants, "has_more": found.has_more}

    def get_heading(self, obj: Signal) -> str:
        return _("Signal %(name)s") % {"name": with_tenant(obj.name, obj.tenant.name)}

    @admin.display(description=gettext_lazy("name"))
    def title(self, signal: Signal) -> SafeString:
        return format_html("{}{}", signal.name, under(tenant_label(signal.tenant.name)))

    @admin.display(description=gettext_lazy("sent"))
    def sent(self, signal: Any) -> SafeString | str:
        return relative_time(signal.sent_at, signal.read_at)

    @admin.display(description=gettext_lazy("sent by"))
    def sender(self, signal: Signal) -> str:
        return signal.sent_by or NOTHING

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        facts = [
            (_("Sent"), obj.sent_at),
            (_("Sent by"), obj.sent_by),
            (_("Tenant"), obj.tenant.name),
        ]
        history = audit_sections(request, signal=obj.name, tenant_id=obj.tenant_id)
        return [Section(_("Signal"), facts), Section(_("Payload"), text=pretty_json(obj.payload)), *history]

    def send_view(self, request: HttpRequest) -> HttpResponse:
        """Handle the "Send a signal" button."""
        from django_pgbroker.admin.actions.confirmation import confirm_or_perform

        self.require(request, actions.SEND_SIGNAL)
        given = {name: request.GET[name] for name in ("name", "tenant") if request.GET.get(name)}
        if active := current_tenant():
            given.setdefault("tenant", active)
        selection = Selection(None, _("a signal"), self.list_url(), short=_("a signal"), initial=given)
        return confirm_or_perform(self, request, actions.SEND_SIGNAL, selection)


add_button(
    SignalAdmin,
    actions.SEND_SIGNAL,
    lambda model_admin, request, _action: model_admin.send_view(request),
    label=gettext_lazy("Send a signal"),
)
