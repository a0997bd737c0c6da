"""Find job types that no worker runs."""

from typing import NamedTuple

from django_pgbroker.domain.presence import LOST_AFTER_HEARTBEATS
from django_pgbroker.store.gateway import CallerGateway


class UnknownTypeRow(NamedTuple):
    """A job type and its number of waiting jobs among the rows that were scanned."""

    name: str
    waiting: int


class UntakenTypeRow(NamedTuple):
    """A queue, a job type and its number of waiting jobs among the rows that were scanned."""

    queue: str
    name: str
    waiting: int


def find_untaken_types(gateway: CallerGateway, batch: int) -> list[UntakenTypeRow]:
    """Return the job types that live workers run, but not in the queue where their jobs wait. Most jobs first.

    The first ``batch`` jobs of each queue are scanned.
    """
    params = {"batch": batch, "lost_after": float(LOST_AFTER_HEARTBEATS)}
    return [UntakenTypeRow(*row) for row in gateway.fetch("find_untaken_types", params)]


def find_unknown_types(gateway: CallerGateway, batch: int) -> list[UnknownTypeRow]:
    """Return the job types with waiting jobs that no live worker runs, most jobs first. Empty if there are no workers.

    Up to ``batch`` jobs are scanned in each queue, and among the parked jobs of each type.
    """
    params = {"batch": batch, "lost_after": float(LOST_AFTER_HEARTBEATS)}
    return [UnknownTypeRow(*row) for row in gateway.fetch("find_unknown_types", params)]
