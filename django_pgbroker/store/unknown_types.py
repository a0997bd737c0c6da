"""Find, park and unpark the jobs of types that no live worker runs."""

from collections.abc import Iterable
from typing import NamedTuple

from django_pgbroker.domain.worker_status import LOST_AFTER_HEARTBEATS
from django_pgbroker.store.arrays import array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.live_workers import list_live_workers

#: The number of pending jobs scanned per queue. Only jobs at the head of a queue slow down claims.
_HEAD = 1_000

_MAX_CHECKED = 100_000


class MovedJobs(NamedTuple):
    """The number of jobs moved for one job type or queue."""

    name: str
    jobs: int


def park_unknown_jobs(gateway: Gateway, batch: int, declared: Iterable[str] = ()) -> list[MovedJobs]:
    """Park up to ``batch`` pending jobs whose type no worker has had for a minute. Return the counts by job type.

    Nothing is parked if there are no live workers. The job types in ``declared`` count as known, even if every worker
    excludes them.
    """
    params = {"batch": batch, "head": _HEAD, "declared": array_of_texts(declared)}
    return [MovedJobs(*row) for row in gateway.fetch("park_unknown_jobs", params)]


def wake_known_jobs(gateway: Gateway, batch: int) -> list[MovedJobs]:
    """Unpark up to ``batch`` jobs whose type a live worker now knows. Return the counts by queue."""
    return [MovedJobs(*row) for row in gateway.fetch("wake_known_jobs", {"batch": batch})]


class UnknownTypeRow(NamedTuple):
    """A job type that has waiting jobs, but that every live worker either excludes or doesn't know.

    ``waiting`` is a lower bound, because it only counts the rows that were scanned.
    """

    name: str
    waiting: int


class UnservedTypeRow(NamedTuple):
    """A queue, a job type and its number of waiting jobs among the rows that were scanned."""

    queue: str
    name: str
    waiting: int


def find_unserved_types(gateway: Gateway | CallerGateway, batch: int) -> list[UnservedTypeRow]:
    """Return the job types that live workers run, but not in the queue where their jobs wait. Most jobs first.

    The first ``batch`` jobs of each queue are scanned. Jobs that a pause or a restart holds back are left out.
    """
    rows = gateway.fetch("count_pending_types", {"batch": batch})
    workers = list_live_workers(gateway, {row[0] for row in rows}) if rows else []
    return [
        UnservedTypeRow(queue, name, waiting)
        for type_id, queue, name, waiting in rows
        if (knowing := [each for each in workers if type_id in each.job_type_ids])
        and not any(queue in each.open_queues or queue in each.held_queues for each in knowing)
    ]


def find_unknown_types(
    gateway: Gateway | CallerGateway, batch: int, *, only_parked: bool = False
) -> list[UnknownTypeRow]:
    """Return the job types with waiting jobs that no live worker runs, most jobs first. Empty if there are no workers.

    Up to ``batch`` jobs are scanned in each queue, and among the parked jobs of each type.
    """
    params = {"batch": batch, "head": 0 if only_parked else batch, "lost_after": float(LOST_AFTER_HEARTBEATS)}
    return [UnknownTypeRow(*row) for row in gateway.fetch("find_unknown_types", params)]


def find_undeclared_types(gateway: CallerGateway, declared: Iterable[str]) -> list[str]:
    """Return the job types with waiting jobs that are not in ``declared`` and that no live worker runs.

    Unlike ``find_unknown_types()``, this needs no live worker, and also scans the next scheduled jobs of each queue.
    """
    params = {"declared": array_of_texts(declared), "head": _HEAD, "lost_after": float(LOST_AFTER_HEARTBEATS)}
    return [name for (name,) in gateway.fetch("find_undeclared_types", params)]


def count_undeclared_tasks(gateway: CallerGateway, declared: Iterable[str]) -> list[tuple[str, int, bool]]:
    """Return each type of unfinished Celery tasks that isn't ``declared``, its count, and if a live worker has it."""
    params = {"declared": array_of_texts(declared), "lost_after": float(LOST_AFTER_HEARTBEATS), "most": _MAX_CHECKED}
    return sorted(gateway.fetch("count_undeclared_tasks", params))
