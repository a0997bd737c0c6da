"""Find and repair blocked jobs and run groups that older code or a lost write left waiting."""

from typing import NamedTuple

from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import Gateway


class RepairResult(NamedTuple):
    """The result of checking one window of blocked jobs.

    Args:
        reached: The window's last ID, or 0 if it was the last window.
        recounted: The number of jobs whose count of unmet dependencies was wrong.
        added_updates: The number of dependency updates that were missing.
    """

    reached: int
    recounted: int = 0
    added_updates: int = 0
    woken_queues: frozenset[str] = frozenset()


def repair_blocked_jobs(gateway: Gateway, after: int, batch: int) -> RepairResult:
    """Recount the unmet dependencies of the next ``batch`` blocked jobs, and add missing dependency updates.

    Call this in a transaction. Locked jobs are skipped until the next pass.
    """
    rows = gateway.fetch("find_blocked_window", {"after": after, "batch": batch})
    if not rows:
        return RepairResult(0)
    wrong = [int(job_id) for job_id, is_correct in rows if not is_correct]
    recounted = _recount(gateway, wrong) if wrong else []
    [added_updates] = gateway.fetch_one(
        "add_missing_dependency_updates", {"ids": array_of_integers(row[0] for row in rows), "again": False}
    )
    return RepairResult(
        int(rows[-1][0]) if len(rows) >= batch else 0,
        len(recounted),
        int(added_updates),
        frozenset(queue for queue in recounted if queue is not None),
    )


def _recount(gateway: Gateway, ids: list[int]) -> list[str | None]:
    """Recount unmet dependencies. Lock first, so that an edge that is satisfied concurrently is subtracted later."""
    locked = [row[0] for row in gateway.fetch("lock_blocked_jobs", {"ids": array_of_integers(ids)})]
    if not locked:
        return []
    return [row[1] for row in gateway.fetch("recount_blocked_jobs", {"ids": array_of_integers(locked)})]


def find_stalled_groups(gateway: Gateway, after: int, batch: int) -> tuple[list[int], int]:
    """Return the groups among the next ``batch`` that should have finished, and the last ID, or 0 at the end."""
    rows = gateway.fetch("find_stalled_groups", {"after": after, "batch": batch})
    reached = int(rows[-1][0]) if len(rows) >= batch else 0
    return [int(group_id) for group_id, is_stalled in rows if is_stalled], reached
