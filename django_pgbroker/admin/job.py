"""The screen of live jobs."""

from collections.abc import Mapping
from typing import Any, ClassVar

from django.contrib import admin
from django.contrib.admin.utils import unquote
from django.core.exceptions import ObjectDoesNotExist
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import reverse
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext

from django_pgbroker.admin.acting import ActingScreen, with_actions
from django_pgbroker.admin.argument_pages import with_argument_pages, with_enqueue
from django_pgbroker.admin.audit_sections import audit_sections
from django_pgbroker.admin.display import NOTHING, badge, duration_between, exact_moment, is_key, job_type, link, moment
from django_pgbroker.admin.failures.job_type import describe_bars
from django_pgbroker.admin.filters import JobTypeFilter, LiveStateFilter, QueueFilter, RunGroupFilter
from django_pgbroker.admin.job_sections import (
    describe_attempts,
    describe_job,
    execution_sections,
    job_facts,
    origin_facts,
    payload_sections,
    retry_sections,
)
from django_pgbroker.admin.keyset import KeysetChangeList
from django_pgbroker.admin.progress import memory_sections, progress_cell, progress_section
from django_pgbroker.admin.schedules.occurrence_section import occurrence_sections
from django_pgbroker.admin.screen import Rows
from django_pgbroker.admin.section import Section
from django_pgbroker.admin.text import format_count, job_label
from django_pgbroker.admin.workflows.dependency_sections import dependency_sections
from django_pgbroker.domain.states import LIVE_STATES, JobState, ParkedReason
from django_pgbroker.models import ArchivedJob, Job, JobProgress, Worker
from django_pgbroker.models.querysets import with_titles
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.operations.audit_log import AuditQuery

#: Reasons of which a page tells more.
_BARRED = (ParkedReason.QUARANTINE, ParkedReason.BREAKER)

#: The indexes of the first two lead with the queue, and the running are few.
_FOUND_BY_QUEUE = (JobState.PENDING, JobState.SCHEDULED, JobState.RUNNING)


class JobChangeList(KeysetChangeList):
    """The column of progress is there when a job on the page tells some."""

    def get_results(self, request: HttpRequest) -> None:
        """Read the page, then choose the columns."""
        super().get_results(request)
        if not any(_progress_of(job) for job in self.result_list):
            self.list_display = [name for name in self.list_display if name != "progress_bar"]


@admin.register(Job)
@with_enqueue
@with_argument_pages
@with_actions("job")
class JobScreen(ActingScreen):
    """Jobs that wait or run, the latest first."""

    states = LIVE_STATES

    filter_order: ClassVar[Mapping[str, str]] = {"run_group": "run_group_id"}
    list_display = ("number", "state_badge", job_type, "queue", "attempts", "due", "progress_bar", "worker_link")
    list_filter = (LiveStateFilter, RunGroupFilter, QueueFilter, JobTypeFilter)
    note = gettext_lazy("Waiting and running jobs, newest first. Finished jobs are listed under Archived jobs.")
    empty_note = gettext_lazy("There are no waiting or running jobs.")

    def get_queryset(self, request: HttpRequest) -> Rows:
        """With names joined; worker, progress and run group are read apart, as screen.py says."""
        named = super().get_queryset(request).select_related("queue", "job_type", "tenant")
        return with_titles(named.prefetch_related("worker", "progress", "run_group"))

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
        """Every state has a partial index, and groups have one."""
        if chosen.keys() == {"state", "queue"}:
            return int(chosen["state"]) in _FOUND_BY_QUEUE
        return set(chosen) in ({"state"}, {"run_group"})

    def get_changelist(self, request: HttpRequest, **kwargs: Any) -> type[KeysetChangeList]:
        """Without a column that would be empty."""
        return JobChangeList

    def change_view(
        self,
        request: HttpRequest,
        object_id: str,
        form_url: str = "",
        extra_context: dict[str, Any] | None = None,
    ) -> HttpResponse:
        """The job's page; a job that has finished meanwhile leads to its page in the archive."""
        job_id = unquote(object_id)
        if self.has_view_permission(request) and is_key(job_id) and self._has_moved(job_id):
            name = f"admin:{ArchivedJob._meta.app_label}_{ArchivedJob._meta.model_name}_change"
            return HttpResponseRedirect(reverse(name, args=(job_id,), current_app=self.admin_site.name))
        return super().change_view(request, object_id, form_url, extra_context)

    def _has_moved(self, job_id: str) -> bool:
        return (
            not Job.objects.filter(pk=job_id).exists()
            and ArchivedJob.objects.filter(pk=job_id).exists()
            and self.admin_site.is_registered(ArchivedJob)
        )

    @admin.display(description=gettext_lazy("job"))
    def number(self, job: Job) -> int:
        """Its id."""
        return job.pk

    @admin.display(description=gettext_lazy("state"))
    def state_badge(self, job: Job) -> SafeString:
        """Its state as a word."""
        return badge(JobState(job.state).label)

    @admin.display(description=gettext_lazy("attempts"))
    def attempts(self, job: Job) -> str:
        """How many it has used of those it has."""
        return describe_attempts(job)

    @admin.display(description=gettext_lazy("due"))
    def due(self, job: Any) -> SafeString | str:
        """When it may start, or since when."""
        return moment(job.available_at, job.read_at)

    @admin.display(description=gettext_lazy("progress"))
    def progress_bar(self, job: Job) -> SafeString | str:
        """How far it is, if its handler tells that."""
        found = _progress_of(job)
        return progress_cell(found.told) if found else NOTHING

    @admin.display(description=gettext_lazy("worker"))
    def worker_link(self, job: Job) -> SafeString | str:
        """Who runs it."""
        return link(self.admin_site, Worker, job.worker.pk, job.worker.name) if job.worker else NOTHING

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        """State, progress, times and lease; what it carries; what happened to it."""
        payload = _payload_of(obj)
        sections = [Section(_("Job"), self._facts(obj, payload))]
        if progress := _progress_of(obj):
            sections.append(progress_section(progress.told, progress.updated_at, obj.read_at))
        if obj.is_tracked:
            sections += memory_sections(obj.pk)
        sections += occurrence_sections(self.admin_site, obj, payload)
        sections += dependency_sections(self.admin_site, request, obj)
        sections.append(Section(_("Timing"), _times(obj)))
        if obj.lease_token is not None:
            sections.append(Section(_("Lease"), self._lease(obj)))
        sections += retry_sections(obj, payload)
        sections += execution_sections(self.admin_site, request, obj.pk)
        sections += audit_sections(self.admin_site, request, AuditQuery(job_id=obj.pk), obj.read_at)
        return sections + (payload_sections(payload) if payload else [])

    def _facts(self, job: Any, payload: Any) -> list[tuple[str, Any]]:
        facts = [
            *job_facts(self.admin_site, job),
            (_("Timeout"), _("%(seconds)s s") % {"seconds": job.timeout_seconds} if job.timeout_seconds else NOTHING),
            *origin_facts(self.admin_site, job, payload),
        ]
        if job.parked_reason is not None:
            facts.insert(1, (_("Parked reason"), _parked_words(job.parked_reason)))
        if job.parked_reason in _BARRED:
            facts.insert(2, (_("Waiting for"), describe_bars(self.admin_site, job)))
        if job.cancel_requested_at is not None:
            facts[1:1] = [
                (_("Cancellation requested"), exact_moment(job.cancel_requested_at, job.read_at)),
                (
                    _("Requested by"),
                    ": ".join(part for part in (job.cancel_requested_by, job.cancel_reason) if part) or NOTHING,
                ),
            ]
        if job.unmet:
            unmet = ngettext("%(count)s dependency", "%(count)s dependencies", job.unmet)
            facts.insert(1, (_("Waiting for"), unmet % {"count": format_count(job.unmet)}))
        return facts

    def _lease(self, job: Any) -> list[tuple[str, Any]]:
        return [
            (_("Worker"), self.worker_link(job)),
            (_("Fencing token"), job.lease_token),
            (_("Claimed"), exact_moment(job.leased_at, job.read_at)),
            (_("Lease expires"), exact_moment(job.lease_expires_at, job.read_at)),
            (_("Lease age"), duration_between(job.leased_at, job.read_at)),
        ]


def _times(job: Any) -> list[tuple[str, Any]]:
    return [
        (_("Created"), exact_moment(job.created_at, job.read_at)),
        (_("Due"), exact_moment(job.available_at, job.read_at)),
        (_("Expires"), exact_moment(job.expires_at, job.read_at)),
        (_("Deadline"), exact_moment(job.deadline_at, job.read_at)),
    ]


def _payload_of(job: Any) -> Any:
    try:
        return job.payload
    except ObjectDoesNotExist:
        return None


def _progress_of(job: Any) -> JobProgress | None:
    try:
        found: JobProgress = job.progress
    except ObjectDoesNotExist:
        return None
    return found


def _parked_words(reason: int) -> str:
    try:
        return state_label(ParkedReason(reason).label)
    except ValueError:
        return _("unknown reason %(code)s") % {"code": reason}
