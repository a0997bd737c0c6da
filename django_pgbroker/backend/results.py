"""Build a ``TaskResult`` from a job and its executions."""

import json
import pkgutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from functools import lru_cache
from typing import Any

from django.conf import settings
from django.utils import timezone
from django.utils.crypto import constant_time_compare

from django_pgbroker.backend.framework import AnyResult, AnyTask, TaskError, TaskResultStatus, missing_result
from django_pgbroker.backend.settings import broker_backends
from django_pgbroker.backend.task import Declaration, find_declaration
from django_pgbroker.domain.attempt_results import TIMED_OUT, WORKER_LOST
from django_pgbroker.domain.directives import Discard
from django_pgbroker.domain.errors import JobFailed, ResultNotStored, show_value
from django_pgbroker.domain.failures.classification import name_class
from django_pgbroker.domain.internal_headers import TASK_HEADER
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.validation import split_result_id
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.queries.job_history import JobHistory, read_forwarded_headers, read_history
from django_pgbroker.registry import registry
from django_pgbroker.runtime.payloads import load_arguments


class InvalidReturnValue(Discard, TypeError):
    """A task returned a value that isn't JSON. It has done its work, so it isn't retried."""


#: ``TaskError.exception_class`` needs an importable class, and Django reports a bad return value as a ``TypeError``.
_ERROR_CLASSES = {
    TIMED_OUT: name_class(TimeoutError),
    WORKER_LOST: name_class(JobFailed),
    name_class(InvalidReturnValue): name_class(TypeError),
}


class PgBrokerTaskError(TaskError):
    """A task error that can also find a nested exception class, such as ``User.DoesNotExist``."""

    __slots__ = ()

    @property
    def exception_class(self) -> type[BaseException]:
        with suppress(ImportError, AttributeError, ValueError):
            found = pkgutil.resolve_name(self.exception_class_path)
            if isinstance(found, type) and issubclass(found, BaseException):
                return found
        return super().exception_class


class PgBrokerTaskResult(AnyResult):
    """A task result whose ``id`` is the ID of its job, or of the job that forwarded it, and a random key."""

    __slots__ = ()

    def __post_init__(self) -> None:
        """Leave the arguments as they are. A job that was enqueued by name can have typed arguments."""

    @property
    def return_value(self) -> Any:
        """The task's return value. Raises ``ResultNotStored`` if it was too large or ``store_result`` is off."""
        value = super().return_value
        if isinstance(value, ResultNotStored):
            raise value
        return value


def write_header(task: AnyTask, alias: str, positional: Sequence[str]) -> dict[str, Any]:
    """Return the job header that records how a task was enqueued."""
    header = {
        "backend": str(alias),
        "queue_name": str(task.queue_name),
        "priority": int(task.priority),
        "positional": positional,
    }
    if task.run_after is not None:
        header["run_after"] = task.run_after.isoformat()
    return {TASK_HEADER: header}


def format_result_id(job_id: int, headers: str | None) -> str:
    header = _read_header(headers)
    number: str = header.get("result_id", str(job_id))
    return f"{number}-{header['key']}" if "key" in header else number


def find_result(result_id: str) -> AnyResult:
    """Like ``read_result()``, for an ID that anyone may have sent. A task that has no key needs none."""
    job_id, key = split_result_id(result_id)
    handle: JobHandle = JobHandle(job_id or 0)
    job = read_history(handle) if job_id else None
    # Several forwarded duplicates lead to one job. Each caller keeps its own ID.
    if job is None or not (_has_key(job.headers, key) or _has_key(read_forwarded_headers(handle) or job.headers, key)):
        raise missing_result(
            f"Task result {show_value(result_id)} does not exist. It was never committed, or has been deleted by "
            "retention or the keep option."
        )
    result = make_result(handle, job)
    object.__setattr__(result, "id", f"{job_id}-{key}" if key else str(job_id))
    return result


def _has_key(headers: str | None, key: str | None) -> bool:
    return constant_time_compare(ascii(_read_header(headers).get("key")), ascii(key))


def read_result(handle: JobHandle) -> AnyResult:
    """Return a job's task result, or raise ``TaskResultDoesNotExist``."""
    return make_result(handle, require_history(handle))


def read_call(
    declaration: Declaration, headers: str | None, arguments: Mapping[str, Any]
) -> tuple[list[Any], dict[str, Any]]:
    """Return the ``args`` and ``kwargs`` that a task was enqueued with."""
    return declaration.parameters.unpack(arguments, _read_header(headers).get("positional", ()))


def outline_result(
    declaration: Declaration, job_id: int, headers: str | None, arguments: Mapping[str, Any]
) -> AnyResult:
    """Return enough of a running task's result to log it, without a query. It has no times or attempts."""
    header = _read_header(headers)
    args, kwargs = read_call(declaration, headers, arguments)
    return PgBrokerTaskResult(
        task=declaration.task,
        id=format_result_id(job_id, headers),
        status=TaskResultStatus.RUNNING,
        enqueued_at=None,
        started_at=None,
        last_attempted_at=None,
        finished_at=None,
        args=args,
        kwargs=kwargs,
        backend=_read_alias(header, declaration.alias),
        errors=[],
        worker_ids=[],
    )


def require_history(handle: JobHandle) -> JobHistory:
    job = read_history(handle)
    if job is None:
        raise missing_result(
            f"Task result {handle.id} does not exist. It was never committed, or has been deleted by retention or "
            "the keep option."
        )
    return job


def make_result(handle: JobHandle, job: JobHistory, arguments: Mapping[str, Any] | None = None) -> AnyResult:
    declaration = find_declaration(job.job_type)
    if declaration is None:
        raise missing_result(
            f"Job {job.id} has job type {job.job_type!r}, which is not a task in this process. Import the task's "
            f"module first, or use JobHandle({job.id}) for a plain job."
        )
    if arguments is None:
        arguments = load_arguments(registry.get(job.job_type), job.arguments, job.version, None, lenient=True)
    header = _read_header(job.headers)
    args, kwargs = read_call(declaration, job.headers, arguments)
    task = declaration.copy_task(_read_changes(header, declaration.alias))
    # Snoozes, shutdowns and crashes that weren't blamed on the job don't use up an attempt.
    attempts = [
        run for run in job.runs if run.error_class or run.outcome in (None, Outcome.COMPLETED, Outcome.CANCELLED)
    ]
    result = PgBrokerTaskResult(
        task=task,
        id=format_result_id(job.id, job.headers),
        status=_status_of(job.state),
        enqueued_at=to_project_time(job.created_at),
        started_at=to_project_time(job.runs[0].leased_at) if job.runs else None,
        last_attempted_at=to_project_time(job.runs[-1].leased_at) if job.runs else None,
        finished_at=to_project_time(job.finished_at),
        args=args,
        kwargs=kwargs,
        backend=task.backend,
        errors=_list_errors(job),
        worker_ids=[str(run.worker_id or "") for run in attempts],
    )
    if job.state is JobState.COMPLETED:
        try:
            value = handle.result()
        except ResultNotStored as error:
            value = error
        set_return_value(result, value)
    return result


def set_return_value(result: AnyResult, value: object) -> None:
    object.__setattr__(result, "_return_value", value)


def to_project_time(time: datetime | None) -> datetime | None:
    """Return a time that can be compared with ``timezone.now()``."""
    return time if time is None or settings.USE_TZ else timezone.make_naive(time, timezone.get_default_timezone())


@lru_cache(maxsize=16)
def _read_header(headers: str | None) -> Mapping[str, Any]:
    return json.loads(headers).get(TASK_HEADER, {}) if headers else {}


def _read_alias(header: Mapping[str, Any], default: str) -> str:
    alias: str = header.get("backend", default)
    return alias if alias == default or alias in broker_backends() else default


def _read_changes(header: Mapping[str, Any], default_alias: str) -> dict[str, Any]:
    changes = {name: header[name] for name in ("queue_name", "priority") if name in header}
    changes["run_after"] = datetime.fromisoformat(header["run_after"]) if "run_after" in header else None
    changes["backend"] = _read_alias(header, default_alias)
    return changes


def _status_of(state: JobState) -> TaskResultStatus:
    if state.is_finished:
        return TaskResultStatus.SUCCESSFUL if state is JobState.COMPLETED else TaskResultStatus.FAILED
    return TaskResultStatus.RUNNING if state is JobState.RUNNING else TaskResultStatus.READY


def _list_errors(job: JobHistory) -> list[TaskError]:
    """Return the errors of all attempts. A failed task has at least one, even if it never ran."""
    errors = [(run.error_class, run.traceback or "") for run in job.runs if run.error_class]
    if job.state in (JobState.CANCELLED, JobState.EXPIRED) or (job.state is JobState.DEAD and not errors):
        errors.append((name_class(JobFailed), str(JobFailed(job.id, job.state.label, None, job.reason))))
    return [
        PgBrokerTaskError(exception_class_path=_ERROR_CLASSES.get(path, path), traceback=text) for path, text in errors
    ]
