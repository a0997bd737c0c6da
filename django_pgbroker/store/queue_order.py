"""Change the ageing of a queue and reorder its jobs."""

from typing import NamedTuple

from django_pgbroker.domain.names import REORDER_JOB_TYPE
from django_pgbroker.store.gateway import CallerGateway, Gateway


class Reordered(NamedTuple):
    """The result of one batch. ``last_id`` is ``None`` if no jobs were left to scan."""

    last_id: int | None
    astray: int
    moved: int


def set_queue_ageing(  # noqa: PLR0917
    gateway: CallerGateway, queue: str, ageing_seconds: int, actor: str, source: str, reason: str | None
) -> bool:
    """Change a queue's ageing, with an audit entry. Return ``False`` if it is unchanged or the queue doesn't exist."""
    params = {"queue": queue, "ageing_seconds": ageing_seconds, "actor": actor, "source": source, "reason": reason}
    return bool(gateway.fetch_guarded("set_queue_ageing", params))


def reorder_jobs(gateway: CallerGateway | Gateway, queue: str, after: int, batch: int) -> Reordered:
    """Recalculate the claim order of a queue's jobs, among the next ``batch`` jobs after the ID ``after``."""
    fetch = gateway.fetch_guarded if isinstance(gateway, CallerGateway) else gateway.fetch
    [row] = fetch("reorder_jobs", {"queue": queue, "after": after, "batch": batch})
    return Reordered(*row)


def find_job_writers(gateway: CallerGateway) -> frozenset[str]:
    """Return the virtual IDs of other open transactions that have written or locked jobs."""
    return frozenset(str(transaction) for (transaction,) in gateway.fetch_guarded("find_job_writers"))


def move_to_front(gateway: CallerGateway, job_id: int) -> None:
    """Make a waiting job the next in its queue. Reordering the queue leaves it there."""
    gateway.execute("move_to_front", {"id": job_id})


def find_paused_reorders(gateway: Gateway) -> dict[int, str]:
    """Return the IDs of the reorder jobs in paused queues, each with the queue that it would reorder."""
    return dict(gateway.fetch("find_paused_reorders", {"job_type": REORDER_JOB_TYPE}))
