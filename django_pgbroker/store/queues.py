"""Pause, resume, reorder and inspect queues, and notify their workers."""

from collections.abc import Iterable
from typing import NamedTuple

from psycopg.pq import Escaping

from django_pgbroker.domain.names import REORDER_JOB_TYPE
from django_pgbroker.domain.validation import NOT_GIVEN, TimeSpec
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.live_workers import list_served_queues


def pause_queue(  # noqa: PLR0917
    gateway: CallerGateway, queue: str, actor: str, source: str, reason: str | None, until: TimeSpec = NOT_GIVEN
) -> bool:
    """Pause a queue or replace its pause, with an audit entry. Return ``False`` if nothing changed."""
    params = {
        "queue": queue,
        "actor": actor,
        "source": source,
        "reason": reason,
        "resume_at": until.at,
        "resume_seconds": until.seconds,
    }
    return bool(gateway.fetch_guarded("pause_queue", params))


def resume_queue(gateway: CallerGateway, queue: str, actor: str, source: str, reason: str | None) -> bool:
    """Resume a queue, with an audit entry. Return ``False`` if it isn't paused or doesn't exist."""
    params = {"queue": queue, "actor": actor, "source": source, "reason": reason}
    return bool(gateway.fetch_guarded("resume_queue", params))


def resume_due_queues(gateway: Gateway, *, actor: str, source: str, reason: str) -> list[str]:
    """Resume the queues whose pause has expired, with audit entries, and return their names."""
    params = {"actor": actor, "source": source, "reason": reason}
    return [str(name) for (name,) in gateway.fetch("resume_due_queues", params)]


class ReorderResult(NamedTuple):
    """The result of one batch. ``last_id`` is ``None`` if no jobs were left to scan."""

    last_id: int | None
    misplaced: int
    moved: int


def set_queue_ageing(  # noqa: PLR0917
    gateway: CallerGateway, queue: str, ageing_seconds: int, actor: str, source: str, reason: str | None
) -> bool:
    """Change a queue's ageing, with an audit entry. Return ``False`` if it is unchanged or the queue doesn't exist."""
    params = {"queue": queue, "ageing_seconds": ageing_seconds, "actor": actor, "source": source, "reason": reason}
    return bool(gateway.fetch_guarded("set_queue_ageing", params))


def reorder_jobs(gateway: CallerGateway | Gateway, queue: str, after: int, batch: int) -> ReorderResult:
    """Recalculate the claim order of a queue's jobs, among the next ``batch`` jobs after the ID ``after``."""
    [row] = gateway.fetch_guarded("reorder_jobs", {"queue": queue, "after": after, "batch": batch})
    return ReorderResult(*row)


def find_job_writers(gateway: CallerGateway) -> frozenset[str]:
    """Return the virtual IDs of other open transactions that have written or locked jobs."""
    return frozenset(str(transaction) for (transaction,) in gateway.fetch_guarded("find_job_writers"))


def find_paused_reorders(gateway: Gateway) -> dict[int, str]:
    """Return the IDs of the reorder jobs in paused queues, each with the queue that it would reorder."""
    return dict(gateway.fetch("find_paused_reorders", {"job_type": REORDER_JOB_TYPE}))


def find_queue_status(gateway: CallerGateway, queue: str) -> tuple[bool, bool]:
    """Return whether a queue is paused, and whether a live worker serves it."""
    [(is_paused,)] = gateway.fetch("is_queue_paused", {"queue": queue})
    return is_paused, queue in list_served_queues(gateway)


def find_served_queues(gateway: CallerGateway) -> list[str]:
    """Return the names of the queues that workers are claiming from."""
    served = list_served_queues(gateway)
    return [name for (name,) in gateway.fetch("list_active_queues") if name in served]


def send_notifications(gateway: Gateway, channel: str, queues: Iterable[str]) -> None:
    """Send a ``NOTIFY`` for each queue, with its name as the payload. Never blocks. Follow with ``read_results()``.

    ``NOTIFY`` depends on no setting and needs no plan, so this is one transaction, even through a pooler.
    """
    connection = gateway.connection
    quote, encoding = Escaping(connection.pgconn).escape_literal, connection.info.encoding
    statements = (b"notify %b, %b" % (channel.encode(), quote(queue.encode(encoding))) for queue in queues)
    connection.pgconn.send_query(b"; ".join(statements))
