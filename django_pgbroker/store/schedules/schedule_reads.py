"""Read what became of schedules, where the ORM would need a query for each. Called by their overviews."""

from collections.abc import Collection

from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway


def find_last_runs(gateway: CallerGateway, schedule_ids: Collection[int]) -> list[int]:
    """Ids of the latest occurrences of these schedules, one of each.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    return [run_id for (run_id,) in gateway.fetch("find_last_runs", {"ids": array_of_integers(schedule_ids)})]
