"""Find the queues with due jobs."""

from typing import NamedTuple

from django_pgbroker.store.gateway import Gateway


class DueQueue(NamedTuple):
    id: int
    name: str


def find_due_queues(gateway: Gateway) -> list[DueQueue]:
    """Return the queues that have scheduled jobs that are due, in ID order."""
    return [DueQueue(*row) for row in gateway.fetch("find_due_queues")]
