"""Mark and delete the rows of workers that have stopped."""

from typing import NamedTuple

from django_pgbroker.store.gateway import Gateway


class LostWorker(NamedTuple):
    """A worker that missed five heartbeats."""

    id: int
    name: str
    silent_seconds: float


def mark_lost_workers(gateway: Gateway, batch: int) -> list[LostWorker]:
    """Mark up to ``batch`` unresponsive workers as stopped, with the reason ``lost``.

    A worker that was only slow clears the mark with its next heartbeat. Reclaiming jobs depends on their leases, not on
    this mark.
    """
    return [LostWorker(*row) for row in gateway.fetch("mark_lost_workers", {"batch": batch})]


def prune_workers(gateway: Gateway, batch: int) -> int:
    """Delete up to ``batch`` workers that stopped at least seven days ago, and return their number."""
    return gateway.execute("prune_workers", {"batch": batch})
