"""The screen of finished jobs."""

from collections.abc import Mapping
from typing import Any, ClassVar

from django.contrib import admin
from django.contrib.admin import SimpleListFilter
from django.db.models.functions import Left
from django.http import HttpRequest
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.acting import ActingScreen, with_actions
from django_pgbroker.admin.argument_pages import with_argument_pages
from django_pgbroker.admin.audit_sections import audit_sections
from django_pgbroker.admin.display import (
    NOTHING,
    badge,
    breakable,
    duration_between,
    error_link,
    exact_moment,
    job_type,
    link,
    moment,
    pretty_json,
)
from django_pgbroker.admin.filters import FinishedStateFilter, JobTypeFilter, QueueFilter, RunGroupFilter
from django_pgbroker.admin.job_sections import (
    describe_attempts,
    describe_job,
    execution_sections,
    job_facts,
    origin_facts,
    payload_sections,
    retry_sections,
    shorten_error,
)
from django_pgbroker.admin.progress import memory_sections, progress_section, read_archived
from django_pgbroker.admin.schedules.occurrence_section import occurrence_sections
from django_pgbroker.admin.screen import Rows
from django_pgbroker.admin.section import Section
from django_pgbroker.admin.text import job_label
from django_pgbroker.admin.workflows.dependency_sections import dependency_sections
from django_pgbroker.domain.states import FINISHED_STATES, JobState
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.models.querysets import with_titles
from django_pgbroker.operations.audit_log import AuditQuery


@admin.register(ArchivedJob)
@with_argument_pages
@with_actions("job")
class ArchivedJobScreen(ActingScreen):
    """Finished jobs, the latest enqueued first."""

    kind = "archived job"
    states = FINISHED_STATES

    filter_order: ClassVar[Mapping[str, str]] = {"run_group": "run_group_id"}
    list_display = ["number", "state_badge", job_type, "queue", "attempts", "finished", "ending"]
    list_filter: ClassVar[tuple[type[SimpleListFilter], ...]] = (
        FinishedStateFilter,
        RunGroupFilter,
        QueueFilter,
        JobTypeFilter,
    )
    list_defer = ("arguments", "headers", "result", "error_message", "progress")
    note = gettext_lazy("Finished jobs, most recently enqueued first.")
    empty_note = gettext_lazy("There are no finished jobs.")

    def get_queryset(self, request: HttpRequest) -> Rows:
        """With names joined, and the start of the error for the list."""
        rows = with_titles(super().get_queryset(request).select_related("queue", "job_type", "tenant"))
        with_start: Rows = rows.prefetch_related("run_group").annotate(error_start=Left("error_message", 200))
        return with_start

    def phrase_of(self, row: Any) -> str:
        """With its job type and queue."""
        return describe_job(row)

    def short_phrase_of(self, row: Any) -> str:
        """Its number."""
        return job_label(row.pk)

    def place_of(self, row: Any) -> dict[str, str]:
        """Its queue and tenant."""
        return {"queue": row.queue.name, "tenant": row.tenant.name}

    def index_serves(self, chosen: Mapping[str, str]) -> bool:
        """Dead letters have a partition of their own, and groups an index; the other states and the names have none."""
        return chosen == {"state": str(JobState.DEAD.value)} or chosen.keys() == {"run_group"}

    @admin.display(description=gettext_lazy("job"))
    def number(self, job: ArchivedJob) -> int:
        """Its id."""
        return job.pk

    @admin.display(description=gettext_lazy("state"))
    def state_badge(self, job: ArchivedJob) -> SafeString:
        """The state it ended in, as a word."""
        return badge(JobState(job.state).label)

    @admin.display(description=gettext_lazy("attempts"))
    def attempts(self, job: ArchivedJob) -> str:
        """How many it used of those it had."""
        return describe_attempts(job)

    @admin.display(description=gettext_lazy("finished"))
    def finished(self, job: Any) -> SafeString | str:
        """How long ago it ended."""
        return moment(job.finished_at, job.read_at)

    @admin.display(description=gettext_lazy("reason"))
    def ending(self, job: Any) -> str:
        """The error or the reason, in one line."""
        return shorten_error(job.error_class, job.error_start) or job.reason or NOTHING

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        """State, progress and times; how it ended; what happened to it; what it carried."""
        sections = [Section(_("Job"), self._facts(obj))]
        if obj.error_class or obj.reason:
            facts = [(_("Error"), breakable(obj.error_class or NOTHING)), (_("Reason"), obj.reason or NOTHING)]
            if obj.culprit_id is not None:
                facts.append((_("Root cause"), link(self.admin_site, Job, obj.culprit_id, job_label(obj.culprit_id))))
            if obj.fingerprint is not None:
                facts.append((_("Error group"), error_link(self.admin_site, obj.fingerprint)))
            sections.append(Section(_("Outcome"), facts, text=obj.error_message))
        sections += occurrence_sections(self.admin_site, obj, obj)
        sections += dependency_sections(self.admin_site, request, obj)
        if obj.progress is not None:
            sections.append(progress_section(read_archived(obj.progress), None, obj.read_at))
        if obj.state == JobState.DEAD:
            sections += memory_sections(obj.pk)
            sections += retry_sections(obj, obj)
        sections.append(Section(_("Timing"), _times(obj)))
        sections += execution_sections(self.admin_site, request, obj.pk)
        sections += audit_sections(self.admin_site, request, AuditQuery(job_id=obj.pk), obj.read_at)
        if obj.result is not None:
            sections.append(Section(_("Result"), text=pretty_json(obj.result)))
        return sections + payload_sections(obj)

    def _facts(self, job: Any) -> list[tuple[str, Any]]:
        return [
            *job_facts(self.admin_site, job),
            *origin_facts(self.admin_site, job, job),
        ]


def _times(job: Any) -> list[tuple[str, Any]]:
    return [
        (_("Created"), exact_moment(job.created_at, job.read_at)),
        (_("Last due"), exact_moment(job.available_at, job.read_at)),
        (_("Finished"), exact_moment(job.finished_at, job.read_at)),
        (_("Total time"), duration_between(job.created_at, job.finished_at)),
    ]
