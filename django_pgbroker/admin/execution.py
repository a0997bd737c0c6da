"""The admin pages of executions, which are the finished attempts of all jobs."""

from contextlib import suppress
from datetime import timedelta
from typing import Any

from django.contrib import admin
from django.http import HttpRequest
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.base import ReadOnlyAdmin, Rows
from django_pgbroker.admin.display import (
    NOTHING,
    badge,
    breakable,
    duration_between,
    is_id,
    job_type,
    relative_time,
    shorten_error,
)
from django_pgbroker.admin.filters import JobTypeFilter, OutcomeFilter, QueueFilter
from django_pgbroker.admin.job_list.filters import SinceFilter, TenantFilter, WorkerFilter
from django_pgbroker.admin.pagination import KeysetChangeList
from django_pgbroker.domain.errors import JobNotFound
from django_pgbroker.domain.formatting import full_class_name
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import Execution
from django_pgbroker.models.managers import Left
from django_pgbroker.presenters.values import Section, job_link, named_link, unless_quoted


class ExecutionChangeList(KeysetChangeList):
    """Links to rows by job ID and fencing token, because the token alone has no index."""

    def url_for_result(self, result: Any) -> str:
        return f"{result.job_id}-{result.lease_token}/change/"


class ExecutionAdmin(ReadOnlyAdmin):
    """Executions, newest job first."""

    key = ("job_id", "lease_token")
    has_tenant_index = True
    search_column = "job_id"
    changelist_class = ExecutionChangeList
    list_display = ("number", "attempt", "outcome_badge", job_type, "ran_for", "finished", "error")
    list_filter = (OutcomeFilter, SinceFilter, QueueFilter, JobTypeFilter, TenantFilter, WorkerFilter)
    list_defer = ("traceback", "error_message")
    note = gettext_lazy("Finished attempts, newest job first.")
    empty_note = gettext_lazy("There are no executions.")

    def get_queryset(self, request: HttpRequest) -> Rows:
        rows = super().get_queryset(request).select_related("queue", "job_type").prefetch_related("worker")
        with_start: Rows = rows.annotate(error_start=Left("error_message", 200))
        return with_start

    def get_object(self, request: HttpRequest, object_id: str, from_field: str | None = None) -> Any:
        """Return the execution for ``<job>-<token>``, or ``None``."""
        job_id, _dash, token = object_id.partition("-")
        if not (is_id(job_id) and is_id(token)):
            return None
        return self.get_queryset(request).filter(job_id=int(job_id), lease_token=int(token)).first()

    @admin.display(description=gettext_lazy("job"))
    def number(self, execution: Execution) -> int:
        return execution.job_id

    @admin.display(description=gettext_lazy("outcome"))
    def outcome_badge(self, execution: Execution) -> SafeString:
        return badge(Outcome(execution.outcome).label)

    @admin.display(description=gettext_lazy("duration"))
    def ran_for(self, execution: Execution) -> str:
        from django_pgbroker.presenters.jobs import run_time

        return self.html(execution, run_time(execution))

    @admin.display(description=gettext_lazy("finished"))
    def finished(self, execution: Any) -> SafeString | str:
        return relative_time(execution.finished_at, execution.read_at)

    @admin.display(description=gettext_lazy("error"))
    def error(self, execution: Any) -> str:
        return shorten_error(execution.error_class, execution.error_start) or execution.reason or NOTHING

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        from django_pgbroker.operations.queries.job_detail import find_job, find_job_secrets, redact_row
        from django_pgbroker.presenters.jobs import error_group_link

        if obj.error_class or obj.reason:
            with suppress(JobNotFound):  # An earlier release may have stored the error.
                redact_row(obj, find_job_secrets(find_job(obj.job_id, obj._state.db)))
        sections = [Section(_("Execution"), self._facts(obj)), Section(_("Timing"), self._times(obj))]
        if obj.error_class or obj.reason:
            facts = [
                (_("Error"), breakable(full_class_name(obj.error_class) or NOTHING)),
                (_("Reason"), obj.reason),
                (_("Error group"), error_group_link(obj.fingerprint)),
            ]
            sections.append(Section(_("Details"), facts, text=unless_quoted(obj.error_message, obj.traceback)))
        if obj.traceback:
            sections.append(Section(_("Traceback"), text=obj.traceback))
        return sections

    def _facts(self, execution: Any) -> list[tuple[str, Any]]:
        return [
            (_("Outcome"), badge(Outcome(execution.outcome).label)),
            (_("Job"), job_link(execution.job_id)),
            (_("Job type"), job_type(execution)),
            (_("Queue"), named_link("queue", execution.queue)),
            (_("Attempt"), execution.attempt),
            (_("Worker"), named_link("worker", execution.worker)),
            (_("Fencing token"), str(execution.lease_token)),
        ]

    def _times(self, execution: Any) -> list[tuple[str, Any]]:
        handler = execution.run_microseconds
        return [
            (_("Claimed"), execution.leased_at),
            (_("Finished"), execution.finished_at),
            (_("Handler duration"), None if handler is None else timedelta(microseconds=handler)),
            (_("Total time"), duration_between(execution.leased_at, execution.finished_at)),
        ]
