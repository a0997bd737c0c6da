"""Describe the outcome of a task from another broker for the recorder."""

import time
from typing import Any, NamedTuple

from django_pgbroker.contrib.celery.brokers import SENT_HEADER
from django_pgbroker.contrib.celery.consumer.link import Finished
from django_pgbroker.contrib.celery.job_types import read_keep
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.domain.records import ErrorRecord
from django_pgbroker.domain.states import FAILURES, JobState, Outcome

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


def copy_message(queue: str, received: Any) -> TaskMessage:
    """Copy a message of kombu, which has already decompressed it."""
    body = received.body
    if isinstance(body, bytes | bytearray | memoryview):
        body = bytes(body)
        body = body.decode() if body.isascii() else body
    headers = {name: value for name, value in received.headers.items() if name != "compression"}
    properties = {name: received.properties[name] for name in _KEPT_PROPERTIES if name in received.properties}
    return TaskMessage(queue, body, received.content_type, received.content_encoding, headers, properties)


def make_record(request: Any, queue: str, received_at: float, finished: Finished) -> Record:
    result, now, sent = finished.result, time.time(), request.request_dict.get(SENT_HEADER)
    outcome, state = result.outcome, result.next_state
    if outcome is Outcome.CANCELLED or (
        outcome is Outcome.LOST and state is JobState.PENDING and not finished.is_reported
    ):
        outcome, state = Outcome.INTERRUPTED, JobState.PENDING  # If it was revoked, task_revoked reports that.
    elif outcome in FAILURES and state is JobState.PENDING:
        state = JobState.SCHEDULED  # It counts as a retry.
    seconds = result.run_microseconds / 1e6 or max(now - (request.time_start or now), 0.0)
    due = sent if isinstance(sent, float) and 0 < sent < received_at else received_at
    due = max(due, request.eta.timestamp()) if request.eta else due
    # Plain numbers are faster to pickle.
    record = Record(queue, request.type, int(outcome), int(state), max(now - seconds - due, 0.0), seconds)
    keeps_success = getattr(request.task, "record_success", False) and read_keep(request.task) == "all"
    if state is JobState.DEAD or (state is JobState.COMPLETED and keeps_success):
        return record._replace(message=copy_message(queue, request.message), error=result.error, result=result.result)
    return record
