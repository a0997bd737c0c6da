"""The admin classes of live jobs, archived jobs and dead letters, and the list columns that they share."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, ClassVar, override

from django.contrib import admin
from django.contrib.admin import SimpleListFilter
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.access import Viewer
from django_pgbroker.admin.actions.base import with_actions
from django_pgbroker.admin.base import Rows
from django_pgbroker.admin.display import (
    NOTHING,
    badge,
    draw_bar,
    job_type,
    link,
    relative_time,
    shorten,
    shorten_error,
)
from django_pgbroker.admin.failures.error_group import FingerprintFilter
from django_pgbroker.admin.job_detail import JobDetailAdmin, with_argument_buttons, with_enqueue, with_stack_button
from django_pgbroker.admin.job_list.filters import ANY_TIME, JOB_FILTERS, LastErrorFilter, PrefetchedFilter
from django_pgbroker.admin.job_list.preview import describe_arguments
from django_pgbroker.admin.pagination import KeysetChangeList
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.states import FINISHED_STATES, LIVE_STATES, JobState
from django_pgbroker.models import ArchivedJob, Job, Worker
from django_pgbroker.models.managers import Left
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.presenters.text import describe_job, format_amount, job_label
from django_pgbroker.presenters.values import job_badge
from django_pgbroker.runtime.encryption import find_sensitive


class BaseJobAdmin(JobDetailAdmin):
    """The columns and the detail page that live and archived jobs share."""

    change_list_template = "django_pgbroker/admin/job_list.html"
    search_help_text = gettext_lazy("Job ID, type, tag, error, part of an argument or order_id=42")

    @override
    def get_changelist(self, request: HttpRequest, **kwargs: Any) -> type[KeysetChangeList]:
        from django_pgbroker.admin.job_list.changelist import JobChangeList

        return JobChangeList

    @override
    def changelist_view(self, request: HttpRequest, extra_context: dict[str, Any] | None = None) -> HttpResponse:
        """Redirect to the list that has the requested state, because the actions differ between them."""
        from django_pgbroker.admin.job_list.changelist import table_of, viewable_admins

        state = next((each for each in JobState if str(each.value) == request.GET.get("state")), None)
        if state is None or state in self.states:
            return super().changelist_view(request, extra_context)
        if other := viewable_admins(self, request).get(table_of(state)):
            return HttpResponseRedirect(other.list_url(request.GET))
        raise PermissionDenied

    @override
    def is_filtered(self, request: HttpRequest) -> bool:
        return self.allows_unfiltered_actions or any(
            request.GET.get(name, "").strip() not in {"", ANY_TIME if name == "since" else ""}
            for name in ("q", *self.filter_names())
        )

    @override
    def get_matching_error(self, request: HttpRequest) -> str:
        from django_pgbroker.admin.job_list.matching import KNOWN_FILTERS

        unsupported = [name for name in self.filter_names() if name in request.GET and name not in KNOWN_FILTERS]
        if request.GET.get("q") and not self.has_standard_search:
            unsupported.append("q")
        if (reason := super().get_matching_error(request)) or not unsupported:
            return reason
        message = _("Actions on all matching jobs can't use the “%(name)s” filter. Nothing was changed.")
        return message % {"name": unsupported[0]}

    @property
    def has_standard_search(self) -> bool:
        """Whether ``JobFinder`` does the search, because no subclass has its own."""
        return type(self).get_search_results is JobDetailAdmin.get_search_results

    @override
    def read_job_filter(self, request: HttpRequest, states: frozenset[JobState]) -> JobFilter:
        from django_pgbroker.admin.job_list.matching import read_filter
        from django_pgbroker.operations.queries.job_finder import read_search

        job_filter = read_filter(states, request.GET.dict())
        if job_filter.search and (by_id := read_search(job_filter.search).by_id):
            # The list takes a number as an ID even if that job is in a state that the action doesn't cover.
            changelist: Any = self.get_changelist_instance(request)
            if changelist.text_query:
                return replace(job_filter, search=f"id:{by_id.terms[0].job_id}")
        return job_filter

    @override
    def describe_missing(self, request: HttpRequest, pk: int) -> str:
        for model in (Job, ArchivedJob):
            if state := Viewer(self.admin_site, request).rows(model).filter(pk=pk).values_list("state")[:1]:
                message = _("Nothing was changed, because job %(id)s is now %(state)s.")
                return message % {"id": pk, "state": state_label(JobState(state[0][0]).label)}
        return _("Nothing was changed, because job %(id)s is no longer in this list.") % {"id": pk}

    @override
    def action_checkbox(self, obj: Any) -> SafeString:
        """A search also lists jobs in states that this list has no actions for."""
        return super().action_checkbox(obj) if obj.state in self.states else SafeString("&nbsp;")

    def get_queryset(self, request: HttpRequest) -> Rows:
        from django_pgbroker.operations.queries.job_detail import with_job_names

        return with_job_names(super().get_queryset(request))

    def describe_row(self, row: Any) -> str:
        return describe_job(row)

    def describe_row_briefly(self, row: Any) -> str:
        return job_label(row.pk)

    def get_permission_scope(self, row: Any) -> dict[str, str]:
        return {"queue": row.queue.name, "tenant": row.tenant.name}

    @admin.display(description=gettext_lazy("job"))
    def number(self, job: Any) -> int:
        return int(job.pk)

    @admin.display(description=gettext_lazy("state"))
    def state_badge(self, job: Any) -> SafeString:
        return badge(*job_badge(job))

    @admin.display(description=gettext_lazy("attempts"))
    def attempts(self, job: Any) -> str:
        from django_pgbroker.admin.celery_tasks import describe_tries, read_listed_task

        return describe_tries(job, read_listed_task(job))

    @admin.display(description=gettext_lazy("job type and arguments"))
    def summary(self, job: Any) -> SafeString:
        from django_pgbroker.admin.celery_tasks import preview_call, read_listed_task

        if task := read_listed_task(job):
            arguments = preview_call(job, task)
        else:
            arguments = describe_arguments(getattr(job, "preview", []), find_sensitive(job.job_type.name))
        return format_html('<div>{0}<code class="pgb-preview" title="{1}">{1}</code></div>', job_type(job), arguments)

    @admin.display(description=gettext_lazy("enqueued"))
    def enqueued(self, job: Any) -> SafeString | str:
        return relative_time(job.created_at, job.read_at)

    @admin.display(description=gettext_lazy("reason"))
    def ending(self, job: Any) -> str:
        error = shorten_error(getattr(job, "error_class", None), getattr(job, "error_start", None))
        text = error or getattr(job, "reason", None)
        return format_html('<span title="{0}">{0}</span>', text) if text else NOTHING


@with_stack_button
@with_enqueue
@with_argument_buttons
@with_actions("job")
class JobAdmin(BaseJobAdmin):
    """Waiting and running jobs, newest first."""

    states = LIVE_STATES

    filter_order: ClassVar[Mapping[str, str]] = {"run_group": "run_group_id"}
    list_display = (
        "number",
        "state_badge",
        "summary",
        "queue",
        "attempts",
        "due",
        "progress_bar",
        "worker_link",
        "ending",
    )
    list_filter = (*JOB_FILTERS, PrefetchedFilter, LastErrorFilter)
    empty_note = gettext_lazy("There are no waiting or running jobs.")

    def is_filter_indexed(self, filters: Mapping[str, str]) -> bool:
        return filters.keys() == {"run_group"}

    @admin.display(description=gettext_lazy("due"))
    def due(self, job: Any) -> SafeString | str:
        return relative_time(job.available_at, job.read_at)

    @admin.display(description=gettext_lazy("progress"))
    def progress_bar(self, job: Job) -> SafeString | str:
        if not hasattr(job, "progress"):
            return NOTHING
        progress = job.progress.reported
        amount = format_amount(progress.done) if progress.percent is None else draw_bar(progress.percent)
        stage = progress.stage or ""
        return format_html('{} <span class="pgb-quiet" title="{}">{}</span>', amount, stage, shorten(stage, 40))

    @admin.display(description=gettext_lazy("worker"))
    def worker_link(self, job: Any) -> SafeString | str:
        name = getattr(job, "worker_name", None)
        return link(self.admin_site, Worker, job.worker_id, name) if name else NOTHING


@with_argument_buttons
@with_actions("job")
class ArchivedJobAdmin(BaseJobAdmin):
    """Finished jobs, most recently enqueued first."""

    kind = "archived job"
    states = FINISHED_STATES
    has_tenant_index = True

    filter_order: ClassVar[Mapping[str, str]] = {"run_group": "run_group_id"}
    list_display = ["number", "state_badge", "summary", "queue", "attempts", "finished", "ending"]
    list_filter: ClassVar[tuple[type[SimpleListFilter], ...]] = JOB_FILTERS
    list_defer = ("arguments", "headers", "result", "error_message", "progress")
    empty_note = gettext_lazy("There are no finished jobs.")

    def get_queryset(self, request: HttpRequest) -> Rows:
        rows: Rows = super().get_queryset(request).annotate(error_start=Left("error_message", 200))
        return rows

    def is_filter_indexed(self, filters: Mapping[str, str]) -> bool:
        """Dead letters have their own partition and run groups have an index. Other filters have neither."""
        return filters == {"state": str(JobState.DEAD.value)} or filters.keys() == {"run_group"}

    @admin.display(description=gettext_lazy("finished"))
    def finished(self, job: Any) -> SafeString | str:
        return relative_time(job.finished_at, job.read_at)


class DeadLetterAdmin(ArchivedJobAdmin):
    """Archived jobs that exhausted their attempts or may not be retried. They have their own partition."""

    kind = "dead letter"
    states = frozenset({JobState.DEAD})
    allows_unfiltered_actions = True
    filter_order: ClassVar[Mapping[str, str]] = {"run_group": "run_group_id", "fingerprint": "fingerprint"}
    list_display = ["number", "summary", "ending", "queue", "attempts", "finished"]
    list_filter = (*JOB_FILTERS, FingerprintFilter)
    empty_note = gettext_lazy("There are no dead letters.")

    def is_filter_indexed(self, filters: Mapping[str, str]) -> bool:
        """Fingerprints and run groups have an index. Other filters don't."""
        return filters.keys() - {"state"} in (set(), {"fingerprint"}, {"run_group"})
