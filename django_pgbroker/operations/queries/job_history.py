"""Read a job's history without the models, for code that can be imported while apps are still loading."""

from collections.abc import Callable
from datetime import UTC, datetime

from django.db import DatabaseError, InterfaceError

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import JobNotFound
from django_pgbroker.domain.forwarding import read_envelope
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.states import JobState
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.enqueue.forwarded_jobs import find_real_history
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.store.errors import wrap_database_error
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.job_queries import (
    JobHistory,
    Run,
    find_enqueue_time,
    find_job_history,
    find_job_summaries,
    find_transaction_id,
    find_transaction_status,
)

__all__ = [
    "JobHistory",
    "derive_history",
    "read_enqueue_time",
    "read_forwarded_headers",
    "read_history",
    "read_open_transaction",
    "read_tenant",
    "read_transaction_status",
]


def read_history(handle: JobHandle) -> JobHistory | None:
    """Return the job and its executions, or ``None`` if it doesn't exist."""
    return _read(find_real_history, handle)


def read_forwarded_headers(handle: JobHandle) -> str | None:
    """Return the headers that a forwarding job has for the real job, or ``None`` for any other job."""
    history = _read(find_job_history, handle) if get_settings().has_several_databases else None
    return read_envelope(history.headers).get("headers") if history else None


def derive_history(claim: ClaimedJob, job_type: str, worker_id: int | None) -> JobHistory | None:
    """Return the history of a job that is running for the first time, without a query. Otherwise return ``None``."""
    if not (claim.first_run and claim.version and claim.arguments and worker_id):
        return None
    created_at, leased_at = (datetime.fromtimestamp(time, UTC) for time in claim.first_run)
    return JobHistory(
        claim.id, [Run(worker_id, leased_at)], JobState.RUNNING, job_type, created_at, None, None, claim.version,
        claim.arguments, claim.headers, claim.correlation_id,
    )  # fmt: skip


def read_enqueue_time(handle: JobHandle) -> datetime | None:
    """Return when the job was enqueued, or ``None`` if it doesn't exist."""
    if time := _read(find_enqueue_time, handle):
        return time
    history = _read(find_job_history, handle)
    return history.created_at if history else None


def read_tenant(handle: JobHandle) -> str:
    """Return the name of the job's tenant, or raise ``JobNotFound``."""
    for job in _read(lambda gateway, job_id: find_job_summaries(gateway, [job_id]), handle):
        return job.tenant
    raise JobNotFound(f"Job {handle.id} does not exist.")


def read_open_transaction(alias: str) -> str | None:
    """Return the ID of the caller's transaction, if it has written anything."""
    gateway = open_caller_gateway(alias)
    return find_transaction_id(gateway) if gateway.is_in_transaction and not get_settings().inline else None


def read_transaction_status(alias: str, transaction_id: str) -> str | None:
    """Return ``in progress``, ``committed`` or ``aborted``, or ``None`` if the transaction is too old."""
    return find_transaction_status(open_caller_gateway(alias), transaction_id)


def _read[T](find: Callable[[CallerGateway, int], T], handle: JobHandle) -> T:
    try:
        return find(open_caller_gateway(handle.using), handle.id)
    except (DatabaseError, InterfaceError) as error:
        raise wrap_database_error(error, f"look up job {handle.id}") from error
