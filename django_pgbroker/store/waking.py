"""Find the queues that have work, and the workers that take turns to claim it."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.gateway import Gateway

#: A check counts up to this many jobs of a queue.
MAX_COUNTED = 1_000


class QueueCheck(NamedTuple):
    """The number of pending jobs, and of scheduled jobs that are due.

    Args:
        waited_seconds: The age of the oldest of them, if it is known.
        due_seconds, token_seconds: The time until the next scheduled job, and a rate limit's next token, are due.
        seconds: How long the check took.
    """

    pending: int = 0
    due: int = 0
    waited_seconds: float | None = None
    due_seconds: float | None = None
    token_seconds: float | None = None
    seconds: float = 0.0


def check_queues(gateway: Gateway, queues: Sequence[tuple[int, str, str]]) -> list[QueueCheck]:
    """Check each queue ID for the job type IDs and versions that follow it as array literals."""
    lists = list(dict.fromkeys(each[1:] for each in queues))
    params = {
        "queue_ids": array_of_integers(each[0] for each in queues),
        "type_lists": array_of_integers(lists.index(each[1:]) + 1 for each in queues),
        "job_type_lists": array_of_texts(type_ids for type_ids, _ in lists),
        "version_lists": array_of_texts(versions for _, versions in lists),
        "most": MAX_COUNTED,
    }
    checks = list(map(QueueCheck._make, gateway.fetch("check_queues", params)))
    starts = [0.0, *(each.seconds for each in checks)]
    return [each._replace(seconds=each.seconds - start) for each, start in zip(checks, starts, strict=False)]


def join_wake_groups(
    gateway: Gateway, worker_id: int, registration: str | None, group_ids: Iterable[int]
) -> dict[int, tuple[int, ...]] | None:
    """Replace a worker's groups. Return the workers of its old and new groups, or ``None`` if its row is locked."""
    params = {"worker_id": worker_id, "registration": registration, "group_ids": array_of_integers(group_ids)}
    rows = gateway.fetch("join_wake_groups", params)
    return {group_id: tuple(members) for group_id, members in rows if group_id is not None} if rows else None
