"""The screen of live jobs."""

from collections.abc import Mapping
from typing import Any, ClassVar

from django.contrib import admin
from django.contrib.admin.utils import unquote
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import reverse
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.acting import with_actions
from django_pgbroker.admin.argument_pages import with_argument_pages, with_enqueue
from django_pgbroker.admin.display import (
    NOTHING,
    badge,
    draw_bar,
    is_key,
    job_type,
    link,
    moment,
    shorten,
)
from django_pgbroker.admin.filters import JobTypeFilter, LiveStateFilter, QueueFilter, RunGroupFilter
from django_pgbroker.admin.job_page import JobPage
from django_pgbroker.admin.keyset import KeysetChangeList
from django_pgbroker.admin.screen import Rows
from django_pgbroker.domain.states import LIVE_STATES, JobState
from django_pgbroker.models import ArchivedJob, Job, Worker
from django_pgbroker.operations.job_detail import with_job_names
from django_pgbroker.presenters.jobs import describe_attempts
from django_pgbroker.presenters.text import describe_job, format_amount, job_label

#: The indexes of the first two lead with the queue, and the running are few.
_FOUND_BY_QUEUE = (JobState.PENDING, JobState.SCHEDULED, JobState.RUNNING)


class BaseJobScreen(JobPage):
    """The columns and the detail page that live and archived jobs share."""

    def get_queryset(self, request: HttpRequest) -> Rows:
        return with_job_names(super().get_queryset(request))

    def phrase_of(self, row: Any) -> str:
        return describe_job(row)

    def short_phrase_of(self, row: Any) -> str:
        return job_label(row.pk)

    def place_of(self, row: Any) -> dict[str, str]:
        return {"queue": row.queue.name, "tenant": row.tenant.name}

    @admin.display(description=gettext_lazy("job"))
    def number(self, job: Any) -> int:
        return int(job.pk)

    @admin.display(description=gettext_lazy("state"))
    def state_badge(self, job: Any) -> SafeString:
        return badge(JobState(job.state).label)

    @admin.display(description=gettext_lazy("attempts"))
    def attempts(self, job: Any) -> str:
        return describe_attempts(job)


class JobChangeList(KeysetChangeList):
    """The column of progress is there when a job on the page tells some."""

    def get_results(self, request: HttpRequest) -> None:
        """Read the page, then choose the columns."""
        super().get_results(request)
        if not any(hasattr(job, "progress") for job in self.result_list):
            self.list_display = [name for name in self.list_display if name != "progress_bar"]


@admin.register(Job)
@with_enqueue
@with_argument_pages
@with_actions("job")
class JobScreen(BaseJobScreen):
    """Jobs that wait or run, the latest first."""

    states = LIVE_STATES

    filter_order: ClassVar[Mapping[str, str]] = {"run_group": "run_group_id"}
    list_display = ("number", "state_badge", job_type, "queue", "attempts", "due", "progress_bar", "worker_link")
    list_filter = (LiveStateFilter, RunGroupFilter, QueueFilter, JobTypeFilter)
    note = gettext_lazy("Waiting and running jobs, newest first. Finished jobs are listed under Archived jobs.")
    empty_note = gettext_lazy("There are no waiting or running jobs.")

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

    @admin.display(description=gettext_lazy("due"))
    def due(self, job: Any) -> SafeString | str:
        return moment(job.available_at, job.read_at)

    @admin.display(description=gettext_lazy("progress"))
    def progress_bar(self, job: Job) -> SafeString | str:
        if not hasattr(job, "progress"):
            return NOTHING
        progress = job.progress.told
        amount = format_amount(progress.done) if progress.percent is None else draw_bar(progress.percent)
        stage = progress.stage or ""
        return format_html('{} <span class="pgb-quiet" title="{}">{}</span>', amount, stage, shorten(stage, 40))

    @admin.display(description=gettext_lazy("worker"))
    def worker_link(self, job: Job) -> SafeString | str:
        return link(self.admin_site, Worker, job.worker.pk, job.worker.name) if job.worker else NOTHING
