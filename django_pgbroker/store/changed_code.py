"""Statements for a worker whose code differs from the code that enqueued a job."""

from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.store.gateway import CallerGateway


def find_job_age(gateway: CallerGateway, job_id: int) -> float:
    """Return the seconds since a live job was enqueued, or 0 if it has finished."""
    rows = gateway.fetch("find_job_age", {"id": job_id})
    return float(rows[0][0]) if rows else 0.0


def set_upcast_header(gateway: CallerGateway, claim: ClaimedJob, header: str) -> None:
    """Merge JSON text into the headers of a job, unless the claim has ended."""
    gateway.execute("set_upcast_header", {"id": claim.id, "token": claim.lease_token, "header": header})
