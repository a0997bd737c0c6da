"""Follow a task from another broker through Celery's worker, and describe its outcome."""

import sys
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple

from billiard.einfo import ExceptionWithTraceback
from billiard.exceptions import Terminated
from celery import signals, states
from celery.exceptions import Ignore, Reject, Retry, TimeLimitExceeded, WorkerLostError

from django_pgbroker.contrib.celery.brokers import SENT_HEADER
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.names import job_type_name
from django_pgbroker.contrib.celery.reporting import find_state
from django_pgbroker.domain.attempt_results import TIMED_OUT, WORKER_LOST, record_error, record_without_exception
from django_pgbroker.domain.records import ErrorRecord
from django_pgbroker.domain.states import JobState, Outcome

#: Attributes of the ``ExceptionInfo`` that Celery returns to the main process.
_ERROR, _IS_RETRIED = "pgbroker_error", "pgbroker_is_retried"

#: The other properties belong to one delivery.
_KEPT_PROPERTIES = ("correlation_id", "reply_to", "priority", "delivery_mode")


class Record(NamedTuple):
    """The outcome of an attempt. It gets a row if it has a ``message``, and is otherwise only counted."""

    queue: str
    task_name: str
    outcome: int
    state: int
    wait_seconds: float = 0.0
    run_seconds: float = 0.0
    message: TaskMessage | None = None
    error: ErrorRecord | None = None
    result: str | None = None


def connect_receivers() -> None:
    """Connect the receivers that the process of the task needs."""
    signals.task_failure.connect(_attach_error)
    signals.task_retry.connect(_mark_retried)


def _attach_error(exception: BaseException, einfo: Any = None, **_: Any) -> None:
    """An exception loses its frames on the way to the main process, and its class too if it can't be pickled."""
    if einfo is not None:
        vars(einfo).setdefault(_ERROR, record_error(sys.exception() or exception))


def _mark_retried(einfo: Any = None, **_: Any) -> None:
    if einfo is not None:
        vars(einfo)[_IS_RETRIED] = True


def copy_message(queue: str, received: Any) -> TaskMessage:
    """Copy a message of kombu, which has already decompressed it."""
    body = received.body
    if isinstance(body, bytes | bytearray | memoryview):
        body = bytes(body)
        body = body.decode() if body.isascii() else body
    headers = {name: value for name, value in received.headers.items() if name != "compression"}
    properties = {name: received.properties[name] for name in _KEPT_PROPERTIES if name in received.properties}
    return TaskMessage(queue, body, received.content_type, received.content_encoding, headers, properties)


class Attempt:
    """Wraps the callbacks of one request, which Celery reads after ``task_received``, and calls ``report`` once."""

    def __init__(self, request: Any, queue: str, report: Callable[[Record], None]) -> None:
        self._request = request
        self._queue = queue
        self._report = report
        self._received_at = time.time()
        self._is_requeued = self._is_reported = False
        self._callbacks = (request.on_success, request.on_failure, request.on_timeout, request.on_reject)
        request.on_success, request.on_failure = self._on_success, self._on_failure
        request.on_timeout, request.on_reject = self._on_timeout, self._on_reject

    def _on_success(self, returned: Any, **options: Any) -> Any:
        """Celery calls this for failures too. Its pools with threads pass an ``ExceptionInfo`` if the task exits."""
        has_failed, value, seconds = returned if isinstance(returned, tuple) else (True, returned, None)
        try:
            return self._callbacks[0](returned, **options)
        finally:
            if has_failed:
                self._fail(value)
            else:
                self._finish(Outcome.COMPLETED, JobState.COMPLETED, result=value, seconds=seconds)

    def _on_failure(self, exc_info: Any, *args: Any, **options: Any) -> Any:
        try:
            return self._callbacks[1](exc_info, *args, **options)
        finally:
            self._fail(exc_info)

    def _on_timeout(self, soft: bool, timeout: float) -> None:
        try:
            self._callbacks[2](soft, timeout)
        finally:
            if not soft:
                self._time_out(timeout)

    def _on_reject(self, logger: Any, errors: Any, requeue: bool = False) -> None:
        self._is_requeued = requeue
        self._callbacks[3](logger, errors, requeue)

    def _fail(self, info: Any) -> None:
        error = info.exception.exc if isinstance(info.exception, ExceptionWithTraceback) else info.exception
        self._is_requeued = self._is_requeued or _IS_RETRIED in vars(info)
        match error:
            case Ignore():
                self._finish(Outcome.COMPLETED, JobState.COMPLETED)
            case Retry():
                self._finish(Outcome.FAILED, JobState.SCHEDULED)
            case Reject() if self._is_requeued:
                self._finish(Outcome.SNOOZED, JobState.PENDING)
            case Terminated():  # If it was revoked, task_revoked reports that.
                self._finish(Outcome.INTERRUPTED, JobState.PENDING)
            case TimeLimitExceeded(args=[int() | float() as seconds]):
                self._time_out(seconds)
            case WorkerLostError() if self._has_succeeded():
                self._finish(Outcome.COMPLETED, JobState.COMPLETED)
            case WorkerLostError() | SystemExit() | KeyboardInterrupt():
                self._lose(Outcome.LOST, WORKER_LOST, str(error))
            case _:
                self._finish(Outcome.FAILED, JobState.DEAD, vars(info).get(_ERROR) or record_error(error))

    def _has_succeeded(self) -> bool:
        with suppress(Exception):
            return bool(find_state(self._request.task.backend, self._request.id) == states.SUCCESS)
        return False

    def _time_out(self, seconds: float) -> None:
        self._lose(Outcome.TIMED_OUT, TIMED_OUT, f"timeout of {seconds:g}s exceeded")

    def _lose(self, outcome: Outcome, error_class: str, reason: str) -> None:
        error = record_without_exception(error_class, job_type_name(self._request.type), reason)
        self._finish(outcome, JobState.SCHEDULED if self._is_requeued else JobState.DEAD, error)

    def _finish(
        self,
        outcome: Outcome,
        state: JobState,
        error: ErrorRecord | None = None,
        result: str | None = None,
        seconds: float | None = None,
    ) -> None:
        if self._is_reported:
            return
        self._is_reported = True
        request, now = self._request, time.time()
        # Without the reference cycles, the message is freed at once.
        del request.on_success, request.on_failure, request.on_timeout
        request.on_reject = self._callbacks[3]

        if seconds is None:
            seconds = max(now - (request.time_start or now), 0.0)
        wait_seconds = max(now - seconds - self._find_due_time(), 0.0)
        # Plain numbers are faster to pickle.
        record = Record(self._queue, request.type, int(outcome), int(state), wait_seconds, seconds)
        if state is JobState.DEAD or (state is JobState.COMPLETED and getattr(request.task, "record_success", False)):
            result = None if request.ignore_result or result == "None" else result
            record = record._replace(message=copy_message(self._queue, request.message), error=error, result=result)
        self._report(record)

    def _find_due_time(self) -> float:
        sent, eta = self._request.request_dict.get(SENT_HEADER), self._request.eta
        due: float = sent if isinstance(sent, float) and 0 < sent < self._received_at else self._received_at
        return max(due, float(eta.timestamp())) if eta else due
