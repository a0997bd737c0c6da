"""Change the ageing of a queue, and bring its jobs into the new order. Called by ``operations.queue_settings``."""

from typing import NamedTuple

from django_pgbroker.domain.names import REORDER_JOB_TYPE
from django_pgbroker.store.gateway import CallerGateway, Gateway


class Reordered(NamedTuple):
    """What one batch came to: the id it ended with (None: nothing was left), jobs out of place, and those moved."""

    last_id: int | None
    astray: int
    moved: int


def set_queue_ageing(  # noqa: PLR0917
    gateway: CallerGateway, queue: str, ageing_seconds: int, actor: str, source: str, reason: str | None
) -> bool:
    """Change it, with the audit entry; False when it is so already or the queue does not exist.

    Raises:
        django.db.DatabaseError: as the server answered; nothing has changed.
    """
    params = {"queue": queue, "ageing_seconds": ageing_seconds, "actor": actor, "source": source, "reason": reason}
    return bool(gateway.fetch_guarded("set_queue_ageing", params))


def reorder_jobs(gateway: CallerGateway | Gateway, queue: str, after: int, batch: int) -> Reordered:
    """Bring jobs of the queue into order, among the next ``batch`` jobs behind the id ``after``.

    Raises:
        django.db.DatabaseError: as the server answered; nothing has changed.
    """
    fetch = gateway.fetch_guarded if isinstance(gateway, CallerGateway) else gateway.fetch
    [row] = fetch("reorder_jobs", {"queue": queue, "after": after, "batch": batch})
    return Reordered(*row)


def find_job_writers(gateway: CallerGateway) -> frozenset[str]:
    """The other transactions that have written or locked jobs and have not ended.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    return frozenset(str(transaction) for (transaction,) in gateway.fetch_guarded("find_job_writers"))


def move_to_front(gateway: CallerGateway, job_id: int) -> None:
    """Make a waiting job the next in its queue. Reordering the queue leaves it there."""
    gateway.execute("move_to_front", {"id": job_id})


def find_paused_reorders(gateway: Gateway) -> dict[int, str]:
    """Return the IDs of the reorder jobs in paused queues, each with the queue that it would reorder."""
    return dict(gateway.fetch("find_paused_reorders", {"job_type": REORDER_JOB_TYPE}))
