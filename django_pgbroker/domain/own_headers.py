"""The headers that are the broker's own: kept with a job, refused to middleware, never shown to handlers."""

from typing import Any

#: The retry policy that was given with one job.
RETRY_HEADER = "pgbroker.retry"

#: The occurrence of a schedule that the job was made for.
SCHEDULE_HEADER = "pgbroker.schedule"

#: The job's sequence key. ``store/fragments/insert_jobs.sql`` reads it.
SEQUENCE_HEADER = "pgbroker.sequence"

#: How a task of Django's Tasks framework was enqueued.
TASK_HEADER = "pgbroker.task"

#: The options of the job that a forwarding job creates.
FORWARD_HEADER = "pgbroker.forward"

#: The upcast arguments that limits read, under the job's version. ``store/fragments/limit_arguments.sql`` reads it.
UPCAST_HEADER = "pgbroker.upcast"

#: The tenants that were active when a background action was requested. Without it, the job sees only its own tenant.
SCOPE_HEADER = "pgbroker.tenants"

OWN_HEADERS = frozenset({FORWARD_HEADER, RETRY_HEADER, SCHEDULE_HEADER, SEQUENCE_HEADER, TASK_HEADER, UPCAST_HEADER})


def hide_own(headers: dict[str, Any]) -> dict[str, Any]:
    """The headers that are the project's own."""
    return {name: value for name, value in headers.items() if name not in OWN_HEADERS}
