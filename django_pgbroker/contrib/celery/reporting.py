"""Tell Celery about tasks that ended outside its tracer: lost, timed out or cancelled.

Celery's ``Request`` then stores the state, calls errbacks, updates a chord and sends the task's signals.
"""

import json
from collections import deque
from contextlib import suppress
from traceback import walk_tb
from typing import Any

from billiard.einfo import ExceptionInfo
from celery import signals, states
from celery.app.task import Context, Task
from celery.exceptions import Retry, WorkerLostError
from django.db import Error

from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.contrib.celery.connections import use_database
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.retries import send_saved_retry
from django_pgbroker.contrib.celery.time_limits import find_time_limits
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.failures.tracebacks import quote_error
from django_pgbroker.domain.records import JobFailure
from django_pgbroker.domain.states import Outcome
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.enqueue.forwarded_jobs import find_real_history
from django_pgbroker.runtime.payloads import read_payload
from django_pgbroker.runtime.signal_sender import MAX_WAITING

#: In a sidecar, the IDs of the latest jobs whose end Celery's worker has reported itself.
already_reported: deque[int] = deque(maxlen=MAX_WAITING)


def read_message(stored_arguments: str) -> TaskMessage:
    return TaskMessage.from_arguments(json.loads(read_payload(stored_arguments)))


def find_message(job_id: int, alias: str | None = None) -> TaskMessage | None:
    """Return the message of a job, unless the job has been deleted or isn't a task."""
    history = find_real_history(open_caller_gateway(alias or get_settings().database_of_id(job_id)), job_id)
    arguments = json.loads(read_payload(history.arguments)) if history else {}
    return TaskMessage.from_arguments(arguments) if arguments.keys() == {"task_id", "body", "envelope"} else None


def make_request(message: TaskMessage, **options: Any) -> Any:
    """Return the request for a message. For a task that this process doesn't have, use Celery's base class."""
    app = get_app()
    return message.to_request(app.tasks.get(message.task_name) or app.Task(), **options)


def read_context(request: Any) -> dict[str, Any]:
    """Return the fields of the task's ``self.request``. Its callbacks, chain and chord are in the message's body."""
    return {**request.request_dict, "is_eager": False, **(request.message.payload[2] or {})}


def describe_expected(task: Any, error: BaseException, retries: int) -> str | None:
    """Return the job's result if it completes: the task's ``throws`` lists this error, unless ``retry()`` gave up."""
    if not (task.throws and isinstance(error, task.throws)):
        return None
    return None if retries and _is_from_retry(error) else f"Raised expected {quote_error(error)}"


def _is_from_retry(error: BaseException | None) -> bool:
    """Return whether ``retry()`` has raised this error, or one that it replaced. A call can set its own maximum."""
    seen = set()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        codes = [frame.f_code for frame, _ in walk_tb(error.__traceback__)]
        if Task.retry.__code__ in codes and not isinstance(error, Retry):
            return True
        error = error.__context__
    return False


def report_revoked(request: Any, reason: str = "revoked", *, terminated: bool = False, expired: bool = False) -> None:
    task, context = request.task, Context(read_context(request))
    task.backend.mark_as_revoked(request.id, reason, request=context, store_result=request.store_errors)
    signals.task_revoked.send(task, request=context, terminated=terminated, signum=None, expired=expired)


def report_dead(failure: JobFailure) -> None:
    """The ``on_dead`` hook of every task."""
    if failure.outcome is Outcome.FAILED:
        return
    with suppress(Error, PgbrokerError):  # The job stays a dead letter, for example with the maintenance role.
        if use_database(lambda: send_saved_retry(failure.job_id)):
            return
    if (request := _find_unfinished(failure.job_id)) is None:
        return
    if failure.outcome is Outcome.TIMED_OUT:
        request.on_timeout(False, find_time_limits(request)[0])
    else:
        report_lost(request, f"Worker exited prematurely: {failure.reason}.")


def report_lost(request: Any, reason: str) -> None:
    """Fail a task that won't run again. With ``reject_on_worker_lost``, Celery only asks to requeue it."""
    requeues: list[bool] = []
    request.on_reject = lambda _logger, _errors, requeue: requeues.append(requeue)
    try:
        raise WorkerLostError(reason)
    except WorkerLostError as error:
        request.on_failure(info := ExceptionInfo(), return_ok=True)
        if any(requeues) and find_state(request.task.backend, request.id) != states.SUCCESS:
            _report_failure(request, error, info)


def _report_failure(request: Any, error: Exception, info: Any) -> None:
    task, context = request.task, read_context(request)
    task.backend.mark_as_failure(request.id, error, request=Context(context), store_result=request.store_errors)
    call = {"task_id": request.id, "args": request.args, "kwargs": request.kwargs}
    task.push_request(context)
    try:
        signals.task_failure.send(task, exception=error, traceback=info.traceback, einfo=info, **call)
    finally:
        task.pop_request()


def report_cancelled(*, job_id: int, by_handler: bool = False, **_: Any) -> None:
    """Receive ``job_cancelled``, which is sent for a job that a worker had claimed. A handler tells Celery itself."""
    if not by_handler and (request := _find_unfinished(job_id)):
        report_revoked(request, "terminated", terminated=True)


def _find_unfinished(job_id: int) -> Any:
    """Return a job's request, unless the task succeeded just before its job was lost or stopped."""
    if job_id in already_reported:
        already_reported.remove(job_id)
        return None
    if (message := find_message(job_id)) is None:
        return None
    request = make_request(message)
    return None if find_state(request.task.backend, request.id) == states.SUCCESS else request


def find_state(backend: Any, task_id: object) -> str | None:
    """Return a task's state, or ``None`` if there is no result backend."""
    try:
        return str(backend.get_state(task_id))
    except NotImplementedError:
        return None
