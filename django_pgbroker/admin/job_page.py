"""The detail page of a live or archived job."""

from typing import Any

from django.http import HttpRequest

from django_pgbroker.admin.acting import ActingScreen
from django_pgbroker.admin.audit_sections import audit_sections
from django_pgbroker.operations.audit_log import AuditQuery
from django_pgbroker.operations.job_detail import read_job_detail
from django_pgbroker.presenters.jobs import job_sections
from django_pgbroker.presenters.values import Section


class JobPage(ActingScreen):
    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        return job_sections(read_job_detail(obj)) + audit_sections(request, AuditQuery(job_id=obj.pk))
