"""Make scheduled jobs pending when they are due. Called by the promoter duty and by workers that look for work."""

from typing import Any

import psycopg

from django_pgbroker.domain.records import Promotion
from django_pgbroker.store.gateway import Gateway

#: Looks at all scheduled jobs of the queue.
NO_FLOOR = float("-inf")


#: Retries are promoted as all other jobs are.
NO_BUDGET = 1.0


def send_promote_jobs(
    gateway: Gateway,
    queue_id: int,
    batch: int,
    floor: float = NO_FLOOR,
    retry_share: float = NO_BUDGET,
    *,
    claim_floor: float = NO_FLOOR,
) -> psycopg.Cursor[Any]:
    """Send the promotion; in a pipeline its answer arrives with the transaction's end. See ``promote_jobs``."""
    params = {"queue_id": queue_id, "batch": batch, "floor": floor, "retry_share": retry_share}
    return gateway.send("promote_jobs", {**params, "claim_floor": claim_floor})


def read_promotion(cursor: psycopg.Cursor[Any]) -> Promotion:
    """The answer of a promotion."""
    row = cursor.fetchone()
    return Promotion._make(row) if row else Promotion(0, None, None)


def promote_jobs(
    gateway: Gateway, queue_id: int, batch: int, floor: float = NO_FLOOR, retry_share: float = NO_BUDGET
) -> Promotion:
    """Move up to ``batch`` due jobs of one queue from scheduled to pending.

    Args:
        gateway: a connection of the broker's own.
        queue_id: the queue.
        batch: the most jobs to move.
        floor: epoch seconds of the lowest ``available_at`` to look at.
        retry_share: while fresh jobs wait, so much of the batch may be retries (0 to 1); the others are put off by up
            to a quarter of a minute.
    """
    return read_promotion(send_promote_jobs(gateway, queue_id, batch, floor, retry_share))
