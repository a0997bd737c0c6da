"""Reorder a queue's jobs in batches after its ageing has changed."""

import time
from collections.abc import Callable
from typing import NamedTuple

from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.queue_order import find_job_writers, reorder_jobs

#: The number of jobs that one statement scans, which takes about ten milliseconds.
_BATCH = 5_000

#: How long each pass first waits for transactions that may have used the old ageing. The first pass handles most jobs,
#: and most of those transactions have ended by the time it finishes.
_PATIENCE_SECONDS = (0.0, 10.0, 1.0)

_GLANCE_SECONDS = 0.1


class Reordering(NamedTuple):
    """The number of jobs that moved, and whether all jobs are certain to be in the new order."""

    moved: int
    is_complete: bool


def reorder_queue(gateway: CallerGateway, queue: str, on_batch: Callable[[int], None] | None = None) -> Reordering:
    """Reorder all jobs of a queue. Outside a transaction, each batch is committed, and it is safe to repeat.

    Locked rows are skipped, and a transaction that enqueued with the old ageing can commit late. Passes are therefore
    repeated until one starts after all those transactions have ended and finds no locked rows. Inside the caller's
    transaction, other sessions still use the old ageing, so there is one pass and it is never complete.

    ``on_batch`` receives the number of jobs that each batch moved. It can raise an exception to stop.
    """
    if gateway.is_in_transaction:
        moved, _ = _pass_over(gateway, queue, on_batch)
        return Reordering(moved, is_complete=False)
    writers, total = find_job_writers(gateway), 0
    for seconds in _PATIENCE_SECONDS:
        writers = _wait_for(gateway, writers, seconds)
        moved, remaining = _pass_over(gateway, queue, on_batch)
        total += moved
        if not (writers or remaining):
            return Reordering(total, is_complete=True)
        if remaining:
            writers |= find_job_writers(gateway)
    return Reordering(total, is_complete=False)


def _wait_for(gateway: CallerGateway, writers: frozenset[str], seconds: float) -> frozenset[str]:
    """Wait up to ``seconds`` for the transactions to end, and return those that are still open."""
    until = time.monotonic() + seconds
    while writers and (writers := writers & find_job_writers(gateway)) and time.monotonic() < until:
        time.sleep(_GLANCE_SECONDS)
    return writers


def _pass_over(gateway: CallerGateway, queue: str, on_batch: Callable[[int], None] | None) -> tuple[int, int]:
    """Scan all live jobs once. Return the number that moved, and the number that are still out of order."""
    moved = remaining = 0
    last_id: int | None = 0
    while last_id is not None:
        batch = reorder_jobs(gateway, queue, last_id, _BATCH)
        moved += batch.moved
        remaining += batch.astray - batch.moved
        last_id = batch.last_id
        if on_batch:
            on_batch(batch.moved)
    return moved, remaining
