"""The ``ModelAdmin`` classes. Importing this package registers them on the default admin site.

The older classes have two names, such as ``JobAdmin`` and ``JobScreen``.
"""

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
]
