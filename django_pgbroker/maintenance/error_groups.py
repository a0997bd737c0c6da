"""Keep the groups of errors: count what acknowledges and verbs appended, forget what nobody has seen for long."""

from django_pgbroker.conf import get_settings
from django_pgbroker.maintenance.duty import MaintenanceTask, OnDemandTask, TickResult
from django_pgbroker.store.failures.error_groups import fold_error_deltas, prune_error_groups
from django_pgbroker.store.gateway import Gateway


class ErrorGrouper(OnDemandTask):
    """Counting here keeps acknowledges from meeting on the row of a group."""

    name = "error_grouper"
    interval_seconds = 5
    batch_size = 2000
    is_routine = True

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Count up to ``batch`` errors."""
        folded = fold_error_deltas(gateway, batch)
        return TickResult(folded, has_more=folded >= batch)


class ErrorPruner(MaintenanceTask):
    """A bounded past for error groups: as long as the history of the jobs that made them."""

    name = "error_pruner"
    interval_seconds = 600

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Forget up to ``batch`` groups."""
        days = get_settings().retention_days
        if days is None:
            return TickResult(0)
        pruned = prune_error_groups(gateway, days, batch)
        return TickResult(pruned, has_more=pruned >= batch)
