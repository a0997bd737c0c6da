"""Renew the leases of running jobs."""

from collections.abc import Collection

from django_pgbroker.domain.records import ClaimedJob, RenewalReport
from django_pgbroker.store.arrays import array_of_booleans, array_of_integers
from django_pgbroker.store.gateway import Gateway

_ANSWERS = RenewalReport._fields


def renew_leases(
    gateway: Gateway, claims: Collection[ClaimedJob], begun: Collection[int], lease_seconds: float
) -> RenewalReport:
    """Renew leases for ``lease_seconds`` from now.

    Args:
        claims: At least one claim.
        started: The IDs of the jobs whose handler has started.

    Returns:
        The jobs that need attention. A ``busy`` job is locked and should be retried, a ``stale`` job has lost its
        lease, and a ``cancelled`` job should be stopped.
    """
    ordered = sorted(claims)
    params = {
        "ids": array_of_integers(claim.id for claim in ordered),
        "tokens": array_of_integers(claim.lease_token for claim in ordered),
        "begun": array_of_booleans(claim.id in begun for claim in ordered),
        "lease_seconds": lease_seconds,
    }
    rows = gateway.fetch("renew_leases", params)
    return RenewalReport(*(frozenset(job_id for job_id, answer in rows if answer == word) for word in _ANSWERS))
