"""Delete old statistics."""

from django_pgbroker.maintenance.duty import MaintenanceTask, TickResult
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.sampling import prune_stats


class StatPruner(MaintenanceTask):
    """Delete per-minute statistics after seven days."""

    name = "stat_pruner"
    interval_seconds = 600
    batch_size = 5000

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        pruned = prune_stats(gateway, batch)
        return TickResult(pruned, has_more=pruned >= batch)
