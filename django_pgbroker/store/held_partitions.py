"""Find the old partitions that a legal hold keeps, and delete other tenants' rows in them."""

from collections.abc import Sequence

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
