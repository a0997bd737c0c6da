"""Receivers of Celery's task signals, in the process that runs the task.

They act for the job's tenant, and report what the worker's main process can't see: an error's frames, and a retry's
message. Celery returns the signal's ``ExceptionInfo`` to that process, so it carries the report.
"""

import sys
from contextvars import ContextVar
from typing import Any

from celery import signals
from celery.exceptions import Ignore

from django_pgbroker.contrib.celery.connections import run_outside_transaction
from django_pgbroker.contrib.celery.consumer.link import Finished
from django_pgbroker.contrib.celery.hidden_arguments import filter_celerys_records, read_call, watch_request
from django_pgbroker.contrib.celery.job_types import NO_RETRY_REASON
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.publishing import deferred_messages, hold_message, publish, running_call
from django_pgbroker.contrib.celery.reporting import describe_expected
from django_pgbroker.contrib.celery.retries import (
    RETRIED_AS_NEW_JOB,
    is_next_attempt,
    make_directive,
    save_retry,
)
from django_pgbroker.contrib.celery.sync_thread import SyncThread
from django_pgbroker.domain.attempt_results import decide_after_error, record_error
from django_pgbroker.domain.failures.backoff import Exponential
from django_pgbroker.domain.failures.tracebacks import TRACEBACK_LIMIT
from django_pgbroker.domain.payload import sanitise_text
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.redaction import active_secrets
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.runtime.hidden_arguments import find_secrets
from django_pgbroker.runtime.redaction import redact_log_records
from django_pgbroker.runtime.running_job import enter_job, running_claim
from django_pgbroker.tenancy import active_scope
from django_pgbroker.worker.handlers.hygiene import clean_up_connections

#: The message property with the job's claim and options. Its values are plain, in case a project serializes a request.
JOB_PROPERTY = "pgbroker_job"

#: The attribute of an ``ExceptionInfo`` or an ``Ignore`` that holds a ``Finished``.
REPORT = "pgbroker_report"


class _RunningTask:
    """The task that is running in this thread. It has no claim if it came from another broker."""

    def __init__(self, request: Any) -> None:
        self.request = request
        claim, self.options = request.properties.get(JOB_PROPERTY, (None, None))
        self.claim = claim and ClaimedJob._make(claim)
        self.outer_scope, self.outer_secrets = active_scope.get(), active_secrets.get()
        self.sync_thread = SyncThread() if self.claim else None
        self.retry: TaskMessage | None = None
        #: The ``ExceptionInfo`` of a task that has ended with a retry.
        self.retry_info: Any = None
        self.has_successor = self.is_saved = False

    def hold(self, message: TaskMessage) -> bool:
        """Keep a retry that can be the job's next attempt."""
        is_first, self.has_successor = not self.has_successor, True
        if is_first and is_next_attempt(self.claim, self.options, self.request.retries, message):
            self.retry, self.is_saved = message, save_retry(self.claim, message, run_outside_transaction)
        return self.retry is message


_running: ContextVar[_RunningTask | None] = ContextVar("pgbroker_celery_task", default=None)


def connect_receivers() -> None:
    signals.task_prerun.connect(_enter)
    signals.task_postrun.connect(_leave)
    signals.task_failure.connect(_report_failure)
    signals.task_retry.connect(_report_retry)
    filter_celerys_records()


def describe_failure(error: BaseException, traceback: str | None = None, *, is_requeued: bool = False) -> Finished:
    """Pass the ``traceback`` of an exception that has lost its frames on the way from another process."""
    if is_requeued:
        return Finished.of(Outcome.SNOOZED, JobState.PENDING)
    record = record_error(error)
    record = record._replace(traceback=sanitise_text(traceback, TRACEBACK_LIMIT)) if traceback else record
    reason = f"not retried: {NO_RETRY_REASON}"
    return Finished.of(Outcome.FAILED, JobState.DEAD, error=record, reason=reason)


def _enter(task: Any, **_: Any) -> None:
    if _running.get() is None and task.request.properties:  # An eager task has none.
        _running.set(running := _RunningTask(task.request))
        deferred_messages.set([])
        running_call.set(read_call(task.name, vars(task.request)))
        active_secrets.set(watch_request(find_secrets(None), task.name, vars(task.request)))
        redact_log_records()
        if running.claim:
            hold_message.set(running.hold)
            enter_job(running.claim)


def _find_running(request: Any) -> _RunningTask | None:
    running = _running.get()
    return running if running and running.request is request else None


def _leave(task: Any, retval: Any = None, **_: Any) -> None:
    if (running := _find_running(task.request)) is None:
        return
    _running.set(None)
    running_call.set(None)
    hold_message.set(None)
    # A retry is left if the task caught the exception of retry(), or passed throw=False.
    messages = filter(None, [running.retry, *(deferred_messages.get() or ())])
    deferred_messages.set(None)
    try:
        for message in messages:
            publish(message)
    except Exception as error:  # Celery believes that they were sent, and only logs the errors of receivers.
        if carrier := running.retry_info or (isinstance(retval, Ignore) and retval):
            vars(carrier)[REPORT] = describe_failure(error)
            task.backend.mark_as_failure(task.request.id, error, request=task.request)
        raise
    finally:
        active_secrets.set(running.outer_secrets)
        if running.claim:
            running_claim.set(None)
            active_scope.set(running.outer_scope)
            clean_up_connections()
        if running.sync_thread:
            running.sync_thread.close()


def _report_failure(sender: Any, exception: BaseException, einfo: Any = None, **_: Any) -> None:
    if einfo is not None and _find_running(sender.request):
        error = sys.exception() or exception  # Celery passes a substitute for an exception that it can't pickle.
        expected = describe_expected(sender, error, sender.request.retries)
        vars(einfo)[REPORT] = Finished.of(result=expected) if expected else describe_failure(error)


def _report_retry(request: Any, einfo: Any = None, reason: Any = None, **_: Any) -> None:
    """The main process sends this signal too, when it retries a task whose child process was lost."""
    running = _find_running(request)
    if einfo is None:
        return
    if running:
        running.retry_info = einfo
    if JOB_PROPERTY not in (request.properties or {}):
        vars(einfo)[REPORT] = Finished.of(Outcome.FAILED if running else Outcome.LOST, JobState.SCHEDULED)
    elif running and running.retry:
        result = decide_after_error(running.claim, make_directive(running.retry, reason.exc), 0, Exponential())
        vars(einfo)[REPORT], running.retry = Finished(result, retry=None if running.is_saved else running.retry), None
    elif running is None or running.has_successor:
        vars(einfo)[REPORT] = Finished.of(reason=RETRIED_AS_NEW_JOB)
