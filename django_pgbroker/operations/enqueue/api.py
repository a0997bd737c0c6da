"""The functions ``enqueue()`` and ``aenqueue()``."""

from collections.abc import Mapping, Sequence
from typing import Unpack

from asgiref.sync import sync_to_async

from django_pgbroker.domain.errors import InvalidOption, InvalidPayload
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.options import (
    NO_OPTIONS,
    OPTION_NAMES,
    EnqueueOptions,
    JobOptions,
    describe_unknown_job_option,
)
from django_pgbroker.operations.enqueue.pipeline import run_pipeline
from django_pgbroker.operations.enqueue.prepare import NO_ARGUMENTS, prepare_job
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.registry import JobType, registry


def enqueue(
    job_type: str | JobType,
    arguments: Mapping[str, object] = NO_ARGUMENTS,
    *,
    using: str | None = None,
    **options: Unpack[EnqueueOptions],
) -> JobHandle:
    """Enqueue a job and return its handle.

    The job is stored in your current transaction, if there is one, and exists only if that transaction commits. Options
    you omit default to the values in `@job`, then to the settings.

    Args:
        job_type: The name or alias of a job type, or a function decorated with `@job`.
        arguments: The handler's arguments by name.
        using: The alias whose transaction the job joins. Defaults to the `DATABASE` setting, or with
            `QUEUE_DATABASES`, to the database that has an open transaction.
        **options: Any of the following.

    Keyword Args:
        queue: The name of the queue. Overrides the `TENANTS` and `ROUTES` settings.
        priority: An integer from -100 to 100, or a name from `PRIORITY_LEVELS`. Higher runs first.
        delay: How long to wait before the job can start, as a timedelta or seconds.
        run_at: The earliest start, as a datetime. Cannot be combined with `delay`.
        expires: The latest start, as a timedelta or seconds from now, or a datetime. A job that has not started
            by then expires.
        timeout: The time limit for each attempt, as a timedelta or whole seconds.
        deadline: The latest finish, as a timedelta or seconds from now, or a datetime.
        max_attempts: The maximum number of attempts, from 1 to 1,000.
        retry: One of the built-in retry policies. Functions and custom policies can only be set in `@job`.
        tenant: The tenant that owns the job. Defaults to the active tenant, then `"default"`.
        correlation_id: An identifier of up to 200 characters that appears in the job's logs and history.
        created_by: Who requested the job, up to 200 characters. In a handler, defaults to the running job.
        depends_on: What must complete before the job can run. Pass a handle, job ID, name, reference or `Dependency`,
            or a list of up to 1,000 of them.
        group: The `RunGroupHandle` of a run group to add the job to.
        name: A name that is unique within `group`, up to 200 characters.
        key: A name that is unique within the tenant, up to 200 characters.
        idempotency_key: A string, integer or UUID that identifies the request. For `IDEMPOTENCY_SECONDS`, enqueueing
            with the same key in the same tenant returns the same job.
        idempotency_conflict: What a repeat of `idempotency_key` with different arguments does. `"raise"`, the default,
            raises `IdempotencyKeyReused`. `"ignore"` returns the existing job.
        tags: A list of up to 100 strings or saved model instances to find the job by. See `jobs_for()`.

    Raises:
        UnknownJobType: The job type is not registered.
        UnknownQueue: The queue is not declared in the `QUEUES` setting.
        InvalidArguments: The arguments do not match the handler's signature.
        InvalidPayload: An argument cannot be stored, or the arguments are too large (`PayloadTooLarge`).
        InvalidOption: An option is unknown or invalid.
        InvalidName: The queue or tenant name is invalid.
        DependencyRefused: A dependency, run group, name or key was rejected. Your transaction is still usable.
        DuplicateJob: Another job holds the unique key, and `on_conflict` is `"raise"`.
        IdempotencyKeyReused: The idempotency key was used for a different request.
        QueueFull: The queue has reached its `max_pending`. Your transaction is still usable.
        QuotaExceeded: The tenant has reached a quota. Your transaction is still usable.
        EnqueueConflict: A concurrent transaction conflicts with this one. Retry your transaction.
        BrokerDatabaseError: A database error occurred. This is a subclass of `django.db.DatabaseError`.

    Examples:
        ```python
        with transaction.atomic():
            order = Order.objects.create(customer=customer)
            enqueue("shop.send_receipt", {"order_id": order.pk}, delay=60)
        ```
    """
    for name in options:
        if name not in OPTION_NAMES:
            raise InvalidOption(describe_unknown_job_option(name, "in the arguments dict"))
    job_options = JobOptions(**options) if options else NO_OPTIONS
    declared = job_type if isinstance(job_type, JobType) else registry.get(job_type)
    return store_job(declared, bind_dict(declared, arguments), job_options, using)


async def aenqueue(
    job_type: str | JobType,
    arguments: Mapping[str, object] = NO_ARGUMENTS,
    *,
    using: str | None = None,
    **options: Unpack[EnqueueOptions],
) -> JobHandle:
    """Enqueue a job from async code. See `enqueue()`.

    Like the async ORM methods, this runs in the thread that holds Django's database connection.
    """
    return await sync_to_async(enqueue, thread_sensitive=True)(job_type, arguments, using=using, **options)


def bind_dict(job_type: JobType, arguments: object) -> dict[str, object]:
    """Check a dict of arguments against the handler's signature."""
    return job_type.bind((), require_dict(arguments))


def require_dict(arguments: object) -> Mapping[str, object]:
    """Require a mapping. The error names only the type, because the value may be sensitive."""
    if type(arguments) is not dict and not isinstance(arguments, Mapping):
        raise InvalidPayload(
            "arguments", f"Expected a dict of the handler's arguments, got {type(arguments).__name__}."
        )
    return arguments


def store_job(job_type: JobType, arguments: Mapping[str, object], options: JobOptions, using: str | None) -> JobHandle:
    """Enqueue one job whose arguments are already bound."""
    return enqueue_jobs([prepare_job(job_type, arguments, options, using)], is_project_call=True)[0]


def enqueue_jobs(jobs: Sequence[NewJob], *, is_project_call: bool = False) -> list[JobHandle]:
    """Enqueue prepared jobs, all or none, and return their handles in order."""
    ids, duplicates, *_ = run_pipeline(jobs, is_project_call=is_project_call)
    return [JobHandle(job_id, jobs[0].using, position in duplicates) for position, job_id in enumerate(ids)]
