"""Lock the jobs that an action applies to, and find where a bulk action starts and ends."""

from collections.abc import Collection, Iterable
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.domain.states import JobState
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway, Gateway, Row


class LockedJob(NamedTuple):
    """A job whose row the caller's transaction has locked."""

    id: int
    state: JobState
    queue: str
    tenant: str
    job_type: str
    priority: int


class Cutoff(NamedTuple):
    """The jobs that existed when a bulk action began: live IDs up to ``job_id``, and jobs finished before ``at``."""

    job_id: int
    at: datetime


def lock_jobs(gateway: CallerGateway, ids: Collection[int]) -> list[LockedJob]:
    """Lock live and archived jobs. IDs that are missing from the result don't exist.

    This takes two statements, so that the second finds a job that finishes while the first is waiting for it.
    """
    locked = _read_locked_jobs(gateway.fetch("lock_jobs", {"ids": array_of_integers(ids)}))
    missing = set(ids) - {job.id for job in locked}
    if missing:
        locked += _read_locked_jobs(gateway.fetch("lock_archived_jobs", {"ids": array_of_integers(sorted(missing))}))
    return locked


def find_existing(gateway: CallerGateway | Gateway, ids: Iterable[int]) -> list[int]:
    """Return the IDs that belong to a live or archived job."""
    return [int(job_id) for (job_id,) in gateway.fetch("find_existing_jobs", {"ids": array_of_integers(sorted(ids))})]


def find_cutoff(gateway: CallerGateway) -> Cutoff:
    [row] = gateway.fetch("find_cutoff")
    return Cutoff._make(row)


def find_bulk_progress(gateway: CallerGateway, target: str) -> tuple[int, int]:
    """Return the last ID that a bulk action reached and the number of jobs it changed, according to the audit log.

    ``target`` is JSON text that is contained in the target of each of the action's entries.
    """
    [(reached, changed)] = gateway.fetch("find_bulk_progress", {"target": target})
    return int(reached), int(changed)


def _read_locked_jobs(rows: Iterable[Row]) -> list[LockedJob]:
    return [LockedJob(job_id, JobState(state), *rest) for job_id, state, *rest in rows]
