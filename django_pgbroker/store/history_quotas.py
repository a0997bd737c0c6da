"""Delete the finished jobs that exceed a tenant's quota."""

from typing import NamedTuple

from django_pgbroker.domain.validation import MAX_ID
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import Gateway


class HistoryQuota(NamedTuple):
    tenant_id: int
    tenant: str
    max_jobs: int | None
    max_bytes: int | None


class QuotaScan(NamedTuple):
    """The position in a tenant's finished jobs, which are read newest first, and the totals so far."""

    tenant_id: int
    before: int = MAX_ID
    jobs: int = 0
    bytes: int = 0


def find_next_quota(gateway: Gateway, quotas: str | None, first_id: int) -> HistoryQuota | None:
    """Return the first tenant from ``first_id`` on that has a quota and no legal hold. ``quotas`` is JSON."""
    found = gateway.fetch("find_next_history_quota", {"quotas": quotas, "first": first_id})
    return HistoryQuota(*found[0]) if found else None


def delete_over_quota(gateway: Gateway, quota: HistoryQuota, scan: QuotaScan, batch: int) -> tuple[int, QuotaScan]:
    """Check the next ``batch`` jobs. Return the number deleted and the next position. Call ``lock_holds()`` first."""
    params = {**quota._asdict(), **scan._asdict(), "batch": batch, "policy": None}
    before, jobs, size, ids = gateway.fetch_one("lock_jobs_over_quota", params)
    if ids:
        gateway.execute("purge_jobs", {"ids": array_of_integers(ids), "results_of": "{}", "errors_of": "{}"})
    return len(ids), QuotaScan(scan.tenant_id + 1) if before is None else QuotaScan(scan.tenant_id, before, jobs, size)
