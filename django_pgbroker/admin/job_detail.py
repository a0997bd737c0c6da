"""The detail page of a live or archived job, with its log, its stack and its timeline."""

from datetime import UTC
from typing import Any, override

from django.contrib import messages
from django.core.exceptions import PermissionDenied
from django.db.models import Model
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.template.loader import render_to_string
from django.template.response import TemplateResponse
from django.urls import reverse
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.actions.base import ActionAdmin
from django_pgbroker.admin.actions.buttons import PostHandler
from django_pgbroker.admin.display import is_id
from django_pgbroker.admin.rendering import HtmlRenderer
from django_pgbroker.domain.actions import REDRIVE_JOB, RETRY_JOB
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.job_logs import MAX_RECORDS
from django_pgbroker.domain.text import make_lines_printable
from django_pgbroker.models import ArchivedJob, DeadLetter, Job
from django_pgbroker.operations.queries.audit_log import AuditQuery, read_audit
from django_pgbroker.operations.queries.job_detail import SHOWN_ROWS, JobDetail, read_job_detail
from django_pgbroker.operations.queries.job_logs import is_running, read_latest_records, request_stack
from django_pgbroker.presenters.job_logs import Marker, explain_empty_log, with_markers
from django_pgbroker.presenters.jobs import JobSection, job_sections
from django_pgbroker.presenters.timeline import list_events
from django_pgbroker.presenters.values import Section

_RUNNING_REFRESH_SECONDS = 2
_WAITING_REFRESH_SECONDS = 5

#: The page shows the newest records within this size.
_LOG_CHARACTERS = 200_000


def _may_view_attempts(request: HttpRequest) -> bool:
    return request.user.has_perm("django_pgbroker.view_execution")


def _draw_timeline(detail: JobDetail, renderer: HtmlRenderer, request: HttpRequest) -> Section:
    executions = detail.executions if _may_view_attempts(request) else ()
    may_view_audit = request.user.has_perm("django_pgbroker.view_auditentry")
    entries = read_audit(AuditQuery(job_id=detail.job.pk), limit=SHOWN_ROWS).rows if may_view_audit else ()
    events = [
        {key: renderer.value(value) for key, value in event._asdict().items() if value}
        for event in list_events(detail, executions, entries)
    ]
    remark = ""
    if SHOWN_ROWS in (len(executions), len(entries)):
        remark = _(
            "Showing the latest %(count)s attempts and actions. Search Executions or the audit log for the job ID to "
            "see all."
        ) % {"count": SHOWN_ROWS}
    drawing = render_to_string("django_pgbroker/admin/job_timeline.html", {"events": events})
    return JobSection(_("Timeline"), drawing=drawing, remark=remark, layout="timeline")


def _draw_log(detail: JobDetail) -> Section:
    job = detail.job
    if not (detail.executions or job.attempt):
        return Section(_("Log"))
    records = read_latest_records(job.pk, job._state.db, MAX_RECORDS)
    size = sum(len(each.message) for each in records)
    while size > _LOG_CHARACTERS:
        size -= len(records.pop(0).message)
    if not records:
        return JobSection(_("Log"), remark=explain_empty_log(), permission="view_execution", layout="log")
    lines = [{"marker": each.text} if isinstance(each, Marker) else _log_line(each) for each in with_markers(records)]
    remark = ""
    if len(records) == MAX_RECORDS or size > _LOG_CHARACTERS / 2:
        remark = _("Run “manage.py pgbroker_jobs logs %(id)s” to see all stored records.") % {"id": job.pk}
    drawing = render_to_string("django_pgbroker/admin/job_log.html", {"lines": lines})
    return JobSection(_("Log"), drawing=drawing, remark=remark, permission="view_execution", layout="log")


def _log_line(record: Any) -> dict[str, str]:
    at = record.logged_at.astimezone(UTC)
    return {
        "key": f"{record.lease_token}-{record.number}",
        "date": f"{at:%Y-%m-%d %H:%M:%S}",
        "time": f"{at:%H:%M:%S.%f}"[:-3],
        "level": record.level,
        "source": record.source,
        "message": make_lines_printable(record.message),
    }


def show_stack(model_admin: ActionAdmin, request: HttpRequest, pk: int) -> HttpResponse:
    """Request the stack without waiting for it, because ``ATOMIC_REQUESTS`` only sends the request after this view."""
    if not (model_admin.has_view_permission(request) and _may_view_attempts(request)):
        raise PermissionDenied
    if (job := model_admin.get_object(request, str(pk))) is not None:
        try:
            request_stack(job)
        except PgbrokerError as error:
            model_admin.message_user(request, str(error), messages.ERROR)
        else:
            notice = _(
                "The stack was requested and appears below within seconds. If it doesn't, the handler has not started "
                "yet, or its worker is frozen or runs an earlier release."
            )
            model_admin.message_user(request, notice, messages.INFO)
    return HttpResponseRedirect(model_admin.page_url(pk))


def _is_stack_offered(_model_admin: ActionAdmin, request: HttpRequest, job: Any) -> bool:
    return job is not None and is_running(job) and _may_view_attempts(request)


def with_stack_button[S: type[ActionAdmin]](model_admin: S) -> S:
    """Add the button. It changes no job, so it is not an action and is not audited."""

    view: Any = show_stack
    handler = PostHandler(
        view,
        pattern="<int:pk>/stack/",
        label=gettext_lazy("Show stack"),
        change_form=True,
        change_list=False,
        is_offered=_is_stack_offered,
        tone="",
        is_for_all=False,
    )
    setattr(model_admin, show_stack.__name__, handler)
    return model_admin


class JobDetailAdmin(ActionAdmin):
    change_form_template = "django_pgbroker/admin/job_page.html"

    @override
    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        detail = read_job_detail(obj)
        timeline = _draw_timeline(detail, HtmlRenderer(self.admin_site, obj.read_at, request), request)
        return job_sections(detail, [_draw_log(detail), timeline])

    @override
    def render_change_form(
        self, request: HttpRequest, context: dict[str, Any], *args: Any, **kwargs: Any
    ) -> HttpResponse:
        job = context["original"]
        context["explains_retry"] = all(
            self.is_offered_for_one(request, each, job) for each in (RETRY_JOB, REDRIVE_JOB)
        )
        if isinstance(job, Job):
            context["refresh_seconds"] = _RUNNING_REFRESH_SECONDS if is_running(job) else _WAITING_REFRESH_SECONDS
        response = super().render_change_form(request, context, *args, **kwargs)
        # The whole page would consume the messages that are meant for another tab.
        if "X-Pgbroker-Refresh" in request.headers and isinstance(response, TemplateResponse):
            response.template_name = "django_pgbroker/admin/job_content.html"
        return response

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
