"""The sections of a job's page that only the admin has: the log and the timeline."""

from typing import Any

from django.contrib.admin import AdminSite
from django.http import HttpRequest
from django.template.loader import render_to_string
from django.utils.translation import gettext as _

from django_pgbroker.admin.access import can_view_executions
from django_pgbroker.admin.celery_tasks import view_task
from django_pgbroker.admin.rendering import HtmlRenderer
from django_pgbroker.domain.batches import BATCH_BYTES
from django_pgbroker.domain.job_logs import MAX_RECORDS
from django_pgbroker.domain.text import make_lines_printable
from django_pgbroker.domain.validation import ProjectTime, describe_time
from django_pgbroker.operations.queries.audit_log import AuditQuery, read_audit
from django_pgbroker.operations.queries.job_detail import (
    SHOWN_ROWS,
    JobDetail,
    find_job_secrets,
    read_job_detail,
    redact_row,
)
from django_pgbroker.operations.queries.job_logs import read_latest_records
from django_pgbroker.presenters.job_logs import Marker, explain_empty_log, with_markers
from django_pgbroker.presenters.jobs import JobSection, job_sections
from django_pgbroker.presenters.timeline import list_events
from django_pgbroker.presenters.values import Section

#: The page shows the newest records within this size.
_LOG_CHARACTERS = 200_000


def list_sections(site: AdminSite, request: HttpRequest, job: Any) -> list[Section]:
    detail = read_job_detail(job, max_step_bytes=BATCH_BYTES)
    timeline = _draw_timeline(detail, HtmlRenderer(site, job.read_at, request), request)
    history = [_draw_log(detail), timeline]
    return job_sections(detail, history, has_traceback=can_view_executions(request), task=view_task(detail))


def _draw_timeline(detail: JobDetail, renderer: HtmlRenderer, request: HttpRequest) -> Section:
    executions = detail.executions if can_view_executions(request) else ()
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
        worker = getattr(job, "worker", None) or next((each.worker for each in detail.executions), None)
        return JobSection(_("Log"), remark=explain_empty_log(job, worker), permission="view_execution", layout="log")
    remark, secrets = "", find_job_secrets(job)
    records = [redact_row(each, secrets) for each in records]
    lines = [{"marker": each.text} if isinstance(each, Marker) else _log_line(each) for each in with_markers(records)]
    if len(records) == MAX_RECORDS or size > _LOG_CHARACTERS / 2:
        remark = _("Run “manage.py pgbroker_jobs logs %(id)s” to see all stored records.") % {"id": job.pk}
    drawing = render_to_string("django_pgbroker/admin/job_log.html", {"lines": lines})
    return JobSection(_("Log"), drawing=drawing, remark=remark, permission="view_execution", layout="log")


def _log_line(record: Any) -> dict[str, str]:
    at = ProjectTime.in_current_zone(record.logged_at)
    return {
        "key": f"{record.lease_token}-{record.number}",
        "date": describe_time(at),
        "time": f"{at:%H:%M:%S}.{at.microsecond // 1000:03} {at:%Z}",
        "level": record.level,
        "source": record.source,
        "message": make_lines_printable(record.message),
    }
