"""The ``@job`` decorator, which registers a function as a job type."""

import functools
import inspect
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from datetime import timedelta
from itertools import islice
from typing import TYPE_CHECKING, Any, Literal, Never, cast

from django_pgbroker.conf.declarations import (
    MAX_ATOMIC_SECONDS,
    MAX_ATTEMPTS,
    MAX_INTERRUPTIONS,
    MAX_SNOOZES,
    MAX_TIMEOUT_SECONDS,
)
from django_pgbroker.domain.errors import (
    ConfigurationError,
    InvalidArguments,
    InvalidPayload,
    prefixing_errors,
    show_value,
)
from django_pgbroker.domain.executor_kinds import ExecutorKind, read_executor
from django_pgbroker.domain.failures.backoff import RetryPolicy
from django_pgbroker.domain.failures.breakers import CircuitBreaker, read_breaker
from django_pgbroker.domain.limits.declared import ConcurrencyOption, RateLimitOption
from django_pgbroker.domain.limits.deduplication import Debounce, Unique
from django_pgbroker.domain.names import check_queue_name
from django_pgbroker.domain.options import Tag, describe_unknown, read_tags, resolve_priority
from django_pgbroker.domain.typed.handler_types import Upcaster
from django_pgbroker.domain.validation import Duration, plain, read_duration, read_integer, read_seconds
from django_pgbroker.lazy import lazy_function
from django_pgbroker.operations.declared_job import DeclaredJob, Producer
from django_pgbroker.registry import ErrorNames, Hook, JobType, registry

if TYPE_CHECKING:
    from django_pgbroker.domain.schedules.declared import JobSchedule
    from django_pgbroker.operations.job_typing import JobDecorator

_read_schedules = lazy_function("django_pgbroker.domain.schedules.declared.read_job_schedules")

_MAX_ALIASES = 1_000

__all__ = ["DeclaredJob", "Producer", "job"]

type RetryFunction = Callable[..., float | timedelta]

_MIN_SQL_TIMEOUT_SECONDS = 0.001


def _with_default_name[**Options](decorator: Callable[Options, Any]) -> "JobDecorator[Options]":
    """Allow ``@job`` and ``@job(...)`` without a name, and pass all options as plain values."""
    named: Callable[..., Any] = decorator

    @functools.wraps(decorator)
    def job(name: Any = None, **options: Any) -> Any:
        if name is None:
            return lambda handler: job(_dotted_path(handler), **options)(handler)
        if callable(name):
            return job(**options)(name)
        return named(plain(name), **{option: plain(value) for option, value in options.items()})

    return cast("JobDecorator[Options]", job)


def _dotted_path(handler: Callable[..., Any]) -> str:
    name = getattr(handler, "__qualname__", "<none>")
    if name.endswith(">"):
        raise ConfigurationError(f'{handler!r} has no name. Pass one, such as @job("shop.send_receipt").')
    return f"{handler.__module__}.{name.replace('.<locals>', '')}"


@_with_default_name
def job(
    name: str | None = None,
    *,
    queue: str | None = None,
    priority: int | str | None = None,
    max_attempts: int | None = None,
    timeout: Duration | None = None,
    statement_timeout: Duration | None = None,
    lock_timeout: Duration | None = None,
    heartbeat_timeout: Duration | None = None,
    max_interruptions: int | None = None,
    max_snoozes: int | None = None,
    retry: RetryPolicy | RetryFunction | None = None,
    retry_on: ErrorNames = (),
    no_retry_on: ErrorNames = (),
    retry_on_timeout: bool = True,
    at_most_once: bool = False,
    on_failure: Hook | None = None,
    on_dead: Hook | None = None,
    on_lost: Hook | None = None,
    version: int = 1,
    upcasters: Mapping[int, Upcaster] | None = None,
    store_result: bool = True,
    keep: Literal["all", "failures", "none"] = "all",
    aliases: tuple[str, ...] | list[str] = (),
    executor: ExecutorKind | str | None = None,
    atomic: bool = False,
    chunk: int | None = None,
    chunk_wait: Duration | None = None,
    arguments: Callable[..., Any] | None = None,
    breaker: CircuitBreaker | None = None,
    quarantine_after: int | None = None,
    schedule: "JobSchedule | Sequence[JobSchedule] | None" = None,
    concurrency: ConcurrencyOption | None = None,
    rate_limit: RateLimitOption | None = None,
    sequence_key: str | None = None,
    unique: bool | Unique = False,
    debounce: Debounce | None = None,
    tags: Tag | Iterable[Tag] | None = None,
    sensitive: Collection[str] = (),
    **unknown: Never,
) -> Callable[[Callable[..., Any]], DeclaredJob[..., Any]]:
    """Register a sync or async function as the handler of a job type.

    Put handlers in the `jobs.py` module of an installed app. If the handler has a parameter named `ctx`, the worker
    passes it the `JobContext`. A job may run more than once, so make the handler idempotent.

    Args:
        name: A unique name such as `"shop.send_receipt"`. Defaults to the function's dotted path. It is stored with
            each job, so keep it stable.
        queue: The default queue. Defaults to `DEFAULT_QUEUE`. The `ROUTES` setting overrides it.
        priority: The default priority, from -100 to 100 or a name from `PRIORITY_LEVELS`. Defaults to
            `DEFAULT_PRIORITY`.
        max_attempts: The default number of attempts, from 1 to 1,000. Defaults to `DEFAULT_MAX_ATTEMPTS`.
        timeout: The default time limit for each attempt, as a timedelta or whole seconds. Defaults to
            `DEFAULT_TIMEOUT_SECONDS`.
        statement_timeout: The time limit for each SQL statement on the handler's PostgreSQL connections, as a timedelta
            or seconds. The attempt times out unless the handler catches the error.
        lock_timeout: Like `statement_timeout`, but limits each wait for a lock.
        heartbeat_timeout: The maximum time between calls to `ctx.heartbeat()`, as a timedelta or whole seconds. After
            that, the lease is no longer renewed. By default, it is renewed while the handler runs.
        max_interruptions: How many times worker shutdowns can interrupt a job before it becomes a dead letter.
            Unlimited by default.
        max_snoozes: How many times a job can raise `Snooze`. The next time, it becomes a dead letter. Defaults to
            `MAX_SNOOZES`.
        retry: A retry policy, or a function that takes `(attempt)` or `(attempt, error)` and returns the delay.
            Defaults to `DEFAULT_RETRY`.
        retry_on: Exception classes, or their dotted paths, to retry. If set, other exceptions are not retried.
        no_retry_on: Exception classes, or their dotted paths, that make the job a dead letter without a retry.
        retry_on_timeout: `False` makes the job a dead letter at its first timeout, even if it has attempts left.
        at_most_once: Make the job a dead letter instead of running it again once its handler may have started, even
            after a crash or a shutdown. Only `Retry`, `Snooze`, an exception in `retry_on` or a redrive runs it again.
        on_failure: A function called with a `JobFailure`, in a worker thread, after an attempt fails or times out.
        on_dead: Like `on_failure`, but called when the job becomes a dead letter.
        on_lost: Like `on_failure`, but called when the handler's outcome is discarded because the worker lost its
            lease.
        version: The version of the argument format, stored with each job.
        upcasters: A dict that maps an older version to a function that takes a dict of its arguments and returns
            the arguments of the next version.
        store_result: Whether to store the handler's return value.
        keep: `"failures"` deletes a job that succeeds on its first attempt, with its result, instead of keeping it in
            the history. `"none"` does the same, and maintenance deletes all other finished jobs of the type, including
            dead letters, one to two days after they finish.
        aliases: Previous names of the job type, so that jobs stored under those names still run.
        executor: Where the handler runs, one of `"thread"`, `"async"` (the event loop, only for `async def`) and
            `"process"` (a child process). Defaults to the queue's setting, then to `"async"` for `async def` and
            `"thread"` otherwise.
        atomic: Whether to commit the handler's writes to the job database, the jobs it enqueues there and its
            completion in one transaction, so that they happen exactly once. Use it for short jobs, because an open
            transaction holds back `VACUUM`. The timeout defaults to `ATOMIC_TIMEOUT_SECONDS` and cannot exceed one
            hour.
        chunk: Call the handler with a list of up to this many `ChunkJob` objects, from 2 to 1,000, instead of the
            arguments of one job.
        chunk_wait: How long a job waits for its chunk to fill, as a timedelta or seconds, from 0 to 1 day. With this
            option, limits count a chunk as one job, unless they have a `cost`.
        arguments: Required with `chunk`. A dataclass or function that builds `ChunkJob.arguments` from one job's
            arguments, or `dict` to accept any arguments. `enqueue()` checks against its signature.
        breaker: A `CircuitBreaker` that holds back these jobs while too many of them fail.
        quarantine_after: Quarantine a job that has attempts left after this many workers or child processes have died
            while running it. Defaults to `QUARANTINE_AFTER_DEATHS`.
        schedule: A schedule from `cron()`, `every()` or `once()`, or a list of them with unique names. `migrate` and
            `pgbroker_schedules sync` sync schedules to the database.
        concurrency: The maximum number of these jobs that run at once across all workers, a `Concurrency`, or a list.
        rate_limit: A `RateLimit`, or a list of them.
        sequence_key: A template such as `"account:{account_id}"`. A tenant's jobs with the same key run one at a time
            in the order they were enqueued, even if they have different job types.
        unique: `True` or a `Unique`. Enqueueing a duplicate of an unfinished job returns that job.
        debounce: A `Debounce` that merges a burst of enqueues into one job.
        tags: Tags for every job of this type, in addition to those passed to `enqueue()`.
        sensitive: The names of arguments to encrypt with `ENCRYPTION_KEYS`, and to redact in the admin, commands, logs
            and stored errors.

    Raises:
        ConfigurationError: The name, an option or the handler's signature is invalid.
        DuplicateJobType: The name or an alias is already registered.

    Examples:
        ```python
        @job("shop.send_receipt", queue="emails", max_attempts=5)
        def send_receipt(order_id: int):
            Order.objects.get(pk=order_id).send_receipt()

        send_receipt.enqueue(order_id=42)
        ```
    """
    if not isinstance(name, str):
        raise ConfigurationError(
            f'The first argument of @job must be a name, such as @job("shop.send_receipt"), got {show_value(name)}.'
        )
    for unknown_option in unknown:
        raise ConfigurationError(f"Job type {name!r}: {describe_unknown(unknown_option, DECLARED_OPTIONS)}")
    owner = f"Job type {name!r}"
    with prefixing_errors(owner):
        _check_defaults(queue, priority)
        _read_count("max_attempts", max_attempts, 1, MAX_ATTEMPTS)
        _read_count("max_interruptions", max_interruptions, 0, MAX_INTERRUPTIONS)
        _read_count("max_snoozes", max_snoozes, 1, MAX_SNOOZES)
    schedules = () if schedule is None else _read_schedules(name, schedule)
    breaker_rules = read_breaker(owner, breaker)
    with prefixing_errors(owner):
        max_crashes = _read_count("quarantine_after", quarantine_after, 1, MAX_ATTEMPTS)
        timeout_seconds = _read_duration("timeout", timeout)
        heartbeat_timeout_seconds = _read_duration("heartbeat_timeout", heartbeat_timeout)
        statement_timeout_seconds = _read_sql_timeout("statement_timeout", statement_timeout)
        lock_timeout_seconds = _read_sql_timeout("lock_timeout", lock_timeout)
        executor_kind = read_executor(executor)
        former_names = tuple(map(plain, islice(aliases, _MAX_ALIASES + 1)))
        if len(former_names) > _MAX_ALIASES:
            raise ConfigurationError(f"aliases accepts at most {_MAX_ALIASES:,} names.")
        fixed_tags = () if tags is None else read_tags(tags)

    def declare[**P, R](handler: Callable[P, R]) -> DeclaredJob[P, R]:
        declared: DeclaredJob[P, R] = DeclaredJob(
            name=name,
            handler=handler,
            aliases=former_names,
            queue=queue,
            priority=priority,
            max_attempts=max_attempts,
            timeout_seconds=timeout_seconds,
            statement_timeout_seconds=statement_timeout_seconds,
            lock_timeout_seconds=lock_timeout_seconds,
            heartbeat_timeout_seconds=heartbeat_timeout_seconds,
            max_interruptions=max_interruptions,
            max_snoozes=max_snoozes,
            retry_policy=retry,
            retry_on=retry_on,
            no_retry_on=no_retry_on,
            retry_on_timeout=retry_on_timeout,
            at_most_once=at_most_once,
            on_failure=on_failure,
            on_dead=on_dead,
            on_lost=on_lost,
            version=version,
            upcasters=upcasters or {},
            store_result=store_result,
            keep=keep,
            executor=executor_kind,
            is_atomic=_read_atomic(name, atomic, timeout_seconds),
            chunk=chunk,
            chunk_wait_seconds=_read_chunk_wait(name, chunk_wait),
            arguments=arguments,
            breaker=breaker_rules,
            quarantine_after=max_crashes,
            schedules=schedules,
            concurrency=concurrency,
            rate_limit=rate_limit,
            sequence_key=sequence_key,
            unique=unique,
            debounce=debounce,
            tags=fixed_tags,
            sensitive=sensitive,
        )
        _check_scheduled_arguments(declared)
        _copy_metadata(declared, handler)
        return registry.register(declared)

    return declare


#: The keyword arguments of ``@job``.
DECLARED_OPTIONS = tuple(inspect.unwrap(job).__kwdefaults__)


def _read_chunk_wait(name: str, wait: Duration | None) -> float | None:
    if wait is None:
        return None
    with prefixing_errors(f"Job type {name!r}"):
        seconds = read_duration("chunk_wait", wait)
        if not 0 <= seconds <= 86_400:
            raise ConfigurationError(f"chunk_wait must be between 0 seconds and 1 day, got {show_value(wait)}.")
    return seconds


def _check_scheduled_arguments(declared: JobType) -> None:
    """Check that the arguments of the job type's schedules match its handler."""
    for each in declared.schedules:
        # A schedule that creates a run group has no arguments of its own.
        if (arguments := getattr(each.spec.target, "arguments", None)) is not None:
            try:
                declared.bind_stored(arguments, strict=False)
            except (InvalidArguments, InvalidPayload) as error:
                raise ConfigurationError(
                    f"Schedule {each.name!r} has invalid arguments: {str(error).removesuffix('.')}. Set "
                    f"arguments={{...}} on the schedule to match the handler."
                ) from None


def _copy_metadata(declared: JobType, handler: Callable[..., Any]) -> None:
    for attribute in functools.WRAPPER_ASSIGNMENTS:
        if hasattr(handler, attribute):
            object.__setattr__(declared, attribute, getattr(handler, attribute))
    object.__setattr__(declared, "__wrapped__", handler)


def _check_defaults(queue: object, priority: object) -> None:
    if queue is not None:
        check_queue_name(queue)
    # Named levels come from the settings, which are read when a job is enqueued.
    if priority is not None and not isinstance(priority, str):
        resolve_priority(priority, {})  # type: ignore[arg-type]


def _read_count(option: str, value: int | None, low: int, high: int) -> int | None:
    return None if value is None else read_integer(option, value, low, high)


def _read_atomic(name: str, value: object, timeout_seconds: int | None) -> bool:
    if not isinstance(value, bool):
        raise ConfigurationError(f"Job type {name!r}: atomic must be True or False, got {show_value(value)}.")
    if value and timeout_seconds is not None and timeout_seconds > MAX_ATOMIC_SECONDS:
        raise ConfigurationError(
            f"Job type {name!r}: timeout must be at most {MAX_ATOMIC_SECONDS:,} seconds with atomic=True, got "
            f"{timeout_seconds:,}. A long transaction holds back VACUUM on all tables. Split the work or remove "
            "atomic=True."
        )
    return value


def _read_sql_timeout(option: str, value: Duration | None) -> float | None:
    """Validate a PostgreSQL timeout. The server counts in milliseconds, and 0 would disable the timeout."""
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if seconds is None:
        return None
    is_number = isinstance(seconds, int | float) and not isinstance(seconds, bool)
    if not is_number or not _MIN_SQL_TIMEOUT_SECONDS <= seconds <= MAX_TIMEOUT_SECONDS:
        raise ConfigurationError(
            f"{option} must be a timedelta or a number of seconds between "
            f"{_MIN_SQL_TIMEOUT_SECONDS} and {MAX_TIMEOUT_SECONDS:,}, got {show_value(value)}."
        )
    return seconds


def _read_duration(option: str, value: Duration | None) -> int | None:
    return None if value is None else read_seconds(option, value, 1, MAX_TIMEOUT_SECONDS)
