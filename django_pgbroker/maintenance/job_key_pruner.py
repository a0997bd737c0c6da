"""Delete free deduplication keys and old enqueue counts."""

from django_pgbroker.maintenance.duty import MaintenanceTask, TickResult
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.limits.deduplication import PrunePosition, prune_keys
from django_pgbroker.store.limits.quotas import prune_enqueue_counts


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
        counts = prune_enqueue_counts(gateway, batch)
        return TickResult(keys + counts, has_more=self._position is not None or counts >= batch)
