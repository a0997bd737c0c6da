"""Validate a job and apply the defaults of its job type and the settings."""

from collections.abc import Mapping
from dataclasses import replace
from functools import lru_cache
from secrets import token_hex
from types import MappingProxyType
from typing import Any

from django.core.signals import setting_changed

from django_pgbroker.conf import Settings, get_settings
from django_pgbroker.conf.declarations import MAX_ATTEMPTS
from django_pgbroker.domain.errors import InvalidOption, InvalidPayload, PayloadTooLarge, UnknownQueue
from django_pgbroker.domain.failures.backoff import RetryPolicy
from django_pgbroker.domain.failures.stored_policy import write_retry
from django_pgbroker.domain.internal_headers import (
    INTERNAL_HEADERS,
    RETRY_HEADER,
    SCHEDULE_HEADER,
    SEQUENCE_HEADER,
    STRICT_HEADER,
    TASK_HEADER,
)
from django_pgbroker.domain.job_spec import JobSpec, NewJob
from django_pgbroker.domain.limits.deduplication import JobKey, hash_request, make_idempotency_key
from django_pgbroker.domain.names import INTERNAL_JOB_TYPES, check_queue_name, suggest
from django_pgbroker.domain.options import NO_OPTIONS, JobOptions, read_tags, resolve_priority
from django_pgbroker.domain.payload import encode_arguments
from django_pgbroker.domain.validation import (
    NOT_GIVEN,
    TimeSpec,
    check_key_length,
    read_duration,
    read_integer,
    read_seconds,
    read_text,
    read_time,
    read_time_spec,
)
from django_pgbroker.domain.workflows.dependencies import Links, read_links
from django_pgbroker.operations.enqueue.routing import choose_connection
from django_pgbroker.plugins import capture_headers
from django_pgbroker.registry import JobType
from django_pgbroker.runtime.clocks import HeldTime
from django_pgbroker.runtime.job_defaults import (
    default_max_attempts,
    default_priority,
    default_queue,
    default_timeout,
    longest_timeout,
)
from django_pgbroker.runtime.key_holders import describe_request
from django_pgbroker.runtime.payloads import dump_arguments, find_small_limit
from django_pgbroker.runtime.running_job import find_parent_id, inherit
from django_pgbroker.tenancy import choose_tenant

NO_ARGUMENTS: Mapping[str, object] = MappingProxyType({})


def prepare_job(
    job_type: JobType,
    arguments: Mapping[str, object],
    options: JobOptions,
    using: str | None,
    links: Links | None = None,
    *,
    own_headers: Mapping[str, Any] = NO_ARGUMENTS,
    item: int | None = None,
) -> NewJob:
    """Return a job that is ready to be stored.

    Args:
        arguments: Already bound to the handler's signature.
        links: Replaces the dependencies, run group and names in ``options``.
        own_headers: Headers that django_pgbroker adds itself.
        item: The job's position in ``enqueue_many()``.
    """
    settings = get_settings()
    if links is None and options is not NO_OPTIONS:
        links = read_links(options)
    using, tenant = (using or links.using, links.tenant) if links else (using, None)
    if options is NO_OPTIONS or _has_only_tags(options):
        spec = inherit(_resolve_defaults(job_type, choose_tenant(tenant)))
    else:
        options = replace(options, tenant=tenant) if tenant and not options.tenant else options
        spec = inherit(resolve_options(job_type, options, settings))
    text = dump_arguments(job_type, arguments, settings, spec.tenant)
    if job_type.sequence is not None:
        own_headers = {**own_headers, SEQUENCE_HEADER: job_type.sequence.render(arguments, job_type.signature)}
    if job_type.has_strict_priority:
        own_headers = {**own_headers, STRICT_HEADER: 1}
    if hasattr(job_type.handler, "task_declaration"):  # Views trust the ID of a Django task, so it must be unguessable.
        own_headers = {**own_headers, TASK_HEADER: {**own_headers.get(TASK_HEADER, {}), "key": token_hex(16)}}
    headers = None
    if settings.middleware or options.retry is not None or own_headers:
        headers = _collect_headers(settings, options.retry, own_headers)
    is_occurrence = SCHEDULE_HEADER in own_headers
    keys: tuple[JobKey, ...] = ()
    if options.idempotency_key is not None:
        keys = (_make_request_key(job_type, arguments, options, spec.tenant, links and links.group_id),)
    elif options.idempotency_conflict is not None:
        raise InvalidOption("idempotency_conflict has no effect without idempotency_key. Add a key, or remove it.")
    if job_type.deduplication is not None:
        if links is not None and (links.group_id or not is_occurrence):
            raise InvalidOption(
                f"Job type {job_type.name!r} uses unique or debounce, so its jobs cannot have depends_on, group or "
                "key. Set these options on another job that enqueues this one."
            )
        key = job_type.deduplication.key_of(spec.tenant, arguments)
        if key.rule.wait and (options.delay or options.run_at):
            # max_wait must not cut the caller's own delay short. The start time includes the wait already.
            key = key._replace(rule=key.rule._replace(wait=0))
        keys += (key,)
    ignores_quotas = is_occurrence or job_type.name in INTERNAL_JOB_TYPES
    tags = job_type.tags if options.tags is None else job_type.tags + read_tags(options.tags)
    job = NewJob(
        spec, text, headers, using or settings.database, links, item, keys, ignores_quotas, tags,
        parent_id=find_parent_id(), has_default_creator=options.created_by is None,
    )  # fmt: skip
    return job._replace(using=choose_connection(job)) if settings.has_several_databases and not using else job


def _has_only_tags(options: JobOptions) -> bool:
    return [name for name, value in vars(options).items() if value is not None] == ["tags"]


def _make_request_key(
    job_type: JobType, arguments: Mapping[str, object], options: JobOptions, tenant: str, group_id: int | None
) -> JobKey:
    if isinstance(options.idempotency_key, str | int):
        check_key_length("idempotency_key", options.idempotency_key)
    compared = None if options.idempotency_conflict == "ignore" else arguments
    request, *former = describe_request(job_type, compared, group_id, tenant)
    key = make_idempotency_key(options.idempotency_key, tenant, get_settings().idempotency_seconds, request)
    return key._replace(former=tuple(map(hash_request, former)))


def _collect_headers(settings: Settings, retry: RetryPolicy | None, own: Mapping[str, Any]) -> str | None:
    """Return the headers of the middleware and of django_pgbroker itself as JSON text."""
    headers = capture_headers(settings.middleware) or {}
    place = "headers of PGBROKER['MIDDLEWARE']"
    for name in INTERNAL_HEADERS:
        if name in headers:
            raise InvalidPayload(
                f"{place}[{name!r}]", "This header name is reserved by django_pgbroker. Use a different name."
            )
    if retry is not None:
        headers[RETRY_HEADER] = write_retry(retry)
    headers |= own
    limit = find_small_limit(settings)
    try:
        return encode_arguments(headers, limit) if headers else None
    except InvalidPayload as error:
        if len(own.get(SEQUENCE_HEADER, "").encode()) > limit // 2 and isinstance(error, PayloadTooLarge):
            raise InvalidPayload(
                "sequence_key",
                f"The key and the other headers exceed {limit:,} bytes. Use shorter arguments in the key.",
            ) from None
        raise InvalidPayload(error.path.replace("arguments", place, 1), error.hint) from None


@lru_cache(maxsize=1024)
def _resolve_defaults(job_type: JobType, tenant: str) -> JobSpec:
    return resolve_options(job_type, JobOptions(tenant=tenant), get_settings())


def _clear_defaults(**_: object) -> None:
    _resolve_defaults.cache_clear()


setting_changed.connect(_clear_defaults)


def resolve_options(job_type: JobType, options: JobOptions, settings: Settings) -> JobSpec:
    """Return a job's stored options: the caller's, then the job type's, then those in the settings."""
    tenant = choose_tenant(options.tenant)
    priority = default_priority(job_type, settings) if options.priority is None else options.priority
    max_attempts = default_max_attempts(job_type, settings) if options.max_attempts is None else options.max_attempts
    timeout = default_timeout(job_type, settings) if options.timeout is None else options.timeout
    return JobSpec(
        queue=_resolve_queue(
            job_type, settings.tenant(tenant).queue if options.queue is None else options.queue, settings
        ),
        job_type=job_type.name,
        tenant=tenant,
        version=job_type.version,
        priority=resolve_priority(priority, settings.priority_levels),
        max_attempts=read_integer("max_attempts", max_attempts, 1, MAX_ATTEMPTS),
        timeout_seconds=read_seconds("timeout", timeout, 1, longest_timeout(job_type)),
        available=_debounce(job_type, options, _resolve_start(options)),
        expires=read_time_spec("expires", options.expires),
        deadline=read_time_spec("deadline", options.deadline),
        correlation_id=read_text("correlation_id", options.correlation_id),
        created_by=read_text("created_by", options.created_by),
    )


def _resolve_queue(job_type: JobType, requested: str | None, settings: Settings) -> str:
    queue = check_queue_name(default_queue(job_type, settings) if requested is None else requested)
    if settings.queues is not None and queue not in settings.queues:
        raise UnknownQueue(
            f"The queue {queue!r} is not declared in PGBROKER['QUEUES']. {suggest(queue, settings.queues)}".rstrip()
        )
    return queue


def _resolve_start(options: JobOptions) -> TimeSpec:
    if options.delay is not None:
        return TimeSpec(seconds=read_duration("delay", options.delay))
    if options.run_at is None:
        return NOT_GIVEN
    return TimeSpec(at=HeldTime.adjust_start(read_time("run_at", options.run_at)))


def _debounce(job_type: JobType, options: JobOptions, start: TimeSpec) -> TimeSpec:
    wait = job_type.deduplication.rule.wait if job_type.deduplication else None
    if wait is None:
        return start
    for name in ("expires", "deadline"):
        seconds = read_time_spec(name, getattr(options, name)).seconds
        if wait and seconds is not None and seconds <= wait:
            raise InvalidOption(
                f"{name} ({getattr(options, name)!r}) must be longer than the debounce wait of {job_type.name!r} "
                f"({wait:g}s), or the job could never run."
            )
    return start._replace(seconds=max(wait, start.seconds or 0))
