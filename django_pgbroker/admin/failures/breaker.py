"""The screen of circuit breakers: what is held back, since when and why, what was counted, what happened before."""

from typing import Any, ClassVar

from django.contrib import admin
from django.http import HttpRequest
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString

from django_pgbroker.admin.acting import ActingScreen
from django_pgbroker.admin.audit_sections import audit_sections
from django_pgbroker.admin.display import NOTHING, badge, breakable, exact_moment, link, moment
from django_pgbroker.admin.failures import breaker_acts
from django_pgbroker.admin.keyset import KeysetChangeList
from django_pgbroker.admin.offers import offers
from django_pgbroker.admin.screen import Rows
from django_pgbroker.admin.section import Section, Table
from django_pgbroker.admin.whole_list import WholeChangeList
from django_pgbroker.domain.durations import describe_seconds
from django_pgbroker.domain.failures.breaker_states import BreakerState
from django_pgbroker.models import Breaker, BreakerChange, Job, JobType, Queue
from django_pgbroker.operations.audit_log import AuditQuery
from django_pgbroker.operations.failures.breaker_overview import HISTORY_LIMIT, count_lately


@admin.register(Breaker)
@offers(*breaker_acts.ALL)
class BreakerScreen(ActingScreen):
    """Breakers, those that hold something back first."""

    whole_order: ClassVar[tuple[Any, ...]] = ("-state", "name")

    list_display = ("title", "status", "counted", "since", "trial", "why")
    list_per_page = 1_000
    search_fields = ()
    note = "Those that hold something back first. The code declares them; workers count and open them together."
    empty_note = "No breaker is declared: see @job(breaker=CircuitBreaker(…)) and PGBROKER['QUEUES']."

    def get_changelist(self, request: HttpRequest, **kwargs: Any) -> type[KeysetChangeList]:
        """All on one page."""
        return WholeChangeList

    def get_queryset(self, request: HttpRequest) -> Rows:
        """With the queue joined."""
        return super().get_queryset(request).select_related("queue")

    def target_of(self, row: Breaker) -> str:
        """Operations call a breaker by its name."""
        return row.name

    def phrase_of(self, row: Breaker) -> str:
        """By its name."""
        return f"breaker {row.name}"

    def short_phrase_of(self, row: Breaker) -> str:
        """In few words."""
        return "breaker"

    def place_of(self, row: Breaker) -> dict[str, str]:
        """The queue that it guards."""
        return {"queue": row.queue.name} if row.queue else {}

    def heading_of(self, obj: Breaker) -> str:
        """Its name."""
        return f"Breaker {obj.name}"

    @admin.display(description="breaker")
    def title(self, breaker: Breaker) -> SafeString:
        """Its name."""
        return breakable(breaker.name)

    @admin.display(description="state")
    def status(self, breaker: Breaker) -> SafeString:
        """Its state as a word."""
        return badge(BreakerState(breaker.state).label)

    @admin.display(description="failed")
    def counted(self, breaker: Breaker) -> str:
        """Failures of all calls that are counted now."""
        failures, successes = count_lately(breaker)
        return f"{failures:,} of {failures + successes:,}"

    @admin.display(description="since")
    def since(self, breaker: Any) -> SafeString | str:
        """Since when it has been in its state."""
        return moment(breaker.changed_at, breaker.read_at)

    @admin.display(description="next trial")
    def trial(self, breaker: Any) -> SafeString | str:
        """When jobs are let through, or which."""
        if breaker.state == BreakerState.CLOSED:
            return NOTHING
        if breaker.state == BreakerState.OPEN:
            return moment(breaker.probes_at, breaker.read_at) if breaker.probes_at else "never: opened by hand"
        links = [(link(self.admin_site, Job, job_id, f"job {job_id}"),) for job_id in breaker.probe_ids]
        return format_html_join(", ", "{}", links) or "waits for a job"

    @admin.display(description="why")
    def why(self, breaker: Breaker) -> str:
        """What or who brought it into its state."""
        return ": ".join(part for part in (breaker.changed_by, breaker.change_reason) if part) or NOTHING

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        """State, rules, what it guards, what it has gone through."""
        status = [
            ("State", self.status(obj)),
            ("Since", exact_moment(obj.changed_at, obj.read_at)),
            ("By", obj.changed_by or ("itself" if obj.state else NOTHING)),
            ("Why", obj.change_reason or NOTHING),
            ("Next trial", self.trial(obj)),
            ("Failed of counted", self.counted(obj)),
        ]
        rules = [
            ("Opens after", f"{obj.failure_count:,} failures that are {obj.failure_share:.0%} of the calls or more"),
            ("Counted over", describe_seconds(obj.window_seconds)),
            ("Stays open for", describe_seconds(obj.open_seconds)),
            ("Jobs on trial", obj.probe_count),
            ("Declared", exact_moment(obj.declared_at, obj.read_at)),
        ]
        guarded = [("Queue", link(self.admin_site, Queue, obj.queue.pk, obj.queue.name))] if obj.queue else []
        if obj.job_type_ids:
            guarded.append(("Job types", self._type_links(obj)))
        acts = audit_sections(self.admin_site, request, AuditQuery(breaker=obj.name), obj.read_at)
        return [Section("Breaker", status), Section("Guards", guarded), Section("Rules", rules), _history(obj), *acts]

    def _type_links(self, breaker: Breaker) -> SafeString:
        types = JobType.objects.filter(pk__in=breaker.job_type_ids).order_by("name")
        return format_html_join(
            ", ", "{}", [(link(self.admin_site, JobType, each.pk, breakable(each.name)),) for each in types]
        )


def _history(breaker: Any) -> Section:
    changes = list(BreakerChange.objects.filter(breaker_id=breaker.pk).order_by("-id")[:HISTORY_LIMIT])
    rows = [
        (
            format_html(
                "{} → {}", badge(BreakerState(each.from_state).label), badge(BreakerState(each.to_state).label)
            ),
            moment(each.occurred_at, breaker.read_at),
            each.actor or "itself",
            each.reason or NOTHING,
        )
        for each in changes
    ]
    table = Table(("Change", "When", "By", "Why"), rows)
    return Section("History", table=table if rows else None, remark="" if rows else "It has never changed its state.")
