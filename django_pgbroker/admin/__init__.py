"""The admin pages. Importing this package registers them on the default admin site.

Most ``ModelAdmin`` classes also have a former name, such as ``JobScreen`` for ``JobAdmin``.
"""

from functools import wraps
from typing import TYPE_CHECKING, Any

from django.contrib.admin import AdminSite
from django.contrib.admin.sites import site as default_site
from django.utils.module_loading import import_string

from django_pgbroker import models
from django_pgbroker.admin.lazy import lazy_admin
from django_pgbroker.lazy import lazy_exports

_CLASSES = {
    models.ArchivedJob: "django_pgbroker.admin.job.ArchivedJobAdmin",
    models.AuditEntry: "django_pgbroker.admin.audit_entry.AuditEntryAdmin",
    models.Breaker: "django_pgbroker.admin.failures.breaker.BreakerAdmin",
    models.DeadLetter: "django_pgbroker.admin.job.DeadLetterAdmin",
    models.ErrorGroup: "django_pgbroker.admin.failures.error_group.ErrorGroupAdmin",
    models.Execution: "django_pgbroker.admin.execution.ExecutionAdmin",
    models.Job: "django_pgbroker.admin.job.JobAdmin",
    models.JobType: "django_pgbroker.admin.failures.job_type.JobTypeAdmin",
    models.Limit: "django_pgbroker.admin.limit.LimitAdmin",
    models.Queue: "django_pgbroker.admin.queue.QueueAdmin",
    models.RunGroup: "django_pgbroker.admin.workflows.run_group.RunGroupAdmin",
    models.Schedule: "django_pgbroker.admin.schedules.schedule.ScheduleAdmin",
    models.ScheduleRun: "django_pgbroker.admin.schedules.schedule_run.ScheduleRunAdmin",
    models.Signal: "django_pgbroker.admin.workflows.signal.SignalAdmin",
    models.Tenant: "django_pgbroker.admin.tenant.TenantAdmin",
    models.Worker: "django_pgbroker.admin.worker.WorkerAdmin",
}

if TYPE_CHECKING:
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

    ArchivedJobScreen = ArchivedJobAdmin
    AuditEntryScreen = AuditEntryAdmin
    BreakerScreen = BreakerAdmin
    DeadLetterScreen = DeadLetterAdmin
    ErrorGroupScreen = ErrorGroupAdmin
    ExecutionScreen = ExecutionAdmin
    JobScreen = JobAdmin
    JobTypeScreen = JobTypeAdmin
    QueueScreen = QueueAdmin
    RunGroupScreen = RunGroupAdmin
    ScheduleScreen = ScheduleAdmin
    ScheduleRunScreen = ScheduleRunAdmin
    SignalScreen = SignalAdmin
    WorkerScreen = WorkerAdmin
else:
    __getattr__, __dir__ = lazy_exports(
        __name__,
        {f"{model.__name__}{suffix}": path for model, path in _CLASSES.items() for suffix in ("Admin", "Screen")}
        | {"jobs_link": "django_pgbroker.admin.tags.jobs_link"},
    )


def register_all(site: AdminSite) -> None:
    """Register every page on a custom admin site. Models that the site already has are left as they are."""
    for model, path in _CLASSES.items():
        if not site.is_registered(model):
            site.register(model, import_string(path))
    _let_projects_replace_tenant_admin(site)


def _let_projects_replace_tenant_admin(site: AdminSite) -> None:
    """Earlier releases had no page for ``Tenant``, so projects register their own without unregistering ours."""
    register = site.register

    @wraps(register)
    def register_or_replace(model_or_iterable: Any, *args: Any, **kwargs: Any) -> None:
        given = [model_or_iterable] if isinstance(model_or_iterable, type) else list(model_or_iterable)
        if models.Tenant in given and site.is_registered(models.Tenant):
            site.unregister(models.Tenant)
        register(given, *args, **kwargs)

    site.register = register_or_replace  # type: ignore[method-assign]


for _model, _path in _CLASSES.items():
    if not default_site.is_registered(_model):
        default_site.register(_model, lazy_admin(_path))
_let_projects_replace_tenant_admin(default_site)

__all__ = [
    "ArchivedJobAdmin",
    "ArchivedJobScreen",
    "AuditEntryAdmin",
    "AuditEntryScreen",
    "BreakerAdmin",
    "BreakerScreen",
    "DeadLetterAdmin",
    "DeadLetterScreen",
    "ErrorGroupAdmin",
    "ErrorGroupScreen",
    "ExecutionAdmin",
    "ExecutionScreen",
    "JobAdmin",
    "JobScreen",
    "JobTypeAdmin",
    "JobTypeScreen",
    "LimitAdmin",
    "QueueAdmin",
    "QueueScreen",
    "RunGroupAdmin",
    "RunGroupScreen",
    "ScheduleAdmin",
    "ScheduleRunAdmin",
    "ScheduleRunScreen",
    "ScheduleScreen",
    "SignalAdmin",
    "SignalScreen",
    "TenantAdmin",
    "WorkerAdmin",
    "WorkerScreen",
    "jobs_link",
    "register_all",
]
