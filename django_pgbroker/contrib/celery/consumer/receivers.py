"""Receivers of Celery's task signals, in the process that runs the task.

They act for the job's tenant, and report what the worker's main process can't see: an error's frames, and a retry's
message. Celery returns the signal's ``ExceptionInfo`` to that process, so it carries the report.
"""

import sys
from contextvars import ContextVar
from typing import Any

from celery import signals

from django_pgbroker.contrib.celery.consumer.link import Finished
from django_pgbroker.contrib.celery.job_types import NO_RETRY_REASON
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.publishing import hold_message, publish
from django_pgbroker.contrib.celery.retries import list_job_options, make_directive
from django_pgbroker.domain.attempt_results import decide_after_error, record_error
from django_pgbroker.domain.failures.backoff import Exponential
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.runtime.running_job import enter_job, running_claim
from django_pgbroker.tenancy import active_scope

#: The message property with the job's claim and options. Its values are plain, in case a project serializes a request.
JOB_PROPERTY = "pgbroker_job"

#: The attribute of an ``ExceptionInfo`` that holds a ``Finished``.
REPORT = "pgbroker_report"


class _Attempt:
    """The job of the task that is running in this thread."""

    def __init__(self, request: Any, claim: ClaimedJob, options: list[Any]) -> None:
        self.request = request
        self.claim = claim
        self.options = options
        self.outer_scope = active_scope.get()
        self.retry: TaskMessage | None = None
        self.has_successor = False

    def hold(self, message: TaskMessage) -> bool:
        """Keep a retry that can be the job's next attempt."""
        is_next = list_job_options(message) == self.options and self.claim.attempt < self.claim.max_attempts
        is_held = is_next and not self.has_successor and message.headers["retries"] > self.request.retries
        if is_held:
            self.retry = message
        self.has_successor = True
        return bool(is_held)


_attempt: ContextVar[_Attempt | None] = ContextVar("pgbroker_celery_attempt", default=None)


def connect_receivers() -> None:
    signals.task_prerun.connect(_enter)
    signals.task_postrun.connect(_leave)
    signals.task_failure.connect(_report_failure)
    signals.task_retry.connect(_report_retry)


def read_claim(request: Any) -> ClaimedJob | None:
    """Return the claim of a task's ``request``, unless it is eager or came from another broker."""
    job = (request.properties or {}).get(JOB_PROPERTY)
    return ClaimedJob._make(job[0]) if job else None


def decide_failure(claim: ClaimedJob, error: BaseException) -> AttemptResult:
    reason = f"not retried: {NO_RETRY_REASON}"
    return AttemptResult(
        claim.id, claim.lease_token, Outcome.FAILED, JobState.DEAD, error=record_error(error), reason=reason
    )


def _enter(task: Any, **_: Any) -> None:
    request = task.request
    if _attempt.get() is None and (claim := read_claim(request)):
        _attempt.set(attempt := _Attempt(request, claim, request.properties[JOB_PROPERTY][1]))
        hold_message.set(attempt.hold)
        enter_job(claim)


def _find_attempt(request: Any) -> _Attempt | None:
    attempt = _attempt.get()
    return attempt if attempt and attempt.request is request else None


def _leave(task: Any, **_: Any) -> None:
    if (attempt := _find_attempt(task.request)) is None:
        return
    _attempt.set(None)
    hold_message.set(None)
    try:
        if attempt.retry:  # The task caught the exception of retry(), or passed throw=False.
            publish(attempt.retry)
    finally:
        running_claim.set(None)
        active_scope.set(attempt.outer_scope)


def _report_failure(sender: Any, exception: BaseException, einfo: Any, **_: Any) -> None:
    if attempt := _find_attempt(sender.request):
        # Celery passes a substitute for an exception that it can't pickle.
        vars(einfo)[REPORT] = Finished(decide_failure(attempt.claim, sys.exception() or exception))


def _report_retry(request: Any, einfo: Any, reason: Any = None, **_: Any) -> None:
    """The main process sends this signal too, when it retries a task whose child process was lost."""
    attempt = _find_attempt(request)
    if einfo is None or (claim := read_claim(request)) is None:
        return
    if attempt and attempt.retry:
        result = decide_after_error(claim, make_directive(attempt.retry, reason.exc), 0, Exponential())
        vars(einfo)[REPORT], attempt.retry = Finished(result, retry=attempt.retry), None
    elif attempt is None or attempt.has_successor:
        result = AttemptResult(claim.id, claim.lease_token, Outcome.COMPLETED, JobState.COMPLETED)
        vars(einfo)[REPORT] = Finished(result._replace(reason="retried as a new job"))
