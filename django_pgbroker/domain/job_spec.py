"""A job that has been validated and is ready to be stored."""

from typing import NamedTuple

from django_pgbroker.domain.limits.deduplication import JobKey
from django_pgbroker.domain.options import NOT_GIVEN, Instant
from django_pgbroker.domain.workflows.dependencies import Links
from django_pgbroker.domain.workflows.dependency_states import OnFailure


class JobSpec(NamedTuple):
    """The stored options of a job, with all defaults applied. The SQL type ``pgbroker.job_spec`` has the same names.

    Args:
        available: the earliest start; by default now.
        expires: the latest start; by default never.
        deadline: the latest finish; by default never.
        run_group_id, unmet: its run group and the number of dependencies that block it, set when it is admitted.
    """

    queue: str
    job_type: str
    tenant: str
    version: int
    priority: int
    max_attempts: int
    timeout_seconds: int
    available: Instant = NOT_GIVEN
    expires: Instant = NOT_GIVEN
    deadline: Instant = NOT_GIVEN
    correlation_id: str | None = None
    created_by: str | None = None
    run_group_id: int | None = None
    unmet: int = 0


class NewJob(NamedTuple):
    """One item of the enqueue pipeline.

    Args:
        arguments, headers: as JSON text.
        using: the database alias that its options ask for.
        links: its dependencies, run group and names.
        follows: if set, it also depends on the previous job in the list, with this policy.
        item: its position in ``enqueue_many()``, for errors.
        keys: its idempotency key, then its unique or debounce key. The first key that is held decides.
        ignores_quotas: whether it is stored even if its queue is full or its tenant is over a quota.
        is_audited: whether the audit log records the caller, even if the job is a duplicate.
    """

    spec: JobSpec
    arguments: str
    headers: str | None
    using: str
    links: Links | None = None
    follows: OnFailure | None = None
    item: int | None = None
    keys: tuple[JobKey, ...] = ()
    ignores_quotas: bool = False
    tags: tuple[str, ...] = ()
    is_audited: bool = False
