"""Store a task's retry as the next attempt of its job. The job's cursor holds what the retry changed in the message."""

from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Any

from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.domain.directives import Retry
from django_pgbroker.domain.failures.tracebacks import quote_error
from django_pgbroker.domain.records import ClaimedJob


def read_attempt(claim: ClaimedJob, arguments: Mapping[str, str], read_cursor: Callable[[], Any]) -> TaskMessage:
    """Return the message of the current attempt."""
    # A redrive starts over with the original message, so the cursor is only current once an attempt has retried.
    retried = read_cursor() if claim.attempt - claim.deaths > 1 else None
    if retried is None or retried["attempt"] >= claim.attempt:
        retried = {"attempt": 0}
    message = TaskMessage.from_arguments({**arguments, **retried})
    was_requeued = bool(claim.suspicion or claim.interruptions or claim.snoozes)
    message.properties["delivery_info"]["redelivered"] = claim.attempt > retried["attempt"] + 1 or was_requeued
    return message


def list_job_options(message: TaskMessage) -> list[Any]:
    """Return what all attempts of a job share. A retry that changes any of it needs a job of its own."""
    return [message.task_id, message.queue, message.priority, message.time_limits[0]]


def make_cursor(claim: ClaimedJob, arguments: Mapping[str, str], retry: TaskMessage) -> dict[str, Any]:
    changed = {name: value for name, value in retry.to_arguments().items() if value != arguments[name]}
    return {"attempt": claim.attempt, **changed}


def make_directive(retry: TaskMessage, cause: BaseException | None) -> Retry:
    now = datetime.now(UTC)
    directive = Retry(max(((retry.eta or now) - now).total_seconds(), 0), "" if cause is None else quote_error(cause))
    directive.__cause__ = cause
    return directive
