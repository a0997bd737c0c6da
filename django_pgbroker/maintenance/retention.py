"""Drop or detach old history partitions."""

import psycopg
from psycopg.errors import LockNotAvailable

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.maintenance.duty import MaintenanceTask, TickResult
from django_pgbroker.maintenance.retention_rules import AuditPruner, RetentionRules
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.retention import OldPartition, drop_partition, find_old_partitions, prune_default_rows

#: Lets other tasks run in between when there are many partitions to drop.
_PARTITIONS_A_TICK = 8


class Retention(MaintenanceTask):
    """Drop or detach old history partitions. Dead letters have their own partition, which is never dropped."""

    name = "retention"
    interval_seconds = 600
    batch_size = 5000
    # Dropping a partition blocks acknowledgements, so each one is committed separately.
    in_transaction = False

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Drop a few old partitions, and delete up to ``batch`` old rows from each default partition.

        Raises:
            psycopg.Error: A partition couldn't be dropped. Raised after pruning the default partitions.
        """
        policy = get_settings().retention_policy
        days = policy.partition_days
        if days is None:
            return TickResult(0)
        old = find_old_partitions(gateway, days)
        dropped, refusal = _drop(gateway, old[:_PARTITIONS_A_TICK], days, detach=policy.detach)
        # Do this last: a default partition that holds the whole history may be too large to scan before the timeout.
        pruned = prune_default_rows(gateway, days, batch) if policy.default_partition_days else 0
        if refusal is not None:
            raise refusal
        return TickResult(pruned + dropped, has_more=pruned >= batch or len(old) > _PARTITIONS_A_TICK)


def _drop(
    gateway: Gateway, partitions: list[OldPartition], days: int, *, detach: bool
) -> tuple[int, psycopg.Error | None]:
    """Return the number of partitions dropped, and the error of one that couldn't be dropped, if any."""
    dropped = 0
    refusal: psycopg.Error | None = None
    for partition in partitions:
        try:
            if drop_partition(gateway, partition, days, detach=detach):
                dropped += 1
                _tell(partition, days, detach=detach)
        except LockNotAvailable as error:
            # Let the runner retry after a backoff, because each wait for the lock blocks acknowledgements.
            return dropped, refusal or error
        except psycopg.Error as error:
            if gateway.connection.closed:
                raise
            refusal = error
    return dropped, refusal


def _tell(partition: OldPartition, days: int, *, detach: bool) -> None:
    telemetry.info(
        "retention.dropped",
        f"{'Detached' if detach else 'Dropped'} an expired history partition.",
        partition=partition.name,
        until=partition.upper,
        rows=partition.rows,
        bytes=partition.bytes,
        retention_days=days,
        is_detached=detach,
    )


RETENTION_TASKS: tuple[type[MaintenanceTask], ...] = (Retention, RetentionRules, AuditPruner)
