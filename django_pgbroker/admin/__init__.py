"""The ``ModelAdmin`` classes. Importing this package registers them on the default admin site.

The older classes have two names, such as ``JobAdmin`` and ``JobScreen``.
"""

from django.contrib.admin import AdminSite

from django_pgbroker import models
from django_pgbroker.admin.archived_job import ArchivedJobScreen
from django_pgbroker.admin.audit_entry import AuditEntryScreen
from django_pgbroker.admin.dead_letter import DeadLetterScreen
from django_pgbroker.admin.execution import ExecutionScreen
from django_pgbroker.admin.failures.breaker import BreakerScreen
from django_pgbroker.admin.failures.error_group import ErrorGroupScreen
from django_pgbroker.admin.failures.job_type import JobTypeScreen
from django_pgbroker.admin.job import JobScreen
from django_pgbroker.admin.limit import LimitAdmin
from django_pgbroker.admin.queue import QueueScreen
from django_pgbroker.admin.schedules.schedule import ScheduleScreen
from django_pgbroker.admin.schedules.schedule_run import ScheduleRunScreen
from django_pgbroker.admin.tags import jobs_link
from django_pgbroker.admin.worker import WorkerScreen
from django_pgbroker.admin.workflows.run_group import RunGroupScreen
from django_pgbroker.admin.workflows.signal import SignalScreen

ArchivedJobAdmin = ArchivedJobScreen
AuditEntryAdmin = AuditEntryScreen
BreakerAdmin = BreakerScreen
DeadLetterAdmin = DeadLetterScreen
ErrorGroupAdmin = ErrorGroupScreen
ExecutionAdmin = ExecutionScreen
JobAdmin = JobScreen
JobTypeAdmin = JobTypeScreen
QueueAdmin = QueueScreen
RunGroupAdmin = RunGroupScreen
ScheduleRunAdmin = ScheduleRunScreen
ScheduleAdmin = ScheduleScreen
SignalAdmin = SignalScreen
WorkerAdmin = WorkerScreen


def register_all(site: AdminSite) -> None:
    """Register every page on a custom admin site. Models that the site already has are left as they are."""
    classes = {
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
        models.Worker: WorkerAdmin,
    }
    for model, admin_class in classes.items():
        if not site.is_registered(model):
            site.register(model, admin_class)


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
    "WorkerAdmin",
    "WorkerScreen",
    "jobs_link",
    "register_all",
]
