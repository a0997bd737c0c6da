"""Test the maintenance task that creates history partitions in advance."""

from django_pgbroker.maintenance.tables import Partitioner
from django_pgbroker.store.partitions import list_partitions


def test_missing_partition_is_recreated(gateway, rows):
    Partitioner().tick(gateway, batch=10)
    newest = max(
        (each for each in list_partitions(gateway) if each.parent == "execution" and not each.is_default),
        key=lambda each: each.upper,
    )
    rows.run(f'drop table pgbroker."{newest.name}"')

    tick_result = Partitioner().tick(gateway, batch=10)

    assert tick_result.moved == 1
    assert newest.name in {each.name for each in list_partitions(gateway)}
    assert Partitioner().tick(gateway, batch=10).moved == 0
