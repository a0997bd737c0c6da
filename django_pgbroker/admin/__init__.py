"""The screens of the broker in Django's admin, one file each; importing this registers them."""

from django_pgbroker.admin.archived_job import ArchivedJobScreen
from django_pgbroker.admin.audit_entry import AuditEntryScreen
from django_pgbroker.admin.dead_letter import DeadLetterScreen
from django_pgbroker.admin.execution import ExecutionScreen
from django_pgbroker.admin.failures.breaker import BreakerScreen
from django_pgbroker.admin.failures.error_group import ErrorGroupScreen
from django_pgbroker.admin.failures.job_type import JobTypeScreen
from django_pgbroker.admin.job import JobScreen
from django_pgbroker.admin.queue import QueueScreen
from django_pgbroker.admin.schedules.schedule import ScheduleScreen
from django_pgbroker.admin.schedules.schedule_run import ScheduleRunScreen
from django_pgbroker.admin.worker import WorkerScreen
from django_pgbroker.admin.workflows.run_group import RunGroupScreen
from django_pgbroker.admin.workflows.signal import SignalScreen

__all__ = [
    "ArchivedJobScreen",
    "AuditEntryScreen",
    "BreakerScreen",
    "DeadLetterScreen",
    "ErrorGroupScreen",
    "ExecutionScreen",
    "JobScreen",
    "JobTypeScreen",
    "QueueScreen",
    "RunGroupScreen",
    "ScheduleRunScreen",
    "ScheduleScreen",
    "SignalScreen",
    "WorkerScreen",
]
