"""Create history partitions in advance."""

from functools import partial

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.maintenance.duty import MaintenanceTask, TickResult
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.partitions import ensure_partitions


class Partitioner(MaintenanceTask):
    """Create the history partitions for the coming days, so that no row lands in a default partition."""

    name = "partitioner"
    interval_seconds = 3600
    # Attaching a partition locks the default partition, so each one is committed separately.
    in_transaction = False

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Create all missing partitions, regardless of ``batch``."""
        settings = get_settings()
        created = ensure_partitions(gateway, settings.partition_period, settings.partition_days_ahead)
        report = partial(telemetry.info, "partition.created", "Created history partitions.", names=",".join(created))
        return TickResult(len(created), reports=(report,) if created else ())
