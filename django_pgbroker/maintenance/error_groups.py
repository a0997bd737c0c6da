"""Maintain error groups: aggregate new errors and delete old groups."""

from django_pgbroker.conf import get_settings
from django_pgbroker.maintenance.base import MaintenanceTask, OnDemandTask, TickResult
from django_pgbroker.store.failures.error_groups import aggregate_error_deltas, prune_error_groups
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.personal_data.holds import lock_holds


class ErrorAggregator(OnDemandTask):
    """Add new errors to their groups. Doing this here keeps acknowledgements from contending for a group's row."""

    name = "error_grouper"
    interval_seconds = 5
    batch_size = 2000
    is_routine = True

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        count = aggregate_error_deltas(gateway, batch)
        return TickResult(count, has_more=count >= batch)


class ErrorGroupPruner(MaintenanceTask):
    """Delete error groups that haven't been seen for as long as job history is kept."""

    name = "error_pruner"
    interval_seconds = 600

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        days = get_settings().retention_days
        if days is None:
            return TickResult(0)
        lock_holds(gateway)
        pruned = prune_error_groups(gateway, days, batch)
        return TickResult(pruned, has_more=pruned >= batch)
