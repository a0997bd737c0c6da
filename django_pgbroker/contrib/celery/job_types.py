"""Register a job type for each Celery task."""

import math
import threading
from collections.abc import Callable
from dataclasses import replace
from functools import lru_cache
from inspect import getattr_static
from typing import TYPE_CHECKING, Any

from celery.app.task import Task
from celery.utils.time import rate

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.conf.declarations import MAX_ATTEMPTS, MAX_SNOOZES, MAX_TIMEOUT_SECONDS
from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.contrib.celery.internals import without_django_fixups
from django_pgbroker.contrib.celery.names import job_type_name
from django_pgbroker.domain.errors import ConfigurationError, show_value
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.limits.rules import RateLimit
from django_pgbroker.lazy import lazy_function
from django_pgbroker.registry import JobType, registry
from django_pgbroker.signals import job_cancelled

if TYPE_CHECKING:
    from django_pgbroker.domain.records import JobFailure

NO_RETRY_REASON = "Celery scheduled no retry"

#: RabbitMQ's default limit.
MAX_MESSAGE_BYTES = 16 * 1024 * 1024

#: The pools that run several tasks in one process. The others get child processes.
_THREAD_POOLS = ("thread", "gevent", "eventlet")

#: A fast rate limit admits this much time's worth of tasks at once, because a worker doesn't poll for each.
_BURST_SECONDS = 0.02

_register_schedules = lazy_function("django_pgbroker.contrib.celery.beat.register_schedules")
_run_task = lazy_function("django_pgbroker.contrib.celery.handler.run_task")
_report_dead = lazy_function("django_pgbroker.contrib.celery.reporting.report_dead")
_report_cancelled = lazy_function("django_pgbroker.contrib.celery.reporting.report_cancelled")

_lock = threading.Lock()


class TaskJobType(JobType):
    """The job type of a Celery task."""

    #: Celery's callers wait for a result, and a quarantine would give them none.
    can_be_quarantined = False
    is_celery_task = True
    is_stored_by_migrate = False
    has_workers_timeout = True
    keep_example = '@shared_task(keep="failures")'


def import_tasks(app: Any) -> None:
    """Import the modules from ``autodiscover_tasks()``, ``imports`` and ``include``."""
    with without_django_fixups():
        app.loader.import_default_modules()
    app.finalize()


def register_tasks(app: Any) -> None:
    """Import the app's tasks and register their job types."""
    import_tasks(app)
    register_imported_tasks(app)


def register_imported_tasks(app: Any) -> None:
    for name in list(app.tasks):
        find_job_type(name)
    job_cancelled.connect(_on_cancelled)
    if get_settings().celery_beat:
        _register_schedules(app)


def find_job_type(task_name: str) -> JobType:
    """Return the job type of a task. ``send_task()`` can name one that this process doesn't have."""
    name = job_type_name(task_name)
    if (found := registry.find_loaded(name)) is None:
        if (task := get_app().tasks.get(task_name)) is None:
            return _describe_foreign_task(task_name)
        with _lock:
            found = registry.find_loaded(name) or registry.register(_describe_task(task_name, task))
    if not isinstance(found, TaskJobType):
        raise ConfigurationError(
            f"{task_name!r} is the name of a Celery task and of the job type {found.place}. Rename one of them."
        )
    return found


def register_remote_task(task_name: str, repeats: bool, rate_limit: Any, keep: str) -> JobType:
    """Return the job type of a task in Celery's worker, which may have got it after it forked this process."""
    return registry.find_loaded(job_type_name(task_name)) or registry.register(
        replace(
            _describe_foreign_task(task_name),
            at_most_once=not repeats,
            rate_limit=read_rate(task_name, rate_limit),
            keep=keep,
        )
    )


def list_options(task: Any) -> tuple[bool, Any, str]:
    return may_repeat(task), task.rate_limit, read_keep(task)


def read_keep(task: Any) -> str:
    """Any other value than ours is no error, because a task class can have an attribute ``keep`` of its own."""
    keep = getattr_static(task, "keep", "all")
    return keep if keep in JobType.keep_choices else "all"


def may_repeat(task: Any) -> bool:
    """Return whether a task runs again after a crash. A strategy such as celery-batches acknowledges late itself."""
    return task is not None and bool(task.acks_late or has_own_strategy(task))


def has_own_strategy(task: Any) -> bool:
    return bool(task.Strategy != Task.Strategy)


def uses_child_processes(app: Any) -> bool:
    return not any(name in str(app.conf.worker_pool) for name in _THREAD_POOLS)


def to_timeout(time_limit: float | None) -> int:
    """Celery has no time limit by default, but a job must have one."""
    return min(math.ceil(time_limit or MAX_TIMEOUT_SECONDS), MAX_TIMEOUT_SECONDS)


@lru_cache(maxsize=1024)
def _describe_foreign_task(task_name: str) -> JobType:
    return _describe_task(task_name, None)


def _describe_task(task_name: str, task: Any) -> JobType:
    app = get_app()
    if (keep := getattr_static(task, "keep", "all")) != read_keep(task) and not callable(keep):
        message = f"The task keeps all its history. keep must be 'all', 'failures' or 'none', got {show_value(keep)}."
        telemetry.warning("celery.invalid_keep", message, job_type=job_type_name(task_name))
    return TaskJobType(
        job_type_name(task_name),
        _make_handler(task),
        max_attempts=MAX_ATTEMPTS,  # Celery counts the retries.
        max_snoozes=MAX_SNOOZES,
        no_retry_reason=NO_RETRY_REASON,
        at_most_once=not may_repeat(task),
        timeout_seconds=to_timeout(getattr(task, "time_limit", None) or app.conf.task_time_limit),
        retry_on_timeout=False,
        rate_limit=read_rate(task_name, getattr(task, "rate_limit", None)),
        executor=ExecutorKind.PROCESS if uses_child_processes(app) else ExecutorKind.THREAD,
        on_dead=_on_dead,
        keep=read_keep(task),
        payload_limit_bytes=MAX_MESSAGE_BYTES,
    )


def read_rate(task_name: str, value: Any) -> RateLimit | None:
    try:
        per_second = not get_app().conf.worker_disable_rate_limits and rate(value)
    except (ValueError, KeyError):
        raise ConfigurationError(
            f"Celery task {task_name!r} has the invalid rate_limit {value!r}. Use a value such as '10/m'."
        ) from None
    if not per_second:
        return None
    burst = math.ceil(per_second * _BURST_SECONDS)
    return RateLimit(burst, per=burst / per_second, burst=burst)


def _make_handler(task: Any) -> Callable[..., Any]:
    def handler(ctx, task_id: str, body: str, envelope: str) -> Any:  # type: ignore[no-untyped-def]
        return _run_task(ctx, task, {"task_id": task_id, "body": body, "envelope": envelope})

    if task is not None:  # For the admin, and so that the task's own loggers count as the job's.
        handler.__module__, handler.__doc__ = task.__module__, task.__doc__
        handler.__name__ = handler.__qualname__ = task.__name__
    return handler


def _on_dead(failure: "JobFailure") -> None:
    _report_dead(failure)


def _on_cancelled(sender: object, **kwargs: Any) -> None:
    if isinstance(sender, TaskJobType):
        _report_cancelled(**kwargs)
