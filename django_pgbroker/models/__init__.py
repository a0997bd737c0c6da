"""An unmanaged model for each table, for queries, the admin and infrequent writes. The DDL is in ``migrations``."""

from django_pgbroker.models.alerts import AlertChannel, AlertState
from django_pgbroker.models.celery import CeleryMessage, CelerySubscription
from django_pgbroker.models.failures import Breaker, BreakerChange, ErrorDelta, ErrorGroup, ErrorGroupMember
from django_pgbroker.models.history import ArchivedJob, AuditEntry, DeadLetter, Execution, JobLog, RetentionPass
from django_pgbroker.models.jobs import Job, JobPayload, JobProgress, JobStep, JobTag, Revocation
from django_pgbroker.models.limits import (
    EnqueueCount,
    EnqueueQuota,
    Installation,
    JobKey,
    Limit,
    LimitJobType,
    LimitKey,
)
from django_pgbroker.models.queues import JobType, Queue
from django_pgbroker.models.schedules import Schedule, ScheduleRun
from django_pgbroker.models.statistics import StatDelta, StatMinute, StatSummary, StatTotal
from django_pgbroker.models.tenants import LegalHold, Tenant
from django_pgbroker.models.workers import Worker
from django_pgbroker.models.workflows import JobDependency, JobName, ParentEnding, RunGroup, RunGroupDelta, Signal

__all__ = [
    "AlertChannel",
    "AlertState",
    "ArchivedJob",
    "AuditEntry",
    "Breaker",
    "BreakerChange",
    "CeleryMessage",
    "CelerySubscription",
    "DeadLetter",
    "EnqueueCount",
    "EnqueueQuota",
    "ErrorDelta",
    "ErrorGroup",
    "ErrorGroupMember",
    "Execution",
    "Installation",
    "Job",
    "JobDependency",
    "JobKey",
    "JobLog",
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
    "Revocation",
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
