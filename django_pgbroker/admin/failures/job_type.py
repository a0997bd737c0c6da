"""The admin pages of job types, with their quarantine status and circuit breakers."""

from typing import Any, ClassVar

from django.contrib import admin
from django.db.models import F
from django.http import HttpRequest
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.actions.base import ActionAdmin, with_actions
from django_pgbroker.admin.audit_entry import audit_sections
from django_pgbroker.admin.display import NOTHING, badge, breakable, relative_time
from django_pgbroker.admin.pagination import UnpaginatedChangeList
from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.models import Breaker, JobType
from django_pgbroker.presenters.text import format_count
from django_pgbroker.presenters.values import ListLink, Section, Table, named_link, operator_decision
from django_pgbroker.registry import registry


@with_actions("job_type")
class JobTypeAdmin(ActionAdmin):
    """Job types, quarantined ones first."""

    unpaginated_order: ClassVar[tuple[Any, ...]] = (F("quarantined_at").desc(nulls_last=True), "name")

    changelist_class = UnpaginatedChangeList
    list_display = ("title", "status", "since", "by", "why", "deaths")
    list_per_page = 1_000
    search_fields = ()
    note = gettext_lazy("Quarantined job types come first. Their jobs wait until the job type is released.")
    empty_note = gettext_lazy("There are no job types. They appear when a worker starts or a job is enqueued.")

    def get_target(self, row: JobType) -> str:
        return row.name

    def describe_row_briefly(self, row: JobType) -> str:
        return _("this job type")

    def get_heading(self, obj: JobType) -> str:
        return _("Job type %(name)s") % {"name": obj.name}

    @admin.display(description=gettext_lazy("job type"))
    def title(self, row: JobType) -> SafeString:
        return breakable(row.name)

    @admin.display(description=gettext_lazy("status"))
    def status(self, row: JobType) -> SafeString:
        return badge("quarantined" if row.is_quarantined else "active")

    @admin.display(description=gettext_lazy("quarantined"))
    def since(self, row: Any) -> SafeString | str:
        return relative_time(row.quarantined_at, row.read_at)

    @admin.display(description=gettext_lazy("quarantined by"))
    def by(self, row: JobType) -> str:
        return row.quarantined_by or NOTHING

    @admin.display(description=gettext_lazy("reason"))
    def why(self, row: JobType) -> str:
        return row.quarantine_reason or NOTHING

    @admin.display(description=gettext_lazy("worker crashes"))
    def deaths(self, row: JobType) -> str:
        return format_count(row.death_count) if row.death_count else NOTHING

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        facts = [
            (_("Status"), self.status(obj)),
            (_("Registered in this process"), _("Yes") if registry.knows(obj.name) else _("No")),
            (_("Worker crashes"), self.deaths(obj)),
            (_("Crashes counted since"), obj.deaths_since),
            (_("Jobs"), ListLink("job", {"job_type": obj.pk}, _("View waiting and running jobs"))),
            (_("Created"), obj.created_at),
        ]
        return [
            Section(_("Job type"), facts),
            operator_decision(_("Quarantine"), obj.quarantined_at, obj.quarantined_by, obj.quarantine_reason),
            self._breakers(obj),
            *audit_sections(request, job_type=obj.name),
        ]

    def _breakers(self, job_type: JobType) -> Section:
        guarding = [each for each in Breaker.objects.order_by("name") if job_type.pk in each.job_type_ids]
        rows = [(named_link("breaker", each), badge(BreakerState(each.state).label)) for each in guarding]
        remark = "" if rows else _("This job type has no circuit breaker.")
        return Section(
            _("Circuit breakers"),
            table=Table((_("Circuit breaker"), _("State")), rows),
            remark=remark,
            permission="view_breaker",
        )
