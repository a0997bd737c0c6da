"""Put one job into a queue, in the caller's transaction. The verb behind ``enqueue()`` and ``JobType.enqueue()``."""

from collections.abc import Mapping
from dataclasses import fields, replace
from datetime import datetime
from fnmatch import fnmatchcase
from functools import lru_cache
from types import MappingProxyType
from typing import Any, Never

from asgiref.sync import sync_to_async
from django.core.exceptions import SynchronousOnlyOperation
from django.core.signals import setting_changed
from django.db import DatabaseError, InterfaceError

from django_pgbroker.conf import LONGEST_ATOMIC_SECONDS, LONGEST_TIMEOUT_SECONDS, MOST_ATTEMPTS, Settings, get_settings
from django_pgbroker.domain.errors import InvalidOption, InvalidPayload, UnknownQueue, show_value
from django_pgbroker.domain.failures.backoff import RetryPolicy
from django_pgbroker.domain.failures.stored_policy import write_retry
from django_pgbroker.domain.job_spec import JobSpec
from django_pgbroker.domain.names import DEFAULT_TENANT, check_queue_name, check_tenant_name, suggest
from django_pgbroker.domain.options import (
    NO_OPTIONS,
    NOT_GIVEN,
    OPTION_NAMES,
    Duration,
    Instant,
    JobOptions,
    Moment,
    describe_unknown,
    read_duration,
    read_moment,
    read_seconds,
    read_text,
    read_time,
    read_whole,
)
from django_pgbroker.domain.own_headers import OWN_HEADERS, RETRY_HEADER
from django_pgbroker.domain.payload import encode_arguments
from django_pgbroker.domain.priorities import resolve_priority
from django_pgbroker.domain.workflows.dependencies import Links, read_links
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.workflows.linked_jobs import describe_new_names, store_linked_job
from django_pgbroker.plugins import capture_headers
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.announcer import announce_on_commit
from django_pgbroker.runtime.new_names import create_missing_names
from django_pgbroker.signals import job_enqueued
from django_pgbroker.store.enqueue import enqueue_job
from django_pgbroker.store.errors import BrokerDatabaseError, EnqueueConflict, wrap_database_error
from django_pgbroker.store.gateway import CallerGateway

NO_ARGUMENTS: Mapping[str, object] = MappingProxyType({})

_NONE_GIVEN = (None,) * len(fields(JobOptions))


def enqueue(
    job_type: str | JobType,
    arguments: Mapping[str, object] = NO_ARGUMENTS,
    *,
    queue: str | None = None,
    priority: int | str | None = None,
    delay: Duration | None = None,
    run_at: datetime | None = None,
    expires: Moment | None = None,
    timeout: Duration | None = None,
    deadline: Moment | None = None,
    max_attempts: int | None = None,
    retry: RetryPolicy | None = None,
    tenant: str | None = None,
    correlation_id: str | None = None,
    created_by: str | None = None,
    depends_on: Any = None,
    group: Any = None,
    name: str | None = None,
    key: str | None = None,
    using: str | None = None,
    **unknown: Never,
) -> JobHandle:
    """Enqueue a job and return its handle.

    The job is stored in your current transaction, if there is one, and exists only if that transaction commits. Options
    you omit default to the values in `@job`, then to the settings.

    Args:
        job_type: The name or alias of a job type, or a function decorated with `@job`.
        arguments: The handler's arguments by name. Values must be plain JSON types.
        queue: The name of the queue. Overrides the `ROUTES` setting.
        priority: An integer from -100 to 100, or a name from `PRIORITY_LEVELS`. Higher runs first.
        delay: How long to wait before the job can start, as a timedelta or seconds.
        run_at: The earliest start, as an aware datetime. Cannot be combined with `delay`.
        expires: The latest start, as a timedelta or seconds from now, or an aware datetime. A job that has not started
            by then expires.
        timeout: The time limit for each attempt, as a timedelta or whole seconds.
        deadline: The latest finish, as a timedelta or seconds from now, or an aware datetime.
        max_attempts: The maximum number of attempts, from 1 to 1,000.
        retry: One of the built-in retry policies. Functions and custom policies can only be set in `@job`.
        tenant: The tenant that owns the job.
        correlation_id: An identifier of up to 200 characters that appears in the job's logs and history.
        created_by: Who requested the job, up to 200 characters.
        depends_on: What must complete before the job can run. Pass a handle, job ID, name, reference or `Dependency`,
            or a list of up to 1,000 of them.
        group: The `RunGroupHandle` of a run group to add the job to.
        name: A name that is unique within `group`, up to 200 characters.
        key: A name that is unique within the tenant, up to 200 characters.
        using: The database alias. Defaults to the `DATABASE` setting.

    Raises:
        UnknownJobType: The job type is not registered.
        UnknownQueue: The queue is not declared in the `QUEUES` setting.
        InvalidArguments: The arguments do not match the handler's signature.
        InvalidPayload: An argument cannot be stored as JSON, or the arguments are too large (`PayloadTooLarge`).
        InvalidOption: An option is unknown or invalid.
        InvalidName: The queue or tenant name is invalid.
        DependencyRefused: A dependency, run group, name or key was rejected. Your transaction is still usable.
        EnqueueConflict: A concurrent transaction conflicts with this one. Retry your transaction.
        BrokerDatabaseError: A database error occurred. This is a subclass of `django.db.DatabaseError`.

    Examples:
        ```python
        with transaction.atomic():
            order = Order.objects.create(customer=customer)
            enqueue("shop.send_receipt", {"order_id": order.pk}, delay=60)
        ```
    """
    for word in unknown:
        raise InvalidOption(
            f"{describe_unknown(word, OPTION_NAMES)} Pass the handler's arguments in the arguments dict."
        )
    given = (
        queue, priority, delay, run_at, expires, timeout, deadline, max_attempts, retry, tenant, correlation_id,
        created_by, depends_on, group, name, key,
    )  # fmt: skip
    options = NO_OPTIONS if given == _NONE_GIVEN else JobOptions(*given)
    known = job_type if isinstance(job_type, JobType) else registry.get(job_type)
    if not isinstance(arguments, Mapping):
        raise InvalidPayload("arguments", f"Expected a dict of the handler's arguments, got {show_value(arguments)}.")
    return store_job(known, known.bind((), arguments), options, using)


async def aenqueue(
    job_type: str | JobType,
    arguments: Mapping[str, object] = NO_ARGUMENTS,
    *,
    queue: str | None = None,
    priority: int | str | None = None,
    delay: Duration | None = None,
    run_at: datetime | None = None,
    expires: Moment | None = None,
    timeout: Duration | None = None,
    deadline: Moment | None = None,
    max_attempts: int | None = None,
    retry: RetryPolicy | None = None,
    tenant: str | None = None,
    correlation_id: str | None = None,
    created_by: str | None = None,
    depends_on: Any = None,
    group: Any = None,
    name: str | None = None,
    key: str | None = None,
    using: str | None = None,
    **unknown: Never,
) -> JobHandle:
    """Enqueue a job from async code. See `enqueue()`.

    Like the async ORM methods, this runs in the thread that holds Django's database connection.
    """
    return await sync_to_async(enqueue, thread_sensitive=True)(
        job_type, arguments, queue=queue, priority=priority, delay=delay, run_at=run_at, expires=expires,
        timeout=timeout, deadline=deadline, max_attempts=max_attempts, retry=retry, tenant=tenant,
        correlation_id=correlation_id, created_by=created_by, depends_on=depends_on, group=group, name=name, key=key,
        using=using, **unknown,
    )  # fmt: skip


def store_job(
    job_type: JobType,
    arguments: Mapping[str, object],
    options: JobOptions,
    using: str | None,
    links: Links | None = None,
    *,
    own_headers: Mapping[str, Any] = NO_ARGUMENTS,
) -> JobHandle:
    """Store a job whose arguments are bound already. Raises as ``enqueue`` does.

    Args:
        job_type, arguments, options, using: as for ``enqueue``.
        links: what ties it to others; by default what the options say.
        own_headers: headers of the broker itself.
    """
    settings = get_settings()
    if links is None and options is not NO_OPTIONS:
        links = read_links(options)
    if links is not None:
        using = using or links.using
        options = options if options.tenant or not links.tenant else replace(options, tenant=links.tenant)
    spec = _decide_by_defaults(job_type) if options is NO_OPTIONS else decide(job_type, options, settings)
    text = encode_arguments(arguments, settings.payload_limit_bytes)
    headers = None
    if settings.middleware or options.retry is not None or own_headers:
        headers = collect_headers(settings, options.retry, own_headers)
    gateway = open_caller_gateway(using or settings.database)
    try:
        if links is None:
            job_id = _store_plain_job(gateway, spec, text, headers)
        else:
            job_id = store_linked_job(gateway, spec, text, headers, links)
    except SynchronousOnlyOperation as error:
        raise SynchronousOnlyOperation(f"{error} In async code, use 'await aenqueue(...)'.") from error
    except BrokerDatabaseError:
        raise
    except (DatabaseError, InterfaceError) as error:
        raise wrap_database_error(error, f"enqueue a job of type {spec.job_type!r}") from error
    if settings.listen:
        announce_on_commit(gateway.alias, spec.queue, gateway.connection)
    if job_enqueued.receivers:
        job_enqueued.send_robust(
            job_type, job_id=job_id, job_type=spec.job_type, queue=spec.queue, tenant=spec.tenant, attempt=0,
            using=gateway.alias,
        )  # fmt: skip
    return JobHandle(job_id, gateway.alias)


def _store_plain_job(gateway: CallerGateway, spec: JobSpec, arguments: str, headers: str | None) -> int:
    job_id = enqueue_job(gateway, spec, arguments, headers)
    if job_id is None:
        create_missing_names(gateway, spec)
        job_id = enqueue_job(gateway, spec, arguments, headers)
    if job_id is None:
        raise EnqueueConflict(describe_new_names(spec))
    return job_id


def collect_headers(settings: Settings, retry: RetryPolicy | None, own: Mapping[str, Any]) -> str | None:
    """What travels beside the arguments, as JSON text: of the middleware, and of the broker itself.

    Raises:
        InvalidPayload: the middleware gives what is no strict JSON, or takes a name of the broker's.
    """
    headers = capture_headers(settings.middleware) or {}
    place = "headers of PGBROKER['MIDDLEWARE']"
    for name in OWN_HEADERS:
        if name in headers:
            raise InvalidPayload(
                f"{place}[{name!r}]", "This header name is reserved by django_pgbroker. Use a different name."
            )
    if retry is not None:
        headers[RETRY_HEADER] = write_retry(retry)
    headers |= own
    try:
        return encode_arguments(headers, settings.payload_limit_bytes) if headers else None
    except InvalidPayload as error:
        raise InvalidPayload(error.path.replace("arguments", place, 1), error.hint) from None


@lru_cache(maxsize=1024)
def _decide_by_defaults(job_type: JobType) -> JobSpec:
    """What ``decide`` says of most jobs, once for each job type."""
    return decide(job_type, NO_OPTIONS, get_settings())


def _forget_defaults(**_: object) -> None:
    _decide_by_defaults.cache_clear()


setting_changed.connect(_forget_defaults)


def decide(job_type: JobType, options: JobOptions, settings: Settings) -> JobSpec:
    """All of a job but its arguments, from what the caller, the job type and the settings say, in this order."""
    return JobSpec(
        queue=_decide_queue(job_type, options.queue, settings),
        job_type=job_type.name,
        tenant=DEFAULT_TENANT if options.tenant is None else check_tenant_name(options.tenant),
        version=job_type.version,
        priority=_decide_priority(job_type, options.priority, settings),
        max_attempts=read_whole(
            "max_attempts",
            _first(options.max_attempts, job_type.max_attempts, settings.default_max_attempts),
            1,
            MOST_ATTEMPTS,
        ),
        timeout_seconds=_decide_timeout(job_type, options.timeout, settings),
        available=_decide_start(options),
        expires=read_moment("expires", options.expires),
        deadline=read_moment("deadline", options.deadline),
        correlation_id=read_text("correlation_id", options.correlation_id),
        created_by=read_text("created_by", options.created_by),
    )


def _decide_timeout(job_type: JobType, asked: Duration | None, settings: Settings) -> int:
    longest, default = LONGEST_TIMEOUT_SECONDS, settings.default_timeout_seconds
    if job_type.is_atomic:
        longest, default = LONGEST_ATOMIC_SECONDS, settings.atomic_timeout_seconds
    return read_seconds("timeout", _first(asked, job_type.timeout_seconds, default), 1, longest)


def _decide_queue(job_type: JobType, asked: str | None, settings: Settings) -> str:
    queue = check_queue_name(
        _first(asked, _find_route(job_type.name, settings), job_type.queue, settings.default_queue)
    )
    if settings.queues is not None and queue not in settings.queues:
        raise UnknownQueue(
            f"The queue {queue!r} is not declared in PGBROKER['QUEUES']. {suggest(queue, settings.queues)}".rstrip()
        )
    return queue


def _decide_priority(job_type: JobType, asked: int | str | None, settings: Settings) -> int:
    declared = settings.default_priority if job_type.priority is None else job_type.priority
    return resolve_priority(declared if asked is None else asked, settings.priority_levels)


def _find_route(name: str, settings: Settings) -> str | None:
    if not settings.routes:
        return None
    if name in settings.routes:
        return settings.routes[name]
    return next((queue for pattern, queue in settings.routes.items() if fnmatchcase(name, pattern)), None)


def _decide_start(options: JobOptions) -> Instant:
    if options.delay is not None:
        return Instant(seconds=read_duration("delay", options.delay))
    return NOT_GIVEN if options.run_at is None else Instant(at=read_time("run_at", options.run_at))


def _first[T](*candidates: T | None) -> T:
    for candidate in candidates:
        if candidate is not None:
            return candidate
    raise LookupError("The last candidate must not be None.")
