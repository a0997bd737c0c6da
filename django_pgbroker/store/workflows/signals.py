"""Send signals, satisfy the edges that wait for them, and read them. Called by ``send_signal`` and by a duty."""

from collections.abc import Collection, Iterable
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway


class SatisfiedEdges(NamedTuple):
    """How many edges were satisfied, and the queues that have new pending jobs."""

    edges: int
    queues: frozenset[str]


class SentSignal(NamedTuple):
    """A signal as a job that waited for it reads it; the payload is JSON text."""

    name: str
    payload: str | None
    sent_at: datetime


class MissedSignals(NamedTuple):
    """Edges that wait for what was sent, and the last of the names that were looked at.

    Args:
        edge_ids: of the edges.
        last: id of the tenant and name of the signal; ``None`` when there were no more names.
    """

    edge_ids: list[int]
    last: tuple[int, str] | None


class AwaitedSignal(NamedTuple):
    """A signal that jobs wait for.

    Args:
        tenant_id, tenant: whose jobs.
        name: of the signal.
        jobs: how many wait, up to the number that was counted.
        deadline_at: the nearest one among them.
    """

    tenant_id: int
    tenant: str
    name: str
    jobs: int
    deadline_at: datetime | None


def take_signal_locks(
    gateway: CallerGateway, tenant: str, names: Collection[str], *, is_sending: bool, most: int
) -> int:
    """Lock signals until the transaction holds ``most`` such locks, and return how many of ``names`` are locked."""
    params = {"tenant": tenant, "names": array_of_texts(names), "is_sending": is_sending, "most": most}
    return len(gateway.fetch("lock_signals", params))


def find_edges_of_sent_signals(gateway: CallerGateway, tenant: str, names: Collection[str], batch: int) -> list[int]:
    """Return up to ``batch`` edges that still wait for one of these signals although it was sent."""
    params = {"tenant": tenant, "names": array_of_texts(names), "batch": batch}
    return [edge_id for (edge_id,) in gateway.fetch("find_edges_of_sent_signals", params)]


def add_signal(
    gateway: CallerGateway, tenant: str, name: str, payload: str | None, sent_by: str | None
) -> tuple[int, bool] | None:
    """Store a signal: the id of its tenant, and False where it had been sent before, and nothing has changed.

    Args:
        gateway: in a transaction that has called ``take_signal_locks``.
        tenant, name: of the signal.
        payload: as JSON text.
        sent_by: who sends it.

    Returns:
        ``None`` when the tenant does not exist.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    rows = gateway.fetch("add_signal", {"tenant": tenant, "name": name, "payload": payload, "sent_by": sent_by})
    return (int(rows[0][0]), bool(rows[0][1])) if rows else None


def find_signal_edges(gateway: CallerGateway, tenant_id: int, name: str, batch: int) -> list[int]:
    """Up to ``batch`` edges that wait for a signal.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    params = {"tenant_id": tenant_id, "name": name, "batch": batch}
    return [edge_id for (edge_id,) in gateway.fetch("find_signal_edges", params)]


def find_missed_signals(gateway: Gateway, after: tuple[int, str], names: int, batch: int) -> MissedSignals:
    """Edges that wait for a signal that was sent: those whose rows were busy then.

    Args:
        gateway: in the duty's transaction.
        after: tenant and name where the last look ended.
        names: look at so many names at most.
        batch: edges of one name at most.

    Raises:
        psycopg.Error: as the server answered.
    """
    params = {"after_tenant_id": after[0], "after_name": after[1], "names": names, "batch": batch}
    rows = gateway.fetch("find_missed_signals", params)
    last = (rows[-1][0], rows[-1][1]) if rows else None
    return MissedSignals([edge_id for _, _, edge_id in rows if edge_id is not None], last)


def find_awaited_signals(
    gateway: CallerGateway, names: int, most: int, after: tuple[int, str] = (0, "")
) -> list[AwaitedSignal]:
    """The signals that jobs wait for, by tenant and name.

    Args:
        gateway: the caller's.
        names: so many at most.
        most: jobs of one name that are counted.
        after: tenant and name where the last look ended.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    params = {"after_tenant_id": after[0], "after_name": after[1], "names": names, "most": most}
    return [AwaitedSignal(*row) for row in gateway.fetch("find_awaited_signals", params)]


def satisfy_edges(gateway: CallerGateway | Gateway, edge_ids: Iterable[int]) -> SatisfiedEdges:
    """Satisfy edges and unblock the jobs that wait for nothing else; rows that others hold are left as they are.

    Raises:
        django.db.DatabaseError, psycopg.Error: as the server answered.
    """
    [[count, queues]] = gateway.fetch("satisfy_edges", {"ids": array_of_integers(edge_ids)})
    return SatisfiedEdges(count, frozenset(queues))


def find_signals_of_job(gateway: CallerGateway | Gateway, job_id: int) -> list[SentSignal]:
    """The signals that a job waited for and that were sent, in the order of its dependencies.

    Raises:
        django.db.DatabaseError, psycopg.Error: as the server answered.
    """
    return [SentSignal(*row) for row in gateway.fetch("find_signals_of_job", {"id": job_id})]
