"""The job handler that runs a task, passes its context and sends its signals."""

import logging
from collections.abc import Callable
from copy import deepcopy
from dataclasses import replace
from functools import partial
from typing import Any

from asgiref.sync import iscoroutinefunction, sync_to_async
from django.db import transaction
from django.utils import timezone
from django.utils.log import AdminEmailHandler

from django_pgbroker import telemetry
from django_pgbroker.backend.framework import (
    LOGGERS,
    AnyResult,
    TaskContext,
    TaskResultStatus,
    has_receivers,
    is_logged,
    send_signal,
    to_json_types,
)
from django_pgbroker.backend.results import (
    InvalidReturnValue,
    make_result,
    outline_result,
    read_call,
    read_result,
    require_history,
    set_return_value,
)
from django_pgbroker.backend.task import Declaration, find_declaration
from django_pgbroker.domain.errors import JobFailed
from django_pgbroker.domain.failures.stand_ins import without_variables
from django_pgbroker.domain.records import ErrorRecord
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.stops import JobStopped, StopKind
from django_pgbroker.lazy import lazy_function
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.queries.job_history import derive_history
from django_pgbroker.registry import registry
from django_pgbroker.runtime.hidden_arguments import find_secrets
from django_pgbroker.runtime.redaction import redact_log_records, redacting
from django_pgbroker.signals import job_dead
from django_pgbroker.worker.handlers.context import JobContext
from django_pgbroker.worker.handlers.executor import take_value

_mails_dead_letters = lazy_function("django_pgbroker.operations.alerts.channels.mails_dead_letters")


def _leave_to_alerts(record: logging.LogRecord) -> bool:
    """Keep the framework's error about a dead letter from Django's error emails, if an alert is mailed for it."""
    error = record.exc_info[1] if record.exc_info else None
    if isinstance(error, JobFailed) and error.state == JobState.DEAD.label and _mails_dead_letters():
        record.pgbroker_has_alert = True
        handlers = telemetry.find_handlers(logging.getLogger(record.name))
        for handler in handlers:
            handlers += getattr(getattr(handler, "listener", None), "handlers", ())  # Of a QueueHandler.
            if _mails_admins(type(handler)):
                handler.addFilter(_has_no_alert)
    return True


def _mails_admins(kind: type) -> bool:
    """A subclass that overrides these methods may send its messages elsewhere."""
    return all(getattr(kind, name, None) is getattr(AdminEmailHandler, name) for name in ("emit", "send_mail"))


def _has_no_alert(record: logging.LogRecord) -> bool:
    return not hasattr(record, "pgbroker_has_alert")


# The Tasks framework and its backport log each failed task as an error.
for _logger in LOGGERS:
    _logger.addFilter(_leave_to_alerts)
    _logger.addFilter(telemetry.end_error_loop)


def make_handler(declaration: Declaration) -> Callable[..., Any]:
    """Return a handler for ``@job`` that runs the task."""
    function = declaration.task.func

    def run_task(ctx: JobContext, **arguments: Any) -> Any:
        call, result = _start(declaration, ctx, arguments)
        return _succeed(ctx, result, call())

    async def run_async_task(ctx: JobContext, **arguments: Any) -> Any:
        call, result = await sync_to_async(_start)(declaration, ctx, arguments)
        return await sync_to_async(_succeed)(ctx, result, await call())

    handler: Callable[..., Any] = run_async_task if iscoroutinefunction(function) else run_task
    for name in ("__module__", "__name__", "__qualname__", "__doc__"):
        setattr(handler, name, getattr(function, name))
    vars(handler).update(__signature__=declaration.parameters.handler_signature(), task_declaration=declaration)
    return handler


def _start(
    declaration: Declaration, ctx: JobContext, arguments: dict[str, Any]
) -> tuple[Callable[[], Any], AnyResult | None]:
    """Send ``task_started``. Return the task's call, and the signal's result unless nothing receives or logs it.

    Building a result costs more than an empty job, so it only has the details that the task or a receiver can see.
    """
    task, headers, result = declaration.task, ctx._claim.headers, None
    is_received = has_receivers("task_started") or has_receivers("task_finished")
    if is_received or task.takes_context:
        handle: JobHandle = JobHandle(ctx.id, ctx._database)
        history = derive_history(ctx._claim, ctx.job_type, ctx._worker_id) or require_history(handle)
        result = make_result(handle, history, arguments)
    sent = None
    if is_received or is_logged():
        send_signal("task_started", sent := result or outline_result(declaration, ctx.id, headers, arguments))
    if result is None:
        args, kwargs = read_call(declaration, headers, arguments)
        return partial(task.func, *args, **kwargs), sent
    context = [TaskContext(task_result=result)] if task.takes_context else []
    kwargs = {name: deepcopy(value) for name, value in result.kwargs.items()}
    return partial(task.func, *context, *map(deepcopy, result.args), **kwargs), sent


def _succeed(ctx: JobContext, running: AnyResult | None, value: Any) -> Any:
    """Send ``task_finished``, and return the value to store."""
    job_type = registry.get(ctx.job_type)
    take_value(value)
    try:
        value = to_json_types(value) if job_type.store_result else None
    except (TypeError, ValueError, RecursionError) as error:
        raise InvalidReturnValue(f"The task must return a JSON-serializable value. {error}") from error
    if (result := _mark_successful(ctx, running, value)) is None:
        return value
    if job_type.is_atomic:
        transaction.on_commit(lambda: send_signal("task_finished", result), using=ctx._database)
    elif not _is_cancelled(ctx):
        send_signal("task_finished", result)
    return value


def _mark_successful(ctx: JobContext, running: AnyResult | None, value: Any) -> AnyResult | None:
    if running is None or _is_outline(running):
        if not has_receivers("task_finished"):
            if running is not None:
                object.__setattr__(running, "status", TaskResultStatus.SUCCESSFUL)
            return running
        running = read_result(JobHandle(ctx.id, ctx._database))  # A receiver was connected while the task ran.
    result = replace(running, status=TaskResultStatus.SUCCESSFUL, finished_at=timezone.now())
    set_return_value(result, value)
    return result


def _is_outline(result: AnyResult) -> bool:
    return result.enqueued_at is None


def _is_cancelled(ctx: JobContext) -> bool:
    try:
        ctx.raise_if_stopped()
    except JobStopped as stopped:
        return stopped.stop.kind is StopKind.CANCELLED
    return False


def report_failure(
    *, signal: object, job_id: int, job_type: str, reason: str | None, error: ErrorRecord | None, **_: Any
) -> None:
    """Send ``task_finished`` on ``job_dead`` and ``job_cancelled``.

    The handler can't do this. It doesn't know whether the job will be retried, and it doesn't survive a crash.
    """
    if find_declaration(job_type) is None:
        return
    handle = JobHandle(job_id)
    job = require_history(handle)
    result = make_result(handle, job)
    if result.status != TaskResultStatus.FAILED:  # Already redriven.
        return
    state = JobState.DEAD if signal is job_dead else JobState.CANCELLED
    try:
        raise JobFailed(job_id, state.label, *((error.error_class, error.message) if error else (None, reason)))
    except JobFailed as failed:  # Receivers, including Django's own, read sys.exc_info().
        failed.__traceback__ = without_variables(failed.__traceback__)
        redact_log_records()
        secrets = find_secrets(job.arguments, registry.get(job_type).sensitive)
        with telemetry.reporting_error(job.correlation_id), redacting(secrets):
            send_signal("task_finished", result)
