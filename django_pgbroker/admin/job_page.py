"""The detail page of a live or archived job."""

from dataclasses import replace
from typing import Any, override

from django.db.models import Model
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import reverse

from django_pgbroker.admin.acting import ActingScreen
from django_pgbroker.admin.audit_sections import audit_sections
from django_pgbroker.admin.display import is_key
from django_pgbroker.admin.job_timeline import draw_timeline
from django_pgbroker.admin.rendering import HtmlRenderer
from django_pgbroker.domain.actions import REDRIVE_JOB, RETRY_JOB
from django_pgbroker.models import ArchivedJob, DeadLetter, Job
from django_pgbroker.operations.audit_log import AuditQuery
from django_pgbroker.operations.job_detail import read_job_detail
from django_pgbroker.presenters.jobs import JobSection, job_sections
from django_pgbroker.presenters.values import Section


class JobPage(ActingScreen):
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
        if is_key(object_id) and self.has_view_permission(request):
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
