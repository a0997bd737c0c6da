"""The admin pages. Importing this package registers them on the default admin site.

Every process imports it, so the modules that define ``ModelAdmin`` classes import views, forms, presenters and
operations inside the functions that use them. ``tests/test_lazy_loading.py`` checks this.
"""

from django.contrib.admin import AdminSite
from django.contrib.admin.sites import site as default_site

from django_pgbroker import models
from django_pgbroker.admin.audit_entry import AuditEntryAdmin
from django_pgbroker.admin.execution import ExecutionAdmin
from django_pgbroker.admin.failures.breaker import BreakerAdmin
from django_pgbroker.admin.failures.error_group import ErrorGroupAdmin
from django_pgbroker.admin.failures.job_type import JobTypeAdmin
from django_pgbroker.admin.job import ArchivedJobAdmin, DeadLetterAdmin, JobAdmin
from django_pgbroker.admin.limit import LimitAdmin
from django_pgbroker.admin.queue import QueueAdmin
from django_pgbroker.admin.schedules.schedule import ScheduleAdmin
from django_pgbroker.admin.schedules.schedule_run import ScheduleRunAdmin
from django_pgbroker.admin.tags import jobs_link
from django_pgbroker.admin.tenant import TenantAdmin
from django_pgbroker.admin.worker import WorkerAdmin
from django_pgbroker.admin.workflows.run_group import RunGroupAdmin
from django_pgbroker.admin.workflows.signal import SignalAdmin

_CLASSES = {
    models.ArchivedJob: ArchivedJobAdmin,
    models.AuditEntry: AuditEntryAdmin,
    models.Breaker: BreakerAdmin,
    models.DeadLetter: DeadLetterAdmin,
    models.ErrorGroup: ErrorGroupAdmin,
    models.Execution: ExecutionAdmin,
    models.Job: JobAdmin,
    models.JobType: JobTypeAdmin,
    models.Limit: LimitAdmin,
    models.Queue: QueueAdmin,
    models.RunGroup: RunGroupAdmin,
    models.Schedule: ScheduleAdmin,
    models.ScheduleRun: ScheduleRunAdmin,
    models.Signal: SignalAdmin,
    models.Tenant: TenantAdmin,
    models.Worker: WorkerAdmin,
}


def register_all(site: AdminSite) -> None:
    """Register every page on a custom admin site. Models that the site already has are left as they are."""
    for model, admin_class in _CLASSES.items():
        if not site.is_registered(model):
            site.register(model, admin_class)


register_all(default_site)

__all__ = [
    "ArchivedJobAdmin",
    "AuditEntryAdmin",
    "BreakerAdmin",
    "DeadLetterAdmin",
    "ErrorGroupAdmin",
    "ExecutionAdmin",
    "JobAdmin",
    "JobTypeAdmin",
    "LimitAdmin",
    "QueueAdmin",
    "RunGroupAdmin",
    "ScheduleAdmin",
    "ScheduleRunAdmin",
    "SignalAdmin",
    "TenantAdmin",
    "WorkerAdmin",
    "jobs_link",
    "register_all",
]
