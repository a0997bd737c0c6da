"""Leases that last for a job's whole timeout, for atomic jobs under ``REPEATABLE READ`` or ``SERIALIZABLE``.

Such a transaction cannot delete a row that was updated after its snapshot. So the lease is extended once before the
transaction starts, and heartbeats leave the row alone.
"""

from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.store.gateway import CallerGateway, Gateway


def extend_lease(gateway: CallerGateway, claim: ClaimedJob, lease_seconds: float) -> None:
    """Extend a lease until ``lease_seconds`` after the job's timeout. Do nothing if the lease is lost.

    This is for atomic jobs under ``REPEATABLE READ`` or ``SERIALIZABLE``, whose transaction cannot delete a row that
    was updated after its snapshot. The lease is extended once before the transaction starts, and heartbeats then leave
    the row alone.
    """
    gateway.execute("extend_lease", {"id": claim.id, "token": claim.lease_token, "lease_seconds": lease_seconds})


def expire_extended_leases(gateway: Gateway, lease_seconds: float) -> int:
    """Expire the extended leases of workers that sent no heartbeat for ``lease_seconds``, and return their number."""
    return gateway.execute("expire_extended_leases", {"lease_seconds": lease_seconds})


def archive_progress(gateway: CallerGateway, job_id: int) -> None:
    """Move progress that the completing transaction could not see to the archived job."""
    gateway.execute("archive_progress", {"id": job_id})
