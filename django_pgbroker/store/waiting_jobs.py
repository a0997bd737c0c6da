"""Promote scheduled jobs when they are due, and archive jobs that expire before they start."""

from typing import Any, NamedTuple

import psycopg

from django_pgbroker.domain.records import Promotion
from django_pgbroker.store.gateway import Gateway

#: No lower bound: scan all scheduled jobs of the queue.
NO_LOWER_BOUND = float("-inf")


#: No retry budget: promote retries like any other job.
NO_BUDGET = 1.0


def send_promote_jobs(
    gateway: Gateway,
    queue_id: int,
    batch: int,
    lower_bound: float = NO_LOWER_BOUND,
    retry_share: float = NO_BUDGET,
    *,
    claim_lower_bound: float = NO_LOWER_BOUND,
) -> psycopg.Cursor[Any]:
    """Send ``promote_jobs`` without waiting. Read the result with ``read_promotion()``.

    ``lower_bound`` is the lowest ``available_at`` to scan, in epoch seconds.
    """
    params = {"queue_id": queue_id, "batch": batch, "floor": lower_bound, "retry_share": retry_share}
    return gateway.send("promote_jobs", {**params, "claim_floor": claim_lower_bound})


def read_promotion(cursor: psycopg.Cursor[Any]) -> Promotion:
    row = cursor.fetchone()
    return Promotion._make(row) if row else Promotion(0, None, None)


def promote_jobs(gateway: Gateway, queue_id: int, batch: int, retry_share: float = NO_BUDGET) -> Promotion:
    """Move up to ``batch`` due jobs of one queue from scheduled to pending.

    Args:
        retry_share: The share of the batch, from 0 to 1, that can be retries while new jobs are waiting. The other
            retries are postponed by up to 15 seconds.
    """
    return read_promotion(send_promote_jobs(gateway, queue_id, batch, retry_share=retry_share))


class DueQueue(NamedTuple):
    id: int
    name: str


def find_due_queues(gateway: Gateway) -> list[DueQueue]:
    """Return the queues that have scheduled jobs that are due, in ID order."""
    return [DueQueue(*row) for row in gateway.fetch("find_due_queues")]


def expire_jobs(gateway: Gateway, batch: int) -> list[int]:
    """Archive up to ``batch`` jobs that are past ``expires_at``, even in paused queues, and return their IDs.

    Running jobs are left to their worker, which enforces the deadline. Locked rows are skipped, so any number of
    processes can call this.
    """
    return [job_id for (job_id,) in gateway.fetch("expire_jobs", {"batch": batch})]
