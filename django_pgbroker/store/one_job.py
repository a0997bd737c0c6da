"""Inspect and claim one job by its ID."""

from typing import NamedTuple

from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.states import JobState
from django_pgbroker.store.claim import read_claimed_jobs
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.limits.admission import send_admit_jobs


class JobStanding(NamedTuple):
    """The status of a job that is to be run manually. Times are epoch seconds on the database's clock."""

    state: JobState
    queue: str
    is_paused: bool
    job_type: str
    worker: str | None
    leased_at: float | None
    available_at: float | None
    finished_at: float | None
    is_expired: bool
    is_limited: bool


def find_job_standing(gateway: Gateway, job_id: int) -> JobStanding | None:
    """Return the status of a live or archived job, or ``None`` if it doesn't exist."""
    for state, *rest in gateway.fetch("find_job_standing", {"id": job_id}):
        return JobStanding(JobState(state), *rest)
    return None


def promote_one_job(gateway: Gateway, job_id: int) -> None:
    """Make a job pending now if it is scheduled."""
    gateway.execute("promote_one_job", {"id": job_id})


def claim_one_job(gateway: Gateway, job_id: int, worker_id: int, lease_seconds: float) -> ClaimedJob | None:
    """Claim one pending job. If that fails, return ``None``, and ``find_job_status()`` shows why.

    Call this in a transaction if a limit may apply to the job.
    """
    params = {"id": job_id, "lease_seconds": lease_seconds, "worker_id": worker_id}
    claims = read_claimed_jobs(gateway.send("claim_one_job", params))
    return next(iter(claims or read_claimed_jobs(send_admit_jobs(gateway, worker_id, lease_seconds).claims)), None)
