"""The screen of signals: which were sent, when and by whom, and a button that sends one."""

import json
from typing import Any, ClassVar

from django import forms
from django.contrib import admin
from django.http import HttpRequest, HttpResponse
from django.utils.safestring import SafeString

from django_pgbroker.admin.act import Act
from django_pgbroker.admin.act_forms import ReasonForm
from django_pgbroker.admin.acting import ActingScreen
from django_pgbroker.admin.audit_sections import audit_sections
from django_pgbroker.admin.choice import Choice
from django_pgbroker.admin.confirmation import confirm_or_carry_out
from django_pgbroker.admin.display import NOTHING, exact_moment, moment, pretty_json
from django_pgbroker.admin.keyset import AFTER, BEFORE
from django_pgbroker.admin.post_button import make_button
from django_pgbroker.admin.screen import Rows
from django_pgbroker.admin.section import Section
from django_pgbroker.admin.workflows.signal_links import send_url
from django_pgbroker.conf import get_settings
from django_pgbroker.domain import verbs
from django_pgbroker.domain.errors import VerbRefused
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.options import LONGEST_TEXT
from django_pgbroker.models import Signal, Tenant
from django_pgbroker.operations.audit_log import AuditQuery
from django_pgbroker.operations.clock import read_clock
from django_pgbroker.operations.workflows.send_signal import send_signal
from django_pgbroker.operations.workflows.signal_overview import describe_sent, list_awaited_signals


class SignalForm(ReasonForm):
    """Which signal, and what it carries."""

    name = forms.CharField(max_length=LONGEST_TEXT, help_text="It is sent once, and kept for jobs to come.")
    payload = forms.CharField(
        required=False, widget=forms.Textarea(attrs={"rows": 4, "class": "pgb-code"}), help_text="JSON. Empty: nothing."
    )
    tenant = forms.CharField(initial=DEFAULT_TENANT, help_text="Whose jobs wait for it.")

    def fill(self, subject: Any) -> None:
        """With the signal beside whose name the button stood."""
        self.initial.update(subject or {})

    def clean_payload(self) -> Any:
        """The value.

        Raises:
            ValidationError: it is no JSON.
        """
        text = self.cleaned_data["payload"].strip()
        try:
            return json.loads(text) if text else None
        except (ValueError, RecursionError) as error:
            raise forms.ValidationError(f"This is no JSON: {error}") from error

    def clean_tenant(self) -> str:
        """One that exists: a typing error would make another.

        Raises:
            ValidationError: there is none of this name.
        """
        name: str = self.cleaned_data["tenant"]
        if not Tenant.objects.filter(name=name).exists():
            raise forms.ValidationError("There is no tenant of this name.")
        return name


def _send(_target: object, **given: Any) -> bool:
    if not send_signal(**given):
        raise VerbRefused(f"{describe_sent(given['name'], tenant=given['tenant'])}.")
    return True


SEND = Act(
    verbs.SEND_SIGNAL,
    _send,
    "Send {}",
    form=SignalForm,
    consequence="Jobs that wait for it go on. A signal that was sent before stays as it was.",
)


@admin.register(Signal)
class SignalScreen(ActingScreen):
    """Signals that were sent, the latest first."""

    search_fields: ClassVar[tuple[str, ...]] = ("name",)
    search_help_text = "Search takes the whole name of a signal."
    list_display = ("name", "sent", "sender")
    list_defer = ("payload",)
    note = "Signals that jobs wait for, then those that were sent: jobs that come to wait for one of them do not wait."
    empty_note = "No signal was sent so far."

    def get_queryset(self, request: HttpRequest) -> Rows:
        """With the tenant joined."""
        return super().get_queryset(request).select_related("tenant")

    def get_search_results(self, request: HttpRequest, queryset: Rows, search_term: str) -> tuple[Rows, bool]:
        """The signals of this name."""
        term = search_term.strip()
        # the index of names leads with the tenant
        named = queryset.filter(name=term, tenant_id__in=Tenant.objects.values("pk")) if term else queryset
        return named, False

    def changelist_view(self, request: HttpRequest, extra_context: dict[str, Any] | None = None) -> HttpResponse:
        """With the awaited ones above the first page."""
        shown = {} if {BEFORE, AFTER} & set(request.GET) else {"awaited": self._describe_awaited(request)}
        return super().changelist_view(request, {**shown, **(extra_context or {})})

    def _describe_awaited(self, request: HttpRequest) -> dict[str, Any]:
        if not request.user.has_perm("django_pgbroker.view_job"):
            return {}
        found, now = list_awaited_signals(), read_clock(get_settings().database)
        rows = [
            {
                "name": each.name,
                "tenant": each.tenant,
                "count": each.count,
                "deadline": moment(each.deadline_at, now),
                "url": send_url(self.admin_site, request, each.name, each.tenant),
            }
            for each in found.signals
        ]
        return {"rows": rows, "has_more": found.has_more}

    def heading_of(self, obj: Signal) -> str:
        """Its name."""
        return f"Signal {obj.name}"

    @admin.display(description="sent")
    def sent(self, signal: Any) -> SafeString | str:
        """How long ago."""
        return moment(signal.sent_at, signal.read_at)

    @admin.display(description="by")
    def sender(self, signal: Signal) -> str:
        """Who sent it; code need not say."""
        return signal.sent_by or NOTHING

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        """When, by whom, for whom, and what it carries."""
        facts = [
            ("Sent", exact_moment(obj.sent_at, obj.read_at)),
            ("By", obj.sent_by or NOTHING),
            ("Tenant", obj.tenant.name),
        ]
        acts = audit_sections(self.admin_site, request, AuditQuery(signal=obj.name), obj.read_at)
        return [Section("Signal", facts), Section("Payload", text=pretty_json(obj.payload)), *acts]

    def answer_send(self, request: HttpRequest) -> HttpResponse:
        """Ask which, then send it."""
        self.require(request, verbs.SEND_SIGNAL)
        given = {name: request.GET[name] for name in ("name", "tenant") if request.GET.get(name)}
        choice = Choice(None, "a signal", self.list_url(), short="a signal", subject=given)
        return confirm_or_carry_out(self, request, SEND, choice)


_name, _handler = make_button(
    verbs.SEND_SIGNAL,
    lambda screen, request: screen.answer_send(request),
    is_offered=lambda screen, request, _: screen.is_permitted(request, verbs.SEND_SIGNAL),
    is_for_one=False,
    label="Send a signal",
)
setattr(SignalScreen, _name, _handler)
