"""The screen of job types: which are in quarantine, by whom and why, and which breakers guard them."""

from typing import Any, ClassVar

from django.contrib import admin
from django.db.models import F
from django.http import HttpRequest
from django.utils.html import format_html_join
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.acting import ActingScreen, with_actions
from django_pgbroker.admin.audit_sections import audit_sections
from django_pgbroker.admin.display import NOTHING, badge, breakable, exact_moment, link, list_link, moment
from django_pgbroker.admin.keyset import KeysetChangeList
from django_pgbroker.admin.section import Section, Table
from django_pgbroker.admin.text import format_count
from django_pgbroker.admin.whole_list import WholeChangeList
from django_pgbroker.domain.failures.breaker_states import BreakerState
from django_pgbroker.domain.failures.fingerprint import write_fingerprint
from django_pgbroker.domain.states import ParkedReason
from django_pgbroker.models import Breaker, ErrorGroup, Job, JobType
from django_pgbroker.operations.audit_log import AuditQuery
from django_pgbroker.registry import registry


@admin.register(JobType)
@with_actions("job_type")
class JobTypeScreen(ActingScreen):
    """Job types, those in quarantine first."""

    whole_order: ClassVar[tuple[Any, ...]] = (F("quarantined_at").desc(nulls_last=True), "name")

    list_display = ("title", "status", "since", "by", "why", "deaths")
    list_per_page = 1_000
    search_fields = ()
    note = gettext_lazy("Quarantined job types come first. Their jobs wait until the job type is released.")
    empty_note = gettext_lazy("There are no job types. They appear when a worker starts or a job is enqueued.")

    def get_changelist(self, request: HttpRequest, **kwargs: Any) -> type[KeysetChangeList]:
        """All on one page."""
        return WholeChangeList

    def target_of(self, row: JobType) -> str:
        """Operations call a job type by its name."""
        return row.name

    def short_phrase_of(self, row: JobType) -> str:
        """In few words."""
        return _("this job type")

    def heading_of(self, obj: JobType) -> str:
        """Its name."""
        return _("Job type %(name)s") % {"name": obj.name}

    @admin.display(description=gettext_lazy("job type"))
    def title(self, row: JobType) -> SafeString:
        """Its name."""
        return breakable(row.name)

    @admin.display(description=gettext_lazy("status"))
    def status(self, row: JobType) -> SafeString:
        """Whether claims take its jobs."""
        return badge("quarantined" if row.is_quarantined else "active")

    @admin.display(description=gettext_lazy("quarantined"))
    def since(self, row: Any) -> SafeString | str:
        """Since when it has been in quarantine."""
        return moment(row.quarantined_at, row.read_at)

    @admin.display(description=gettext_lazy("quarantined by"))
    def by(self, row: JobType) -> str:
        """Who put it there."""
        return row.quarantined_by or NOTHING

    @admin.display(description=gettext_lazy("reason"))
    def why(self, row: JobType) -> str:
        """What for."""
        return row.quarantine_reason or NOTHING

    @admin.display(description=gettext_lazy("worker crashes"))
    def deaths(self, row: JobType) -> str:
        """How often its handlers died with their process lately."""
        return format_count(row.death_count) if row.death_count else NOTHING

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        """Quarantine, deaths, breakers, and the way to its jobs."""
        facts = [
            (_("Status"), self.status(obj)),
            (_("Registered in this process"), _("Yes") if registry.knows(obj.name) else _("No")),
            (_("Worker crashes"), self.deaths(obj)),
            (_("Crashes counted since"), exact_moment(obj.deaths_since, obj.read_at)),
            (_("Jobs"), list_link(self.admin_site, Job, _("View waiting and running jobs"), job_type=obj.pk)),
            (_("Created"), exact_moment(obj.created_at, obj.read_at)),
        ]
        sections = [Section(_("Job type"), facts)]
        if obj.is_quarantined:
            quarantine = [
                (_("Since"), exact_moment(obj.quarantined_at, obj.read_at)),
                (_("By"), self.by(obj)),
                (_("Reason"), self.why(obj)),
            ]
            sections.append(Section(_("Quarantine"), quarantine))
        sections.append(self._breakers(obj))
        return sections + audit_sections(self.admin_site, request, AuditQuery(job_type=obj.name), obj.read_at)

    def _breakers(self, job_type: JobType) -> Section:
        guarding = [each for each in Breaker.objects.order_by("name") if job_type.pk in each.job_type_ids]
        rows = [
            (link(self.admin_site, Breaker, each.pk, each.name), badge(BreakerState(each.state).label))
            for each in guarding
        ]
        table = Table((_("Circuit breaker"), _("State")), rows)
        return Section(
            _("Circuit breakers"),
            table=table if rows else None,
            remark="" if rows else _("This job type has no circuit breaker."),
        )


def describe_bars(site: Any, job: Job) -> SafeString:
    """Links to what a parked job waits for: a job type or an error in quarantine, or the breakers that hold it back."""
    if job.parked_reason == ParkedReason.BREAKER:
        links = [
            (link(site, Breaker, each.pk, _("circuit breaker %(name)s") % {"name": each.name}),)
            for each in Breaker.objects.filter(state__gt=0).order_by("name")
            if job.job_type_id in each.job_type_ids or each.queue_id == job.queue_id
        ]
    elif job.parked_on == -job.job_type_id:
        links = [(link(site, JobType, job.job_type_id, _("job type %(name)s") % {"name": job.job_type.name}),)]
    else:
        fingerprint = -(job.parked_on or 0)
        links = [
            (link(site, ErrorGroup, fingerprint, _("error group %(name)s") % {"name": write_fingerprint(fingerprint)}),)
        ]
    return format_html_join(", ", "{}", links)
