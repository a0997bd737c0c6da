"""Turn references to what was enqueued later into edges. Called by a duty, which waits for nobody."""

from collections.abc import Collection
from typing import NamedTuple

from django_pgbroker.domain.workflows.dependencies import Target, TargetKind
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import Gateway


class ResolvableEdge(NamedTuple):
    """A deferred reference whose target exists by now.

    Args:
        id: of the edge.
        job_id: of the job that waits.
        tenant: whose it is.
        group_id: the run group of that job; ``None`` where it has none or is not live.
        target: what the reference names.
    """

    id: int
    job_id: int
    tenant: str
    group_id: int | None
    target: Target


class ResolvableEdges(NamedTuple):
    """What was found, and the last edge that was looked at; ``None`` when there was none."""

    edges: list[ResolvableEdge]
    last: int | None


def find_resolvable_edges(gateway: Gateway, after: int, batch: int) -> ResolvableEdges:
    """Look at the next ``batch`` deferred references behind the edge ``after``.

    Raises:
        psycopg.Error: as the server answered.
    """
    *rows, (last, *_) = gateway.fetch("find_resolvable_edges", {"after": after, "batch": batch})
    edges = [
        ResolvableEdge(
            edge_id,
            job_id,
            tenant,
            group_id,
            Target(TargetKind.GROUP, found_group) if found_job is None else Target(TargetKind.JOB, found_job),
        )
        for edge_id, job_id, tenant, group_id, found_job, found_group in rows
    ]
    return ResolvableEdges(edges, last)


def try_dependencies_of_tenant(gateway: Gateway, tenant: str) -> bool:
    """Whether no other transaction of the tenant can close a cycle until the end of this one.

    Raises:
        psycopg.Error: as the server answered.
    """
    return bool(gateway.fetch_one("try_dependencies_of_tenant", {"tenant": tenant})[0])


def hold_parents(gateway: Gateway, job_ids: Collection[int], group_ids: Collection[int]) -> frozenset[Target]:
    """Hold live jobs and groups so that they do not end meanwhile; those that are busy are left out.

    Raises:
        psycopg.Error: as the server answered.
    """
    params = {"job_ids": array_of_integers(job_ids), "group_ids": array_of_integers(group_ids)}
    return frozenset(Target(TargetKind(kind), found) for kind, found in gateway.fetch("hold_parents", params))


def resolve_edge(gateway: Gateway, edge_id: int, target: Target, *, has_ended: bool) -> bool | None:
    """Have an edge wait for what its reference names.

    Args:
        gateway: in a transaction that holds the target.
        edge_id: of the edge.
        target: a job or a group by its id.
        has_ended: whether the target has ended; then its dependants are told anew.

    Returns:
        Whether the job waits for the same by another edge already, and this one is to be satisfied; ``None`` when the
        edge is busy or gone.

    Raises:
        psycopg.Error: as the server answered.
    """
    rows = gateway.fetch(
        "resolve_edge",
        {
            "id": edge_id,
            "job_id": target.id if target.kind is TargetKind.JOB else None,
            "run_group_id": target.id if target.kind is TargetKind.GROUP else None,
            "has_ended": has_ended,
        },
    )
    return bool(rows[0][0]) if rows else None


def refuse_edge(gateway: Gateway, edge_id: int, reason: str) -> bool:
    """Have an edge past its deadline, for a reason; False when it is busy or gone.

    Raises:
        psycopg.Error: as the server answered.
    """
    return bool(gateway.fetch("refuse_edge", {"id": edge_id, "reason": reason}))
