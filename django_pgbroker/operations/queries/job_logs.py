"""Read and follow the log of a job, and get the stack of its running handler."""

import time
from collections.abc import Iterator
from typing import Any

from django.db.models import Q, QuerySet

from django_pgbroker.domain.errors import ActionRefused
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Job, JobLog
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.queries.celery_workers import is_run_by_celery
from django_pgbroker.runtime.db.listener import cancel_payload
from django_pgbroker.runtime.db.notifier import notify_each_on_commit
from django_pgbroker.store import job_logs
from django_pgbroker.store.errors import wrapping_database_errors

_PAGE_SIZE = 500
_FOLLOW_SECONDS = 0.5
_STACK_POLL_SECONDS = 0.1

#: How long to wait for a stack after the heartbeat that must have fetched the request.
_STACK_SECONDS = 3.0


def _lines_of(job_id: int, database: str, *, is_stack: bool = False) -> QuerySet[Any, Any]:
    return JobLog.objects.using(database).filter(job_id=job_id, is_stack=is_stack).order_by("lease_token", "number")


def read_latest_records(job_id: int, database: str, limit: int) -> list[JobLog]:
    """Return the newest records, oldest first."""
    return list(_lines_of(job_id, database).reverse()[:limit])[::-1]


def read_latest_stack(job_id: int, database: str) -> JobLog | None:
    stack: JobLog | None = _lines_of(job_id, database, is_stack=True).last()
    return stack


def read_records(job_id: int, database: str, *, follow: bool = False) -> Iterator[JobLog]:
    """Yield the records of all attempts. With ``follow``, wait for more until the job has finished."""
    after = Q()
    was_live = follow
    while True:
        is_live = follow and Job.objects.using(database).filter(pk=job_id).exists()
        while records := list(_lines_of(job_id, database).filter(after)[:_PAGE_SIZE]):
            yield from records
            token, number = records[-1].lease_token, records[-1].number
            after = Q(lease_token__gte=token) & (Q(lease_token__gt=token) | Q(number__gt=number))
        # An atomic job completes just before its last records are saved, so look once more.
        if not (is_live or was_live):
            return
        was_live = is_live
        time.sleep(_FOLLOW_SECONDS)


def is_running(job: Any) -> bool:
    return bool(job.state == JobState.RUNNING) and not getattr(job, "awaits_recovery", False)


def can_show_stack(job: Any) -> bool:
    return is_running(job) and not is_run_by_celery(job, job.worker)


def request_stack(job: Any) -> None:
    """Ask a running job's worker to save the handler's stack. The request is sent when the transaction commits.

    Raises:
        ActionRefused: The job is not running, or is a task in Celery's worker.
        BrokerDatabaseError: The request could not be stored.
    """
    if not is_running(job):
        state = "awaiting recovery" if job.state == JobState.RUNNING else JobState(job.state).label
        raise ActionRefused(f"Job {job.pk} is {state}. Only a running job has a stack.")
    if not can_show_stack(job):
        raise ActionRefused(f"Job {job.pk} is running in Celery's worker, which can't show a task's stack.")
    gateway = open_caller_gateway(job._state.db)
    with wrapping_database_errors(f"request the stack of job {job.pk}"), gateway.all_or_nothing(read_committed=True):
        job_logs.request_stack(gateway, job.worker_id, job.lease_token)
        notify_each_on_commit(gateway, [cancel_payload(job.pk)])


def fetch_stack(job: Any) -> JobLog:
    """Request the stack of a running job and wait for it. For any other job, return the last stack that was saved.

    Raises:
        ActionRefused: There is no such stack, or the worker did not reply.
    """
    database = job._state.db
    previous = read_latest_stack(job.pk, database)
    if previous and not is_running(job):
        return previous
    request_stack(job)
    until = time.monotonic() + (job.worker.heartbeat_seconds if job.worker else 0) + _STACK_SECONDS
    while time.monotonic() < until:
        time.sleep(_STACK_POLL_SECONDS)
        is_held = Job.objects.using(database).filter(pk=job.pk, lease_token=job.lease_token).exists()
        if (stack := read_latest_stack(job.pk, database)) and stack != previous:
            return stack
        if not is_held:
            raise ActionRefused(f"Attempt {job.attempt} of job {job.pk} ended before its stack could be read.")
    raise ActionRefused(
        f"The worker of job {job.pk} sent no stack. The handler has not started yet, or the worker is frozen "
        "or is pgbroker_run. Run `manage.py pgbroker_workers list` to check on it."
    )
