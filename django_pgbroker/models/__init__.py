"""An unmanaged model for each table, for queries, the admin and infrequent writes. The DDL is in ``migrations``."""

from django_pgbroker.models.archived_job import ArchivedJob
from django_pgbroker.models.audit_entry import AuditEntry
from django_pgbroker.models.breaker import Breaker
from django_pgbroker.models.breaker_change import BreakerChange
from django_pgbroker.models.dead_letter import DeadLetter
from django_pgbroker.models.enqueue_count import EnqueueCount
from django_pgbroker.models.error_delta import ErrorDelta
from django_pgbroker.models.error_group import ErrorGroup
from django_pgbroker.models.error_group_member import ErrorGroupMember
from django_pgbroker.models.execution import Execution
from django_pgbroker.models.installation import Installation
from django_pgbroker.models.job import Job
from django_pgbroker.models.job_dependency import JobDependency
from django_pgbroker.models.job_key import JobKey
from django_pgbroker.models.job_name import JobName
from django_pgbroker.models.job_payload import JobPayload
from django_pgbroker.models.job_progress import JobProgress
from django_pgbroker.models.job_step import JobStep
from django_pgbroker.models.job_tag import JobTag
from django_pgbroker.models.job_type import JobType
from django_pgbroker.models.legal_hold import LegalHold
from django_pgbroker.models.limit import Limit, LimitJobType, LimitKey
from django_pgbroker.models.parent_ending import ParentEnding
from django_pgbroker.models.queue import Queue
from django_pgbroker.models.retention_pass import RetentionPass
from django_pgbroker.models.run_group import RunGroup
from django_pgbroker.models.run_group_delta import RunGroupDelta
from django_pgbroker.models.schedule import Schedule
from django_pgbroker.models.schedule_run import ScheduleRun
from django_pgbroker.models.signal import Signal
from django_pgbroker.models.stat_minute import StatMinute
from django_pgbroker.models.stat_summary import StatSummary
from django_pgbroker.models.stat_total import StatDelta, StatTotal
from django_pgbroker.models.tenant import Tenant
from django_pgbroker.models.worker import Worker

__all__ = [
    "ArchivedJob",
    "AuditEntry",
    "Breaker",
    "BreakerChange",
    "DeadLetter",
    "EnqueueCount",
    "ErrorDelta",
    "ErrorGroup",
    "ErrorGroupMember",
    "Execution",
    "Installation",
    "Job",
    "JobDependency",
    "JobKey",
    "JobName",
    "JobPayload",
    "JobProgress",
    "JobStep",
    "JobTag",
    "JobType",
    "LegalHold",
    "Limit",
    "LimitJobType",
    "LimitKey",
    "ParentEnding",
    "Queue",
    "RetentionPass",
    "RunGroup",
    "RunGroupDelta",
    "Schedule",
    "ScheduleRun",
    "Signal",
    "StatDelta",
    "StatMinute",
    "StatSummary",
    "StatTotal",
    "Tenant",
    "Worker",
]
