"""Store a task's retry as the next attempt of its job. The job's cursor holds what the retry changed in the message."""

import json
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Any

from celery.exceptions import SoftTimeLimitExceeded
from django.db import transaction

from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.connections import Use
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.names import task_tag
from django_pgbroker.contrib.celery.publishing import publish
from django_pgbroker.domain.directives import Retry, RetryOfCause
from django_pgbroker.domain.failures.tracebacks import quote_error
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.models import Execution, JobStep
from django_pgbroker.operations.actions.jobs import discard_jobs
from django_pgbroker.operations.queries.tags import jobs_for
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.progress import CURSOR, record_cursor

RETRIED_AS_NEW_JOB = "retried as a new job"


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


def is_next_attempt(claim: ClaimedJob, options: list[Any], retries: int, message: TaskMessage) -> bool:
    is_retry: bool = message.headers["retries"] > retries
    return is_retry and list_job_options(message) == options and claim.attempt < claim.max_attempts


def save_retry(claim: ClaimedJob, retry: TaskMessage, use: Use[bool]) -> bool:
    """Try to commit a retry before ``retry()`` returns, in case the process dies before the task has ended."""
    alias, cursor = get_settings().database_of_id(claim.id), json.dumps(make_cursor(claim, {}, retry))
    try:
        return use(lambda: record_cursor(CallerGateway(alias), claim.id, claim.lease_token, cursor))
    except SoftTimeLimitExceeded:
        raise
    except Exception:  # A backend can raise anything while it logs in. The retry is saved when the task ends.
        return False


def send_saved_retry(job_id: int) -> bool:
    """Replace a dead letter with the retry that its last attempt has saved. Return whether there was one."""
    alias = get_settings().database_of_id(job_id)
    token = Execution.objects.using(alias).filter(job_id=job_id).order_by("-lease_token").values("lease_token")[:1]
    step = JobStep.objects.using(alias).filter(job_id=job_id, name=CURSOR, lease_token=token).first()
    if step is None or "task_id" not in step.result:
        return False
    retry = TaskMessage.from_arguments(step.result)
    with transaction.atomic(alias):
        is_sent = any(each.id > job_id for each in jobs_for(task_tag(retry.task_id)) if each.using == alias)
        if discard_jobs(job_id, actor="celery", reason=RETRIED_AS_NEW_JOB, using=alias).changed and not is_sent:
            publish(retry)
    return True


def make_cursor(claim: ClaimedJob, arguments: Mapping[str, str], retry: TaskMessage) -> dict[str, Any]:
    changed = {name: value for name, value in retry.to_arguments().items() if value != arguments.get(name)}
    return {"attempt": claim.attempt, **changed}


def make_directive(retry: TaskMessage, cause: BaseException | None) -> Retry:
    now = datetime.now(UTC)
    delay = max(((retry.eta or now) - now).total_seconds(), 0)
    directive = Retry(delay) if cause is None else RetryOfCause(delay, quote_error(cause))
    directive.__cause__ = cause
    return directive
