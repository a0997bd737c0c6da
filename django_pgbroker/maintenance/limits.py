"""Tasks for limits and fair queues: wake parked jobs, index the jobs of fair queues, and delete unused keys."""

from collections import Counter

from django_pgbroker.maintenance.base import MaintenanceTask, OnDemandTask, TickResult
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.limits.admission import (
    find_awaited_keys,
    prune_limit_keys,
    read_woken,
    send_wake_parked_jobs,
    wake_misplaced_jobs,
)
from django_pgbroker.store.limits.deduplication import PrunePosition, prune_keys


class LimitSweeper(OnDemandTask):
    """Wake parked jobs whose limit has capacity again for a reason other than an acknowledgement.

    For example, the job ahead of them was reclaimed, cancelled or expired, or an operator raised or replaced the limit.
    """

    name = "limit_sweeper"
    interval_seconds = 1
    batch_size = 2000
    scans_jobs = True
    is_routine = True
    # Workers wait for these keys, so they are locked in one round trip, where a frozen process can't keep them.
    in_transaction = False

    def __init__(self) -> None:
        self._after = 0

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Check the next ``batch`` keys that have parked jobs."""
        keys = find_awaited_keys(gateway, self._after, batch)
        self._after = keys.ids[-1] if len(keys.ids) == batch else 0
        woken = Counter(wake_misplaced_jobs(gateway, keys, batch) if keys.ids else ())
        if keys.with_room:
            with gateway.pipelined_transaction():
                cursor = send_wake_parked_jobs(gateway, keys.with_room)
            woken.update(read_woken(cursor))
        return TickResult(woken.total(), woken_queues=frozenset(woken))


class LimitKeyPruner(MaintenanceTask):
    """Delete the limit and sequence keys that are no longer in use."""

    name = "limit_key_pruner"
    interval_seconds = 60
    is_routine = True
    in_transaction = False

    def __init__(self) -> None:
        self._after = 0

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        deleted, self._after = prune_limit_keys(gateway, self._after, batch, self.interval_seconds)
        return TickResult(deleted, has_more=self._after > 0)


class FairIndexer(OnDemandTask):
    """Make jobs visible to fair claims if their transaction was open while their queue became fair."""

    name = "fair_indexer"
    interval_seconds = 5
    scans_jobs = True

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Check the first ``batch`` pending jobs of each fair queue."""
        indexed: dict[str, int] = dict(gateway.fetch("index_fair_heads", {"batch": batch}))
        return TickResult(sum(indexed.values()), woken_queues=frozenset(indexed))


class JobKeyPruner(MaintenanceTask):
    """Delete free deduplication keys and old enqueue counts. This only saves space, as both are ignored anyway."""

    name = "job_key_pruner"
    interval_seconds = 60
    batch_size = 5_000
    is_routine = True

    def __init__(self) -> None:
        self._position: PrunePosition | None = None

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Check the next ``batch`` keys, and delete up to ``batch`` counts."""
        keys, self._position = prune_keys(gateway, self._position or PrunePosition(), batch)
        counts = gateway.execute("prune_enqueue_counts", {"batch": batch})
        return TickResult(keys + counts, has_more=self._position is not None or counts >= batch)
