"""The job handler that runs a task through Celery's tracer, and turns the task's state into the job's outcome."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from functools import cache, partial
from typing import Any, NoReturn

from billiard.einfo import ExceptionInfo
from celery import exceptions, signals, states
from celery.app import trace
from celery.app.task import Context
from django.db import OperationalError

from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.connections import outlast_outage, run_outside_transaction, use_database
from django_pgbroker.contrib.celery.hidden_arguments import filter_celerys_records, read_call, watch_request
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.names import node_name
from django_pgbroker.contrib.celery.publishing import hold_message, publish, running_call
from django_pgbroker.contrib.celery.recording.redrive import send_to_broker
from django_pgbroker.contrib.celery.reporting import describe_expected, read_context, report_lost, report_revoked
from django_pgbroker.contrib.celery.retries import (
    is_next_attempt,
    list_job_options,
    make_cursor,
    make_directive,
    read_attempt,
    save_retry,
)
from django_pgbroker.contrib.celery.revocations import is_revoked
from django_pgbroker.contrib.celery.time_limits import enforce_time_limits
from django_pgbroker.contrib.celery.worker_signals import Sender
from django_pgbroker.domain.directives import Cancel, Retry, Snooze
from django_pgbroker.domain.errors import PayloadTooLarge
from django_pgbroker.domain.payload import encode_saved_value
from django_pgbroker.domain.redaction import active_secrets
from django_pgbroker.domain.stops import JobStopped
from django_pgbroker.operations.databases import list_open_transactions
from django_pgbroker.worker.handlers.context import JobContext


def run_task(ctx: JobContext, task: Any, arguments: Mapping[str, str]) -> str | None:
    """Run a task. The job's result is only a text for the admin. The real result is in Celery's result backend."""
    with _needing_database("could not read the task's retry"):
        message = read_attempt(ctx._claim, arguments, lambda: ctx.cursor)
    if sent := send_to_broker(message, ctx.queue):
        return sent
    _prepare_process(task.app)
    request = _receive(ctx, task, message)
    call = read_call(request.type, context := read_context(request))
    if (secrets := active_secrets.get()) is not None:
        watch_request(secrets, request.type, context)  # The stored message lacks a retry's values and a pickle's.
    successors: list[TaskMessage] = []
    is_next = partial(is_next_attempt, ctx._claim, list_job_options(message), message.headers["retries"])
    is_saved = False

    def hold(successor: TaskMessage) -> bool:
        nonlocal is_saved
        if ctx._worker_id and not successors and is_next(successor):
            is_saved = save_retry(
                ctx._claim, successor, run_outside_transaction if list_open_transactions() else use_database
            )
        successors.append(successor)
        return True

    hold_message.set(hold)
    outer_call = running_call.set(call)
    try:
        info, failure, text = _trace(ctx, request, context)
    finally:
        hold_message.set(None)
        running_call.reset(outer_call)

    try:
        if failure and failure.state == states.RETRY and len(successors) == 1 and is_next(successors[0]):
            with suppress(PayloadTooLarge):  # It needs a job of its own.
                if not is_saved:
                    _save_cursor(ctx, make_cursor(ctx._claim, arguments, successors[0]))
                raise make_directive(successors[0], failure.retval.exc) from failure.retval.exc
        for each in successors:
            publish(each)
    except Retry:
        raise
    except Exception as error:  # Celery believes that they were sent, so the result would never be ready.
        task.backend.mark_as_failure(request.id, error, request=Context(context), store_result=request.store_errors)
        raise
    if not failure:
        return None if request.ignore_result or text == "None" else text
    if failure.state == states.IGNORED or (failure.state == states.RETRY and successors):
        return str(failure.retval) or None
    if failure.state == states.REJECTED:
        _reject(request, failure.retval, info)
    retries = message.headers["retries"]
    if failure.state == states.FAILURE and (expected := describe_expected(task, failure.retval, retries)):
        return expected
    raise failure.retval


@cache
def _prepare_process(app: Any) -> None:
    trace.setup_worker_optimizations(app, node_name())
    filter_celerys_records()


@contextmanager
def _needing_database(problem: str) -> Iterator[None]:
    """Let a task that hasn't started wait for the database."""
    try:
        yield
    except OperationalError as error:
        raise Snooze(5, problem) from error


def _receive(ctx: JobContext, task: Any, message: TaskMessage) -> Any:
    """Return the request for a message, or raise if the task must not start."""
    try:
        request = message.to_request(task)
    except Exception as error:
        task.backend.mark_as_failure(message.task_id, error)
        raise
    with _needing_database("could not check whether the task was revoked"):
        is_cancelled = is_revoked(message, ctx._claim)
    # The job option ``expires`` runs no code, so the result would stay PENDING and a chord would wait forever.
    is_expired = request.expires is not None and request.expires < datetime.now(UTC)
    if is_cancelled or is_expired:
        reason = "expired" if is_expired else "revoked"
        report_revoked(request, reason, expired=is_expired)
        raise Cancel(f"the task was not started: {reason}")
    signals.task_received.send(sender=Sender(task.app), request=request)
    return request


def _trace(ctx: JobContext, request: Any, context: dict[str, Any]) -> tuple[Any, Any, str | None]:
    """Run the task. Celery calls its hooks and signals, stores its result, and publishes the next steps."""
    task = request.task
    try:
        with enforce_time_limits(request, ctx._claim.timeout_seconds):
            info, failure, _, text = trace.trace_task(
                task, request.id, request.args, request.kwargs, context, app=task.app, hostname=request.hostname
            )
    except JobStopped:
        raise
    except exceptions.Reject as error:  # From one of the task's hooks.
        _reject(request, error, ExceptionInfo())
    except BaseException as error:  # Celery lets SystemExit and MemoryError end its child process.
        report_lost(request, f"The task raised {type(error).__name__}.")
        raise
    return info, failure, text


def _save_cursor(ctx: JobContext, value: object) -> None:
    """Reconnect, and wait for the database if necessary. Tasks often retry because it was unavailable."""
    encode_saved_value(value, "cursor", get_settings().result_limit_bytes)  # save_cursor() would drop a large one.
    try:
        outlast_outage(partial(ctx.save_cursor, value))
    except JobStopped as stopped:
        # If the worker is only shutting down, this is no interruption, because no task is running.
        if stopped.stop.is_forced:
            raise


def _reject(request: Any, error: Any, info: Any) -> NoReturn:
    if error.requeue and request.task.acks_late:
        raise Snooze(1, "rejected by the task")
    error.requeue = False
    request.on_failure(info, return_ok=True)
    raise error
