"""A job that has been validated and is ready to be stored."""

from typing import NamedTuple

from django_pgbroker.domain.limits.deduplication import JobKey
from django_pgbroker.domain.validation import NOT_GIVEN, TimeSpec
from django_pgbroker.domain.workflows.dependencies import Links


class JobSpec(NamedTuple):
    """The stored options of a job, with all defaults applied. The SQL type ``pgbroker.job_spec`` has the same names.

    Args:
        available: The earliest start. Defaults to now.
        expires: The latest start, if any.
        deadline: The latest finish, if any.
        run_group_id, unmet: The job's run group and its number of unmet dependencies. Both are set on insert.
    """

    queue: str
    job_type: str
    tenant: str
    version: int
    priority: int
    max_attempts: int
    timeout_seconds: int
    available: TimeSpec = NOT_GIVEN
    expires: TimeSpec = NOT_GIVEN
    deadline: TimeSpec = NOT_GIVEN
    correlation_id: str | None = None
    created_by: str | None = None
    run_group_id: int | None = None
    unmet: int = 0


class NewJob(NamedTuple):
    """An item in the enqueue pipeline.

    Args:
        arguments, headers: JSON text.
        using: The database alias that the job's options request.
        links: The job's dependencies, run group and names.
        item: The job's position in ``enqueue_many()``, for error messages.
        keys: The idempotency key, then the unique or debounce key. The first key that is already held decides.
        ignores_quotas: Whether the job is stored even if its queue is full or its tenant is over a quota.
        is_audited: Whether the audit log records the caller, even if the job is a duplicate.
        needs_time: Whether the caller wants the job's creation time, if the insert can return it.
        parent_id: The job whose handler enqueued it.
        has_default_creator: Whether the caller passed no ``created_by``.
    """

    spec: JobSpec
    arguments: str
    headers: str | None
    using: str
    links: Links | None = None
    item: int | None = None
    keys: tuple[JobKey, ...] = ()
    ignores_quotas: bool = False
    tags: tuple[str, ...] = ()
    is_audited: bool = False
    needs_time: bool = False
    parent_id: int | None = None
    has_default_creator: bool = False
