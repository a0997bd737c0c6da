"""The detail page of a live or archived job, with the timeline of its attempts."""

from dataclasses import replace
from typing import Any, override

from django.db.models import Model
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.template.loader import render_to_string
from django.urls import reverse
from django.utils.translation import gettext as _

from django_pgbroker.admin.actions.base import ActionAdmin
from django_pgbroker.admin.audit_entry import audit_sections
from django_pgbroker.admin.display import is_id
from django_pgbroker.admin.rendering import HtmlRenderer
from django_pgbroker.domain.actions import REDRIVE_JOB, RETRY_JOB
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import ArchivedJob, DeadLetter, Job
from django_pgbroker.operations.queries.audit_log import AuditQuery
from django_pgbroker.operations.queries.job_detail import JobDetail, read_job_detail
from django_pgbroker.presenters.jobs import JobSection, execution_link, job_sections, run_time, state_badge
from django_pgbroker.presenters.values import Badge, Section, error_excerpt, named_link


def draw_timeline(detail: JobDetail, renderer: HtmlRenderer) -> str:
    events = [
        *_current_event(detail),
        *map(_attempt_event, detail.executions),
        {"title": _("Enqueued"), "at": detail.job.created_at},
    ]
    rendered = [{key: renderer.value(value) for key, value in event.items() if value} for event in events]
    return render_to_string("django_pgbroker/admin/job_timeline.html", {"events": rendered})


def _current_event(detail: JobDetail) -> list[dict[str, Any]]:
    """Return the attempt that is running or comes next, which has no execution yet."""
    if not detail.is_live:
        return []
    job = detail.job
    event: dict[str, Any] = {"title": _("Next attempt"), "badge": state_badge(detail), "tone": "current"}
    if detail.state is JobState.RUNNING:
        title = _("attempt %(number)s") % {"number": job.attempt}
        event |= {"title": title, "at": job.leased_at, "worker": named_link("worker", job.worker)}
    elif detail.state is JobState.SCHEDULED:
        event["at"] = job.available_at
    return [event]


def _attempt_event(execution: Any) -> dict[str, Any]:
    outcome = Outcome(execution.outcome).label
    return {
        "title": execution_link(execution),
        "badge": Badge(outcome),
        "tone": outcome,
        "at": execution.leased_at,
        "duration": run_time(execution),
        "worker": named_link("worker", execution.worker),
        "error": error_excerpt(execution.error_class, execution.error_message) or execution.reason,
        "traceback": execution.traceback,
    }


class JobDetailAdmin(ActionAdmin):
    change_form_template = "django_pgbroker/admin/job_page.html"

    @override
    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        detail = read_job_detail(obj)
        timeline = draw_timeline(detail, HtmlRenderer(self.admin_site, obj.read_at, request))
        sections = [
            replace(each, table=None, drawing=timeline)
            if isinstance(each, JobSection) and each.layout == "timeline"
            else each
            for each in job_sections(detail)
        ]
        return sections + audit_sections(request, AuditQuery(job_id=obj.pk))

    @override
    def render_change_form(
        self, request: HttpRequest, context: dict[str, Any], *args: Any, **kwargs: Any
    ) -> HttpResponse:
        job = context["original"]
        context["explains_retry"] = all(
            self.is_offered_for_one(request, each, job) for each in (RETRY_JOB, REDRIVE_JOB)
        )
        return super().render_change_form(request, context, *args, **kwargs)

    @override
    def change_view(
        self, request: HttpRequest, object_id: str, form_url: str = "", extra_context: dict[str, Any] | None = None
    ) -> HttpResponse:
        """Redirect to the job's current page if it has been archived or redriven."""
        if is_id(object_id) and self.has_view_permission(request):
            url = self.find_page_url(request, int(object_id))
            if url and url != self.page_url(int(object_id)):
                return HttpResponseRedirect(url)
        return super().change_view(request, object_id, form_url, extra_context)

    @override
    def find_page_url(self, request: HttpRequest, pk: int) -> str | None:
        site = self.admin_site
        # Job comes again last, because a job can be redriven between two queries.
        models: list[type[Model]] = [self.model, Job, ArchivedJob, DeadLetter, Job]
        for model in filter(site.is_registered, models):
            admin = site.get_model_admin(model)
            if admin.has_view_permission(request) and admin.get_queryset(request).filter(pk=pk).exists():
                name = f"admin:{model._meta.app_label}_{model._meta.model_name}_change"
                return reverse(name, args=(pk,), current_app=site.name)
        return None
