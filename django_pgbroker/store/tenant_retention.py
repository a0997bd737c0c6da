"""Delete the history of some tenants row by row: above a quota, and in the old partitions that a legal hold keeps."""

from collections.abc import Sequence
from typing import NamedTuple

from django_pgbroker.domain.validation import MAX_ID
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.partitions import OldPartition
from django_pgbroker.store.personal_data.holds import find_holds


def split_by_hold(
    gateway: Gateway | CallerGateway, partitions: Sequence[OldPartition]
) -> tuple[list[OldPartition], list[OldPartition]]:
    """Return the partitions that can be dropped, and those that have rows of a tenant under a legal hold."""
    if not partitions or not find_holds(gateway):
        return list(partitions), []
    held = [each for each in partitions if gateway.fetch("is_partition_held", each._asdict())[0][0]]
    return [each for each in partitions if each not in held], held


def delete_unheld_rows(gateway: Gateway, partition: OldPartition, after: int, batch: int) -> tuple[int, int | None]:
    """Check the next ``batch`` rows. Return the number of jobs affected, and the last job ID or ``None`` at the end.

    Use a separate transaction for each call, and call ``lock_holds()`` first.
    """
    params = {**partition._asdict(), "after": after, "batch": batch}
    is_execution = partition.parent == "execution"
    last_id, ids = gateway.fetch_one("find_unheld_executions" if is_execution else "lock_unheld_jobs", params)
    if ids and is_execution:
        gateway.execute("trim_executions", {"ids": array_of_integers(ids), "upper": partition.upper})
    elif ids:
        gateway.execute("purge_jobs", {"ids": array_of_integers(ids), "results_of": "{}", "errors_of": "{}"})
    return len(ids), last_id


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
