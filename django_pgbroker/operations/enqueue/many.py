"""Enqueue many jobs with a few statements."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from asgiref.sync import sync_to_async

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import InvalidOption, PgbrokerError
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.options import JobOptions
from django_pgbroker.operations.enqueue.api import bind_dict, enqueue_jobs
from django_pgbroker.operations.enqueue.prepare import prepare_job
from django_pgbroker.operations.enqueue.routing import can_share_connection
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.signatures import Signature, show_step
from django_pgbroker.registry import JobType


def enqueue_many(signatures: Iterable[Signature], *, using: str | None = None) -> list[JobHandle]:
    """Enqueue many jobs, of any types, and return their handles in the same order.

    The jobs are stored in your current transaction, if there is one. Jobs with the same queue, priority and start time
    are claimed in the order given. If an item is invalid, nothing is stored, and the exception's message and `index`
    attribute give its position. Raises the same exceptions as `enqueue()`.

    Args:
        signatures: Any iterable of signatures, such as `handler.s(...)` or `handler.using(...).s(...)`.
        using: The database alias for signatures that do not set one. All jobs must use the same alias.

    Examples:
        ```python
        enqueue_many([charge.s(order_id=42), send_receipt.using(delay=60).s(order_id=42)])
        ```
    """

    def prepare(index: int, item: Signature) -> NewJob:
        if not isinstance(item, Signature):
            raise InvalidOption(f"Expected a signature, such as handler.s(...), got {show_step(item)}.")
        return prepare_job(item.job_type, item.arguments, item.options, item.using or using, item=index)

    return enqueue_each(signatures, prepare)


async def aenqueue_many(signatures: Iterable[Signature], *, using: str | None = None) -> list[JobHandle]:
    """Async version of `enqueue_many()`."""
    return await sync_to_async(enqueue_many, thread_sensitive=True)(signatures, using=using)


def enqueue_dicts(
    job_type: JobType, arguments: Iterable[Mapping[str, Any]], options: JobOptions, using: str | None
) -> list[JobHandle]:
    """Enqueue a job of one type for each dict of arguments."""
    return enqueue_each(
        arguments, lambda index, values: prepare_job(job_type, bind_dict(job_type, values), options, using, item=index)
    )


def enqueue_each[T](items: Iterable[T], prepare: Callable[[int, T], NewJob]) -> list[JobHandle]:
    """Prepare all items, then enqueue them together. An error names the index of its item."""
    if isinstance(items, Mapping | str | bytes) or not isinstance(items, Iterable):
        raise InvalidOption(
            f"enqueue_many() requires a list or another iterable, got {type(items).__name__}. "
            "For one job, use enqueue()."
        )
    jobs: list[NewJob] = []
    for index, item in enumerate(items):
        try:
            job = prepare(index, item)
            if jobs and job.using != jobs[0].using and not can_share_connection(job, jobs[0]):
                raise InvalidOption(
                    f"This job uses database {job.using!r}, but the first uses {jobs[0].using!r}. Call enqueue_many() "
                    "once for each database."
                )
        except PgbrokerError as error:
            error.index = index
            raise
        jobs.append(job)
    if len({job.using for job in jobs}) > 1:
        jobs = [job._replace(using=get_settings().database) for job in jobs]
    return enqueue_jobs(jobs, is_project_call=True)
