"""The screen of executions: the ended claims of all jobs."""

from typing import Any

from django.contrib import admin
from django.db.models.functions import Left
from django.http import HttpRequest
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.display import (
    NOTHING,
    badge,
    breakable,
    duration,
    duration_between,
    error_link,
    exact_moment,
    is_key,
    job_type,
    link,
    moment,
)
from django_pgbroker.admin.filters import JobTypeFilter, OutcomeFilter, QueueFilter
from django_pgbroker.admin.job_sections import shorten_error
from django_pgbroker.admin.keyset import KeysetChangeList
from django_pgbroker.admin.screen import ReadOnlyScreen, Rows
from django_pgbroker.admin.section import Section
from django_pgbroker.admin.text import job_label
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import Execution, Job, Queue, Worker


class ExecutionChangeList(KeysetChangeList):
    """Rows are addressed by job and token: the token alone has no index."""

    def url_for_result(self, result: Any) -> str:
        """The detail page of one execution."""
        return f"{result.job_id}-{result.lease_token}/change/"


@admin.register(Execution)
class ExecutionScreen(ReadOnlyScreen):
    """Ended claims, those of the latest jobs first."""

    key = ("job_id", "lease_token")
    search_column = "job_id"
    list_display = ("number", "attempt", "outcome_badge", job_type, "ran_for", "finished", "error")
    list_filter = (OutcomeFilter, QueueFilter, JobTypeFilter)
    list_defer = ("traceback", "error_message")
    note = gettext_lazy("Finished attempts, newest job first.")
    empty_note = gettext_lazy("There are no executions.")

    def get_queryset(self, request: HttpRequest) -> Rows:
        """With names joined, and the start of the error for the list."""
        rows = super().get_queryset(request).select_related("queue", "job_type").prefetch_related("worker")
        with_start: Rows = rows.annotate(error_start=Left("error_message", 200))
        return with_start

    def get_changelist(self, request: HttpRequest, **kwargs: Any) -> type[KeysetChangeList]:
        """Page by job and token."""
        return ExecutionChangeList

    def get_object(self, request: HttpRequest, object_id: str, from_field: str | None = None) -> Any:
        """One execution by ``<job>-<token>``; ``None`` when there is none, or the address is no such pair."""
        job_id, _dash, token = object_id.partition("-")
        if not (is_key(job_id) and is_key(token)):
            return None
        return self.get_queryset(request).filter(job_id=int(job_id), lease_token=int(token)).first()

    @admin.display(description=gettext_lazy("job"))
    def number(self, execution: Execution) -> int:
        """The job it is a claim of."""
        return execution.job_id

    @admin.display(description=gettext_lazy("outcome"))
    def outcome_badge(self, execution: Execution) -> SafeString:
        """Its outcome as a word."""
        return badge(Outcome(execution.outcome).label)

    @admin.display(description=gettext_lazy("worker"))
    def worker_link(self, execution: Execution) -> SafeString | str:
        """Who ran it."""
        worker = execution.worker
        return link(self.admin_site, Worker, worker.pk, worker.name) if worker else NOTHING

    @admin.display(description=gettext_lazy("duration"))
    def ran_for(self, execution: Execution) -> str:
        """The handler's time; that of the claim where the handler's is unknown."""
        if execution.run_microseconds is None:
            return duration_between(execution.leased_at, execution.finished_at)
        return duration(execution.run_microseconds)

    @admin.display(description=gettext_lazy("finished"))
    def finished(self, execution: Any) -> SafeString | str:
        """How long ago it ended."""
        return moment(execution.finished_at, execution.read_at)

    @admin.display(description=gettext_lazy("error"))
    def error(self, execution: Any) -> str:
        """The error or the reason, in one line."""
        return shorten_error(execution.error_class, execution.error_start) or execution.reason or NOTHING

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        """Where and when it ran; how it ended."""
        sections = [Section(_("Execution"), self._facts(obj)), Section(_("Timing"), self._times(obj))]
        if obj.error_class or obj.reason:
            facts = [
                (_("Error"), breakable(obj.error_class or NOTHING)),
                (_("Reason"), obj.reason or NOTHING),
                (_("Error group"), error_link(self.admin_site, obj.fingerprint)),
            ]
            sections.append(Section(_("Details"), facts, text=obj.error_message))
        if obj.traceback:
            sections.append(Section(_("Traceback"), text=obj.traceback))
        return sections

    def _facts(self, execution: Any) -> list[tuple[str, Any]]:
        return [
            (_("Outcome"), badge(Outcome(execution.outcome).label)),
            (_("Job"), link(self.admin_site, Job, execution.job_id, job_label(execution.job_id))),
            (_("Job type"), job_type(execution)),
            (_("Queue"), link(self.admin_site, Queue, execution.queue_id, execution.queue.name)),
            (_("Attempt"), execution.attempt),
            (_("Worker"), self.worker_link(execution)),
            (_("Fencing token"), execution.lease_token),
        ]

    def _times(self, execution: Any) -> list[tuple[str, Any]]:
        return [
            (_("Claimed"), exact_moment(execution.leased_at, execution.read_at)),
            (_("Finished"), exact_moment(execution.finished_at, execution.read_at)),
            (_("Handler duration"), duration(execution.run_microseconds)),
            (_("Total time"), duration_between(execution.leased_at, execution.finished_at)),
        ]
