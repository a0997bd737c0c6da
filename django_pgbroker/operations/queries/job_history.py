"""Read a job's history without the models, for code that can be imported while apps are still loading."""

from collections.abc import Callable
from datetime import datetime

from django.db import DatabaseError, InterfaceError

from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.enqueue.forwarded_jobs import find_real_history
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.store.errors import wrap_database_error
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.job_queries import JobHistory, find_enqueue_time, find_job_history

__all__ = ["JobHistory", "read_enqueue_time", "read_history"]


def read_history(handle: JobHandle) -> JobHistory | None:
    """Return the job and its executions, or ``None`` if it doesn't exist."""
    return _read(find_real_history, handle)


def read_enqueue_time(handle: JobHandle) -> datetime | None:
    """Return when the job was enqueued, or ``None`` if it doesn't exist."""
    if time := _read(find_enqueue_time, handle):
        return time
    history = _read(find_job_history, handle)
    return history.created_at if history else None


def _read[T](find: Callable[[CallerGateway, int], T], handle: JobHandle) -> T:
    try:
        return find(open_caller_gateway(handle.using), handle.id)
    except (DatabaseError, InterfaceError) as error:
        raise wrap_database_error(error, f"look up job {handle.id}") from error
