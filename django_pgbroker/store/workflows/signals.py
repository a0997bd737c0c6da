"""Send and read signals, and satisfy the edges that wait for them."""

from collections.abc import Collection, Iterable
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway


class SatisfiedEdges(NamedTuple):
    """The number of edges that were satisfied, and the queues that have new pending jobs."""

    edges: int
    queues: frozenset[str]


class SentSignal(NamedTuple):
    """A signal that a job waited for. The payload and its types are JSON text."""

    name: str
    payload: str | None
    sent_at: datetime
    types: str | None = None


class MissedSignals(NamedTuple):
    """Edges that still wait for a signal that was sent.

    ``last`` is the tenant ID and name of the last signal that was checked, or ``None`` if there were no more.
    """

    edge_ids: list[int]
    last: tuple[int, str] | None


class AwaitedSignal(NamedTuple):
    """A signal that jobs are waiting for, with a capped count of those jobs and their earliest deadline."""

    tenant_id: int
    tenant: str
    name: str
    jobs: int
    deadline_at: datetime | None
    #: The shortest relative deadline that hasn't started.
    unstarted_seconds: float | None


def take_signal_locks(
    gateway: CallerGateway, tenant: str, names: Collection[str], *, is_sending: bool, limit: int
) -> int:
    """Lock signals until the transaction holds ``limit`` such locks. Return how many of ``names`` are locked."""
    params = {"tenant": tenant, "names": array_of_texts(names), "is_sending": is_sending, "most": limit}
    return len(gateway.fetch("lock_signals", params))


def find_edges_of_sent_signals(gateway: CallerGateway, tenant: str, names: Collection[str], batch: int) -> list[int]:
    """Return up to ``batch`` edges that still wait for one of these signals although it was sent."""
    params = {"tenant": tenant, "names": array_of_texts(names), "batch": batch}
    return [edge_id for (edge_id,) in gateway.fetch("find_edges_of_sent_signals", params)]


def add_signal(
    gateway: CallerGateway,
    tenant: str,
    name: str,
    payload: str | None,
    sent_by: str | None,
    *,
    types: str | None = None,
) -> tuple[int, bool] | None:
    """Store a signal with its payload as JSON text. Call ``take_signal_locks()`` first, in the same transaction.

    Return the tenant's ID and whether the signal is new, or ``None`` if the tenant doesn't exist. Sending a signal
    again changes nothing.
    """
    params = {"tenant": tenant, "name": name, "payload": payload, "types": types, "sent_by": sent_by}
    rows = gateway.fetch("add_signal", params)
    return (int(rows[0][0]), bool(rows[0][1])) if rows else None


def find_signal_edges(gateway: CallerGateway, tenant_id: int, name: str, batch: int) -> list[int]:
    """Return the IDs of up to ``batch`` edges that wait for a signal."""
    params = {"tenant_id": tenant_id, "name": name, "batch": batch}
    return [edge_id for (edge_id,) in gateway.fetch("find_signal_edges", params)]


def find_missed_signals(gateway: Gateway, after: tuple[int, str], names: int, batch: int) -> MissedSignals:
    """Return edges that still wait for a sent signal, because they were locked when it was sent.

    Args:
        after: The tenant ID and name where the previous scan ended.
        names: The maximum number of signal names to check.
        batch: The maximum number of edges per name.
    """
    params = {"after_tenant_id": after[0], "after_name": after[1], "names": names, "batch": batch}
    rows = gateway.fetch("find_missed_signals", params)
    last = (rows[-1][0], rows[-1][1]) if rows else None
    return MissedSignals([edge_id for _, _, edge_id in rows if edge_id is not None], last)


def find_awaited_signals(
    gateway: CallerGateway, names: int, limit: int, after: tuple[int, str] = (0, "")
) -> list[AwaitedSignal]:
    """Return the signals that jobs are waiting for, ordered by tenant and name.

    Args:
        names: The maximum number of signals.
        limit: The maximum number of jobs to count per signal.
        after: The tenant ID and name where the previous page ended.
    """
    params = {"after_tenant_id": after[0], "after_name": after[1], "names": names, "most": limit}
    return [AwaitedSignal(*row) for row in gateway.fetch("find_awaited_signals", params)]


def satisfy_edges(gateway: CallerGateway | Gateway, edge_ids: Iterable[int]) -> SatisfiedEdges:
    """Satisfy edges and unblock the jobs that have no other unmet dependencies. Locked rows are skipped."""
    [[count, queues]] = gateway.fetch("satisfy_edges", {"ids": array_of_integers(edge_ids)})
    return SatisfiedEdges(count, frozenset(queues))


def find_signals_of_job(gateway: CallerGateway | Gateway, job_id: int) -> list[SentSignal]:
    """Return the sent signals that a job waited for, in the order of its dependencies."""
    return [SentSignal(*row) for row in gateway.fetch("find_signals_of_job", {"id": job_id})]
