"""The admin pages of circuit breakers, with their state, counts, settings and history."""

from typing import Any, ClassVar

from django.contrib import admin
from django.http import HttpRequest
from django.utils.html import format_html_join
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.actions.base import ActionAdmin, with_actions
from django_pgbroker.admin.audit_entry import audit_sections
from django_pgbroker.admin.base import Rows
from django_pgbroker.admin.display import NOTHING, badge, breakable, link, relative_time
from django_pgbroker.admin.pagination import UnpaginatedChangeList
from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.domain.formatting import describe_seconds
from django_pgbroker.models import Breaker, Job, JobType
from django_pgbroker.presenters.text import format_count, job_label
from django_pgbroker.presenters.values import Badge, Joined, Section, Table, named_link


@with_actions("breaker")
class BreakerAdmin(ActionAdmin):
    """Circuit breakers, tripped ones first."""

    unpaginated_order: ClassVar[tuple[Any, ...]] = ("-state", "name")

    changelist_class = UnpaginatedChangeList
    list_display = ("title", "status", "counted", "since", "trial", "why")
    list_per_page = 1_000
    search_fields = ()
    note = gettext_lazy(
        "Open and half-open breakers come first. Breakers are declared in code and shared by all workers."
    )
    empty_note = gettext_lazy(
        "There are no circuit breakers. Declare one with @job(breaker=CircuitBreaker(…)) or in PGBROKER['QUEUES']."
    )

    def get_queryset(self, request: HttpRequest) -> Rows:
        return super().get_queryset(request).select_related("queue")

    def get_target(self, row: Breaker) -> str:
        return row.name

    def describe_row(self, row: Breaker) -> str:
        return _("circuit breaker %(name)s") % {"name": row.name}

    def describe_row_briefly(self, row: Breaker) -> str:
        return _("this breaker")

    def get_permission_scope(self, row: Breaker) -> dict[str, str]:
        return {"queue": row.queue.name} if row.queue else {}

    def get_heading(self, obj: Breaker) -> str:
        return _("Circuit breaker %(name)s") % {"name": obj.name}

    @admin.display(description=gettext_lazy("name"))
    def title(self, breaker: Breaker) -> SafeString:
        return breakable(breaker.name)

    @admin.display(description=gettext_lazy("state"))
    def status(self, breaker: Breaker) -> SafeString:
        return badge(BreakerState(breaker.state).label)

    @admin.display(description=gettext_lazy("failures"))
    def counted(self, breaker: Breaker) -> str:
        """Show the failures among the attempts in the current window."""
        from django_pgbroker.operations.failures.breaker_overview import count_recent

        failures, successes = count_recent(breaker)
        return _("%(count)s of %(total)s") % {
            "count": format_count(failures),
            "total": format_count(failures + successes),
        }

    @admin.display(description=gettext_lazy("since"))
    def since(self, breaker: Any) -> SafeString | str:
        return relative_time(breaker.changed_at, breaker.read_at)

    @admin.display(description=gettext_lazy("next probe"))
    def trial(self, breaker: Any) -> SafeString | str:
        """Show when probing starts, or link to the current probe jobs."""
        if breaker.state == BreakerState.CLOSED:
            return NOTHING
        if breaker.state == BreakerState.OPEN:
            return (
                relative_time(breaker.probes_at, breaker.read_at) if breaker.probes_at else _("none (opened manually)")
            )
        links = [(link(self.admin_site, Job, job_id, job_label(job_id)),) for job_id in breaker.probe_ids]
        return format_html_join(", ", "{}", links) or _("waiting for a job")

    @admin.display(description=gettext_lazy("reason"))
    def why(self, breaker: Breaker) -> str:
        return ": ".join(part for part in (breaker.changed_by, breaker.change_reason) if part) or NOTHING

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        status = [
            (_("State"), self.status(obj)),
            (_("Since"), obj.changed_at),
            (_("Changed by"), obj.changed_by or (_("automatic") if obj.state else NOTHING)),
            (_("Reason"), obj.change_reason),
            (_("Next probe"), self.trial(obj)),
            (_("Failures"), self.counted(obj)),
        ]
        rules = [
            (_("Minimum failures"), format_count(obj.failure_count)),
            (_("Minimum failure rate"), f"{obj.failure_share:.0%}"),
            (_("Window"), describe_seconds(obj.window_seconds)),
            (_("Open duration"), describe_seconds(obj.open_seconds)),
            (_("Probe jobs"), obj.probe_count),
            (_("Declared"), obj.declared_at),
        ]
        guarded: list[tuple[str, Any]] = [(_("Queue"), named_link("queue", obj.queue))] if obj.queue else []
        if obj.job_type_ids:
            guarded.append((_("Job types"), self._type_links(obj)))
        history = audit_sections(request, breaker=obj.name)
        return [
            Section(_("Circuit breaker"), status),
            Section(_("Applies to"), guarded),
            Section(_("Settings"), rules),
            _history(obj),
            *history,
        ]

    def _type_links(self, breaker: Breaker) -> Joined:
        types = JobType.objects.filter(pk__in=breaker.job_type_ids).order_by("name")
        return Joined(", ", [named_link("jobtype", each) for each in types])


def _history(breaker: Any) -> Section:
    from django_pgbroker.operations.failures.breaker_overview import read_history

    rows = [
        (
            Joined(" → ", [Badge(each.from_state), Badge(each.to_state)]),
            each.occurred_at,
            each.actor or _("automatic"),
            each.reason,
        )
        for each in read_history(breaker.pk)
    ]
    table = Table((_("Change"), _("Time"), _("Changed by"), _("Reason")), rows)
    return Section(_("State changes"), table=table, remark="" if rows else _("The state has never changed."))
