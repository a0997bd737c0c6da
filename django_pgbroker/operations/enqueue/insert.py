"""Insert new jobs in batches, with their dependencies and run group membership."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import islice

from django.db import IntegrityError

from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.workflows.dependencies import NO_LINKS
from django_pgbroker.operations.enqueue.dependencies import check_links, check_names, explain_taken_name, scope_of
from django_pgbroker.runtime.names import create_missing_names
from django_pgbroker.store.enqueue import insert_jobs
from django_pgbroker.store.errors import (
    EnqueueConflict,
    find_constraint,
)
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.dependencies import link_jobs

#: The limits of one insert statement. Parsing JSON can take PostgreSQL 80 times the size of the text in memory.
BATCH_JOBS = 5_000
BATCH_CHARACTERS = 4 * 1024 * 1024


def insert_new_jobs(gateway: CallerGateway, jobs: Sequence[NewJob]) -> list[int]:
    """Check and insert all jobs or none, and return their IDs."""
    batches = [[*jobs]] if len(jobs) == 1 else list(_split(jobs))
    if len(batches) == 1 and all(job.links is None for job in jobs):
        return _insert(gateway, jobs)
    with refusing_taken_names(gateway, jobs), gateway.in_one_savepoint():
        return [job_id for batch in batches for job_id in _store_batch(gateway, batch)]


@contextmanager
def refusing_taken_names(gateway: CallerGateway, jobs: Sequence[NewJob]) -> Iterator[None]:
    """Raise ``NameTaken`` if the block can't store the name or key of a job."""
    if not gateway.uses_savepoints:
        check_names(gateway, jobs)
    try:
        yield
    except IntegrityError as error:
        refusal = explain_taken_name(gateway, find_constraint(error), jobs)
        if refusal is None:
            raise
        raise refusal from error


def may_be_refused_halfway(jobs: Sequence[NewJob]) -> bool:
    """Return whether the dependencies of some jobs can only be checked after others are inserted."""
    return len(jobs) > 1 and any(scope_of(job) for batch in islice(_split(jobs), 1, None) for job in batch)


def _split(jobs: Sequence[NewJob]) -> Iterator[list[NewJob]]:
    """Split jobs into batches that have the same effect as enqueueing their jobs one at a time.

    A job starts a new batch if it refers to a name given in the current one, or has a different scope. Either way, its
    checks must see the earlier jobs in the database.
    """
    batch: list[NewJob] = []
    names: set[str | None] = set()
    scope, size = None, 0
    for job in jobs:
        starts_batch = len(batch) == BATCH_JOBS or size > BATCH_CHARACTERS
        own_scope = scope_of(job)
        if own_scope is not None:
            starts_batch |= scope not in (None, own_scope)
            starts_batch |= any(
                edge.target.name and edge.target.name in names for edge in (job.links or NO_LINKS).edges
            )
        if starts_batch:
            yield batch
            batch, names, scope, size = [], set(), None, 0
        batch.append(job)
        scope = own_scope or scope
        size += len(job.arguments) + len(job.headers or "")
        if job.links is not None:
            names |= {job.links.name, job.links.key}
    if batch:
        yield batch


def _store_batch(gateway: CallerGateway, batch: Sequence[NewJob]) -> list[int]:
    jobs, edges, failed = check_links(gateway, batch)
    ids = _insert(gateway, jobs)
    if any(job.links is not None for job in jobs):
        link_jobs(gateway, zip(ids, jobs, edges, strict=True), failed)
    return ids


def _insert(gateway: CallerGateway, jobs: Sequence[NewJob]) -> list[int]:
    if ids := insert_jobs(gateway, jobs):
        return ids
    names = create_missing_names(gateway, {job.spec for job in jobs})
    if ids := insert_jobs(gateway, jobs):
        return ids
    raise EnqueueConflict(
        f"This transaction took its snapshot before {names} existed. Roll back and retry the transaction."
    )
