"""Read the latest occurrences of schedules."""

from collections.abc import Collection

from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway


def find_last_runs(gateway: CallerGateway, schedule_ids: Collection[int]) -> list[int]:
    """Return the ID of each schedule's latest occurrence. The ORM would need one query per schedule."""
    return [run_id for (run_id,) in gateway.fetch("find_last_runs", {"ids": array_of_integers(schedule_ids)})]
