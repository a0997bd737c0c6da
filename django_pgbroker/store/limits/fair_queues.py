"""Mark queues as fair, and keep their jobs in the index of fair claims."""

from collections.abc import Collection

from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway

_BATCH = 5_000


def set_fair_queues(gateway: CallerGateway, queues: Collection[str], fair: Collection[str]) -> None:
    """Store which of ``queues`` are fair, then index the jobs of those that were not, in batches."""
    with gateway.all_or_nothing(read_committed=True):
        rows = gateway.fetch("set_fair_queues", {"queues": array_of_texts(queues), "fair": array_of_texts(fair)})
    queue_ids = array_of_integers(queue_id for (queue_id,) in rows)
    after = 0 if rows else None
    while after is not None:
        with gateway.all_or_nothing(read_committed=True):
            [(after,)] = gateway.fetch("index_fair_jobs", {"queue_ids": queue_ids, "after": after, "batch": _BATCH})
