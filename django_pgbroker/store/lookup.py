"""Look up a live or finished job."""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.domain.progress import Progress
from django_pgbroker.domain.states import JobState
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway


@dataclass(frozen=True)
class FoundJob:
    """The state and result of a job.

    Args:
        result: JSON text, or ``None`` if no result is stored.
        reason: Why the job was cancelled, expired or became a dead letter, or why its result wasn't stored.
    """

    state: JobState
    job_type: str
    result: str | None
    reason: str | None
    error_class: str | None
    error_message: str | None


def find_job(gateway: CallerGateway, job_id: int) -> FoundJob | None:
    """Return a live or archived job, or ``None``. It is one statement, so a job that finishes isn't missed."""
    for state, *rest in gateway.fetch("find_job", {"id": job_id}):
        return FoundJob(JobState(state), *rest)
    return None


class JobSummary(NamedTuple):
    id: int
    state: JobState
    created_at: datetime
    job_type: str
    tenant: str


def find_job_summaries(gateway: CallerGateway, ids: Iterable[int]) -> list[JobSummary]:
    rows = gateway.fetch("find_job_summaries", {"ids": array_of_integers(ids)})
    return [JobSummary(job_id, JobState(state), *rest) for job_id, state, *rest in rows]


def find_progress(gateway: CallerGateway, job_id: int) -> Progress | None:
    """Return the last saved progress of a job."""
    return next((Progress(*row) for row in gateway.fetch("find_job_progress", {"id": job_id})), None)


def inspect_visibility(gateway: CallerGateway, job_id: int) -> tuple[bool, str]:
    """Return whether the current transaction has written the job, and its isolation level."""
    if not gateway.is_in_transaction:
        return False, "read committed"
    [(is_uncommitted, isolation)] = gateway.fetch("inspect_job_visibility", {"id": job_id})
    return is_uncommitted, isolation
