"""A job queue for Django that stores its jobs in PostgreSQL.

You can import every name in this package before Django's app registry is ready. Most are loaded on first use.
"""

from typing import TYPE_CHECKING

# Programs use these as attributes of the package, and ``conf`` gives schedules their default time zone.
from django_pgbroker import conf as conf
from django_pgbroker import signals as signals
from django_pgbroker.domain.directives import Cancel, Discard, Retry, Snooze
from django_pgbroker.domain.errors import (
    ActionRefused,
    AmbiguousDependency,
    ArgumentTypeWarning,
    CannotWait,
    ConfigurationError,
    CyclicDependency,
    DeliveryFailed,
    DependencyRefused,
    DuplicateJob,
    DuplicateJobType,
    EncryptionKeyUnavailable,
    ErrorGroupNotFound,
    ForeignDependency,
    GroupNotFound,
    GroupSealed,
    IdempotencyKeyReused,
    InvalidArguments,
    InvalidName,
    InvalidOption,
    InvalidPayload,
    InvalidSchedule,
    JobFailed,
    JobFinished,
    JobNotFinished,
    JobNotFound,
    MessageRejected,
    MissingDependency,
    NameTaken,
    NotPermitted,
    PayloadTooLarge,
    PgbrokerError,
    QueueFull,
    QueueNotServed,
    QuotaExceeded,
    ResultNotStored,
    ScheduleExists,
    ScheduleNotFound,
    SelfDependency,
    TooManyResults,
    UnknownBreaker,
    UnknownDestination,
    UnknownJobType,
    UnknownLimit,
    UnknownQueue,
    WaitTimeout,
    WorkerNotFound,
    WrongTenant,
)
from django_pgbroker.domain.failures.backoff import Constant, Decorrelated, Delays, Exponential, Linear, RetryPolicy
from django_pgbroker.domain.failures.breakers import CircuitBreaker
from django_pgbroker.domain.failures.retry_by_error import ByError
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.limits.deduplication import Debounce, Unique
from django_pgbroker.domain.limits.rules import Concurrency, RateLimit
from django_pgbroker.domain.progress import Progress
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.version import __version__ as __version__
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.lazy import lazy_exports

if TYPE_CHECKING:
    from django_pgbroker.domain.action_report import ActionReport, Refusal, RefusalKind
    from django_pgbroker.domain.failures.error_filter import ErrorFilter
    from django_pgbroker.domain.failures.retry_preview import DelayBounds, preview_delays
    from django_pgbroker.domain.records import JobFailure
    from django_pgbroker.domain.schedules.declared import JobSchedule, cron, every, once
    from django_pgbroker.domain.schedules.occurrence_header import JobOccurrence
    from django_pgbroker.domain.stops import JobStopped, StopKind
    from django_pgbroker.domain.workflows.completion import at_least, share
    from django_pgbroker.domain.workflows.dependencies import Dependency
    from django_pgbroker.operations.actions.jobs import (
        cancel_jobs,
        clone_job,
        discard_jobs,
        edit_job,
        move_jobs,
        postpone_jobs,
        purge_queue,
        redrive_jobs,
        release_jobs,
        retry_jobs,
        run_jobs_now,
        set_job_priorities,
    )
    from django_pgbroker.operations.actions.jobs_by_id import CancelResult, cancel_job
    from django_pgbroker.operations.actions.queues import QueueChange, pause_queue, resume_queue, set_queue
    from django_pgbroker.operations.actions.workers import (
        drain_worker,
        pause_queue_on_worker,
        resize_worker,
        resume_queue_on_worker,
        stop_worker,
    )
    from django_pgbroker.operations.enqueue.api import aenqueue, enqueue
    from django_pgbroker.operations.enqueue.many import aenqueue_many, enqueue_many
    from django_pgbroker.operations.failures.breakers import close_breaker, open_breaker
    from django_pgbroker.operations.failures.error_groups import (
        find_error,
        list_errors,
        mute_error,
        note_error,
        unmute_error,
    )
    from django_pgbroker.operations.failures.quarantine import (
        quarantine_error,
        quarantine_job_type,
        release_error,
        release_job_type,
    )
    from django_pgbroker.operations.handles import JobHandle
    from django_pgbroker.operations.job_types import job
    from django_pgbroker.operations.limits.actions import reset_limit, set_limit
    from django_pgbroker.operations.queries.tags import ajobs_for, jobs_for
    from django_pgbroker.operations.schedules.actions import (
        create_schedule,
        delete_schedule,
        disable_schedule,
        edit_schedule,
        enable_schedule,
    )
    from django_pgbroker.operations.schedules.manual_runs import Backfill, backfill_schedule, run_schedule_now
    from django_pgbroker.operations.schedules.preview import SchedulePreview, preview_schedule
    from django_pgbroker.operations.schedules.sync import SyncReport, sync_schedules
    from django_pgbroker.operations.signatures import Signature
    from django_pgbroker.operations.workflows.canvas import Chain, Chord, Group, chain, chord, group
    from django_pgbroker.operations.workflows.group_actions import cancel_group, redrive_group, seal_group
    from django_pgbroker.operations.workflows.run_group_handle import RunGroupHandle
    from django_pgbroker.operations.workflows.run_groups import find_group, open_group, run_group
    from django_pgbroker.operations.workflows.signals import asend_signal, send_signal
    from django_pgbroker.store.errors import BrokerDatabaseError, EnqueueConflict
    from django_pgbroker.tenancy import all_tenants, current_tenant, tenant
    from django_pgbroker.worker.handlers.chunk import ChunkJob
    from django_pgbroker.worker.handlers.context import JobContext, current_job
    from django_pgbroker.worker.handlers.log_capture import JobLogHandler

#: The same names as above, by module.
_LAZY = {
    "django_pgbroker.domain.action_report": ["ActionReport", "Refusal", "RefusalKind"],
    "django_pgbroker.domain.failures.error_filter": ["ErrorFilter"],
    "django_pgbroker.domain.failures.retry_preview": ["DelayBounds", "preview_delays"],
    "django_pgbroker.domain.records": ["JobFailure"],
    "django_pgbroker.domain.schedules.declared": ["JobSchedule", "cron", "every", "once"],
    "django_pgbroker.domain.schedules.occurrence_header": ["JobOccurrence"],
    "django_pgbroker.domain.stops": ["JobStopped", "StopKind"],
    "django_pgbroker.domain.workflows.completion": ["at_least", "share"],
    "django_pgbroker.domain.workflows.dependencies": ["Dependency"],
    "django_pgbroker.operations.actions.jobs": [
        "cancel_jobs",
        "clone_job",
        "discard_jobs",
        "edit_job",
        "move_jobs",
        "postpone_jobs",
        "purge_queue",
        "redrive_jobs",
        "release_jobs",
        "retry_jobs",
        "run_jobs_now",
        "set_job_priorities",
    ],
    "django_pgbroker.operations.actions.jobs_by_id": ["CancelResult", "cancel_job"],
    "django_pgbroker.operations.actions.queues": ["QueueChange", "pause_queue", "resume_queue", "set_queue"],
    "django_pgbroker.operations.actions.workers": [
        "drain_worker",
        "pause_queue_on_worker",
        "resize_worker",
        "resume_queue_on_worker",
        "stop_worker",
    ],
    "django_pgbroker.operations.enqueue.api": ["aenqueue", "enqueue"],
    "django_pgbroker.operations.enqueue.many": ["aenqueue_many", "enqueue_many"],
    "django_pgbroker.operations.failures.breakers": ["close_breaker", "open_breaker"],
    "django_pgbroker.operations.failures.error_groups": [
        "find_error",
        "list_errors",
        "mute_error",
        "note_error",
        "unmute_error",
    ],
    "django_pgbroker.operations.failures.quarantine": [
        "quarantine_error",
        "quarantine_job_type",
        "release_error",
        "release_job_type",
    ],
    "django_pgbroker.operations.handles": ["JobHandle"],
    "django_pgbroker.operations.job_types": ["job"],
    "django_pgbroker.operations.limits.actions": ["reset_limit", "set_limit"],
    "django_pgbroker.operations.queries.tags": ["ajobs_for", "jobs_for"],
    "django_pgbroker.operations.schedules.actions": [
        "create_schedule",
        "delete_schedule",
        "disable_schedule",
        "edit_schedule",
        "enable_schedule",
    ],
    "django_pgbroker.operations.schedules.manual_runs": ["Backfill", "backfill_schedule", "run_schedule_now"],
    "django_pgbroker.operations.schedules.preview": ["SchedulePreview", "preview_schedule"],
    "django_pgbroker.operations.schedules.sync": ["SyncReport", "sync_schedules"],
    "django_pgbroker.operations.signatures": ["Signature"],
    "django_pgbroker.operations.workflows.canvas": ["Chain", "Chord", "Group", "chain", "chord", "group"],
    "django_pgbroker.operations.workflows.group_actions": ["cancel_group", "redrive_group", "seal_group"],
    "django_pgbroker.operations.workflows.run_group_handle": ["RunGroupHandle"],
    "django_pgbroker.operations.workflows.run_groups": ["find_group", "open_group", "run_group"],
    "django_pgbroker.operations.workflows.signals": ["asend_signal", "send_signal"],
    "django_pgbroker.store.errors": ["BrokerDatabaseError", "EnqueueConflict"],
    "django_pgbroker.tenancy": ["all_tenants", "current_tenant", "tenant"],
    "django_pgbroker.worker.handlers.chunk": ["ChunkJob"],
    "django_pgbroker.worker.handlers.context": ["JobContext", "current_job"],
    "django_pgbroker.worker.handlers.log_capture": ["JobLogHandler"],
}

if not TYPE_CHECKING:
    __getattr__, __dir__ = lazy_exports(
        __name__,
        {name: f"{module}.{name}" for module, names in _LAZY.items() for name in names}
        | {"outbox": f"{__name__}.outbox"},
    )

__all__ = [
    "ActionRefused",
    "ActionReport",
    "AmbiguousDependency",
    "ArgumentTypeWarning",
    "Backfill",
    "BrokerDatabaseError",
    "ByError",
    "Cancel",
    "CancelResult",
    "CannotWait",
    "Chain",
    "Chord",
    "ChunkJob",
    "CircuitBreaker",
    "Concurrency",
    "ConfigurationError",
    "Constant",
    "CyclicDependency",
    "Debounce",
    "Decorrelated",
    "DelayBounds",
    "Delays",
    "DeliveryFailed",
    "Dependency",
    "DependencyRefused",
    "Discard",
    "DuplicateJob",
    "DuplicateJobType",
    "EncryptionKeyUnavailable",
    "EnqueueConflict",
    "ErrorFilter",
    "ErrorGroupNotFound",
    "Exponential",
    "ForeignDependency",
    "Group",
    "GroupNotFound",
    "GroupSealed",
    "GroupState",
    "IdempotencyKeyReused",
    "InvalidArguments",
    "InvalidName",
    "InvalidOption",
    "InvalidPayload",
    "InvalidSchedule",
    "JobContext",
    "JobFailed",
    "JobFailure",
    "JobFilter",
    "JobFinished",
    "JobHandle",
    "JobLogHandler",
    "JobNotFinished",
    "JobNotFound",
    "JobOccurrence",
    "JobSchedule",
    "JobState",
    "JobStopped",
    "Linear",
    "MessageRejected",
    "MissingDependency",
    "NameTaken",
    "NotPermitted",
    "PayloadTooLarge",
    "PgbrokerError",
    "Progress",
    "QueueChange",
    "QueueFull",
    "QueueNotServed",
    "QuotaExceeded",
    "RateLimit",
    "Refusal",
    "RefusalKind",
    "ResultNotStored",
    "Retry",
    "RetryPolicy",
    "RunGroupHandle",
    "ScheduleExists",
    "ScheduleNotFound",
    "SchedulePreview",
    "SelfDependency",
    "Signature",
    "Snooze",
    "StopKind",
    "SyncReport",
    "TooManyResults",
    "Unique",
    "UnknownBreaker",
    "UnknownDestination",
    "UnknownJobType",
    "UnknownLimit",
    "UnknownQueue",
    "WaitTimeout",
    "WorkerNotFound",
    "WrongTenant",
    "aenqueue",
    "aenqueue_many",
    "ajobs_for",
    "all_tenants",
    "asend_signal",
    "at_least",
    "backfill_schedule",
    "cancel_group",
    "cancel_job",
    "cancel_jobs",
    "chain",
    "chord",
    "clone_job",
    "close_breaker",
    "create_schedule",
    "cron",
    "current_job",
    "current_tenant",
    "delete_schedule",
    "disable_schedule",
    "discard_jobs",
    "drain_worker",
    "edit_job",
    "edit_schedule",
    "enable_schedule",
    "enqueue",
    "enqueue_many",
    "every",
    "find_error",
    "find_group",
    "group",
    "job",
    "jobs_for",
    "list_errors",
    "move_jobs",
    "mute_error",
    "note_error",
    "once",
    "open_breaker",
    "open_group",
    "pause_queue",
    "pause_queue_on_worker",
    "postpone_jobs",
    "preview_delays",
    "preview_schedule",
    "purge_queue",
    "quarantine_error",
    "quarantine_job_type",
    "redrive_group",
    "redrive_jobs",
    "release_error",
    "release_job_type",
    "release_jobs",
    "reset_limit",
    "resize_worker",
    "resume_queue",
    "resume_queue_on_worker",
    "retry_jobs",
    "run_group",
    "run_jobs_now",
    "run_schedule_now",
    "seal_group",
    "send_signal",
    "set_job_priorities",
    "set_limit",
    "set_queue",
    "share",
    "stop_worker",
    "sync_schedules",
    "tenant",
    "unmute_error",
]
