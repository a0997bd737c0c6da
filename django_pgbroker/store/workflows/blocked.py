"""Look over blocked jobs and groups for what a lost write or older code has left behind. For the blocked sweeper."""

from typing import NamedTuple

from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import Gateway


class Looked(NamedTuple):
    """What one window came to: ``reached`` is its last id, 0 when it was the last one.

    ``mended``: jobs whose count of unmet edges was wrong. ``noted``: endings that nobody was telling of.
    """

    reached: int
    mended: int = 0
    noted: int = 0
    woken_queues: frozenset[str] = frozenset()


def look_over_blocked_jobs(gateway: Gateway, after: int, batch: int) -> Looked:
    """Recount the next blocked jobs, and note endings of what they wait for that nobody tells of.

    Locks are not waited for: a job that others hold is looked over the next time round.

    Args:
        gateway: a connection of the broker's own, in a transaction.
        after: look behind this id.
        batch: the most jobs.

    Raises:
        psycopg.Error: as the server answered; nothing has changed.
    """
    rows = gateway.fetch("find_blocked_window", {"after": after, "batch": batch})
    if not rows:
        return Looked(0)
    wrong = [int(job_id) for job_id, is_right in rows if not is_right]
    mended = _recount(gateway, wrong) if wrong else []
    [noted] = gateway.fetch_one(
        "note_missed_endings", {"ids": array_of_integers(row[0] for row in rows), "again": False}
    )
    return Looked(
        int(rows[-1][0]) if len(rows) >= batch else 0,
        len(mended),
        int(noted),
        frozenset(queue for queue in mended if queue is not None),
    )


def _recount(gateway: Gateway, ids: list[int]) -> list[str | None]:
    """Held first and counted afterwards: what satisfies an edge meanwhile lowers the count when we have written it."""
    held = [row[0] for row in gateway.fetch("lock_blocked_jobs", {"ids": array_of_integers(ids)})]
    if not held:
        return []
    return [row[1] for row in gateway.fetch("recount_blocked_jobs", {"ids": array_of_integers(held)})]


def find_stalled_groups(gateway: Gateway, after: int, batch: int) -> tuple[list[int], int]:
    """Groups among the next ``batch`` that could be decided and are not, and the last id; 0 when that was the last one.

    Raises:
        psycopg.Error: as the server answered.
    """
    rows = gateway.fetch("find_stalled_groups", {"after": after, "batch": batch})
    reached = int(rows[-1][0]) if len(rows) >= batch else 0
    return [int(group_id) for group_id, is_stalled in rows if is_stalled], reached
