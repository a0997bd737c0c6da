"""Internal job headers. They are stored with the job, but middleware can't set them and handlers don't see them."""

from typing import Any

#: The retry policy that the job was enqueued with.
RETRY_HEADER = "pgbroker.retry"

#: The numbers of the job's attempts that have timed out. The statement ``record_timeouts`` writes it.
TIMEOUTS_HEADER = "pgbroker.timeouts"

#: Marks a job that has saved a step's failure. The statement ``mark_failed_step`` writes it.
FAILED_STEP_HEADER = "pgbroker.failed_step"

#: The schedule occurrence that created the job.
SCHEDULE_HEADER = "pgbroker.schedule"

#: The job's sequence key. The SQL fragment ``insert_jobs`` reads it.
SEQUENCE_HEADER = "pgbroker.sequence"

#: Whether the job's priority is strict (1) or ages (0). Without it, only a Celery task's is.
STRICT_HEADER = "pgbroker.strict"

#: Marks a Celery task. Its value is 2, or 1 if the sender didn't know the default queue's name.
#: ``migrate`` converts such tasks. Middleware can see the header, so it is not in ``INTERNAL_HEADERS``.
CELERY_HEADER = "pgbroker.celery"

#: How a task of Django's Tasks framework was enqueued.
TASK_HEADER = "pgbroker.task"

#: The options of the job that a forwarding job creates.
FORWARD_HEADER = "pgbroker.forward"

#: The upcast arguments for limits, keyed by the job's version. The SQL fragment ``limit_arguments`` reads it.
UPCAST_HEADER = "pgbroker.upcast"

#: The Sentry trace that the job was enqueued in.
SENTRY_TRACE_HEADER = "pgbroker.sentry_trace"

#: The Sentry cron check-in of a scheduled job.
SENTRY_CHECK_IN_HEADER = "pgbroker.sentry_check_in"

#: The tenants that were active when a background action was requested. Without it, the job sees only its own tenant.
#: The action's handler reads it from ``ctx.headers``, so it is not in ``INTERNAL_HEADERS``.
SCOPE_HEADER = "pgbroker.tenants"

INTERNAL_HEADERS = frozenset(
    {
        FAILED_STEP_HEADER,
        FORWARD_HEADER,
        RETRY_HEADER,
        SCHEDULE_HEADER,
        SENTRY_CHECK_IN_HEADER,
        SENTRY_TRACE_HEADER,
        SEQUENCE_HEADER,
        STRICT_HEADER,
        TASK_HEADER,
        TIMEOUTS_HEADER,
        UPCAST_HEADER,
    }
)


def without_internal_headers(headers: dict[str, Any]) -> dict[str, Any]:
    """Return the headers without the internal ones."""
    return {name: value for name, value in headers.items() if name not in INTERNAL_HEADERS}
