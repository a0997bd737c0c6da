"""Call ``RETENTION["before_drop"]`` before an old partition is dropped."""

import logging
from datetime import UTC, datetime

from django.db import connections

from django_pgbroker import telemetry
from django_pgbroker.plugins import load_drop_hook
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.partitions import OldPartition
from django_pgbroker.store.retention import drop_partition, reserve_partition

_EARLIEST = datetime.min.replace(tzinfo=UTC)


def drop_after_hook(gateway: Gateway, partition: OldPartition, days: int, path: str) -> bool:
    """Call the hook, and drop the partition if it returns. Return whether the partition was dropped.

    The partition stays reserved until it is gone. Otherwise a second call could read an empty range and overwrite the
    first call's copy.
    """
    with reserve_partition(gateway, partition, days) as is_reserved:
        return is_reserved and _call_hook(path, gateway.alias, partition) and drop_partition(gateway, partition, days)


def _call_hook(path: str, alias: str, partition: OldPartition) -> bool:
    try:
        load_drop_hook(path)(
            database=alias,
            table=f"pgbroker.{partition.parent}",
            partition=partition.name,
            start=partition.lower or _EARLIEST,
            end=partition.upper or _EARLIEST,
        )
    except Exception as error:
        # Raising would keep `pgbroker_reaper --once` from running the tasks after this one.
        telemetry.emit(
            logging.ERROR,
            "retention.hook_failed",
            f"The before_drop hook raised {type(error).__name__}. The partition is kept and will be retried.",
            exc_info=error,
            partition=partition.name,
        )
        return False
    finally:
        # An open cursor would block the drop, and an idle connection may be dead by the next call.
        for connection in connections.all(initialized_only=True):
            if not connection.in_atomic_block:
                connection.close()
    return True
