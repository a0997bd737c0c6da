"""Resolve deferred dependencies, without waiting for locks."""

from collections.abc import Collection
from typing import NamedTuple

from django_pgbroker.domain.workflows.dependencies import Target, TargetKind
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import Gateway


class ResolvableEdge(NamedTuple):
    """A deferred dependency whose target now exists.

    Args:
        id: The edge's ID.
        job_id: The dependent job.
        group_id: That job's run group, if it has one.
    """

    id: int
    job_id: int
    tenant: str
    group_id: int | None
    target: Target


class ResolvableEdges(NamedTuple):
    """The resolvable edges, and the ID of the last edge that was checked, or ``None`` if there was none."""

    edges: list[ResolvableEdge]
    last: int | None


def find_resolvable_edges(gateway: Gateway, after: int, batch: int) -> ResolvableEdges:
    """Check the next ``batch`` deferred edges after the ID ``after``."""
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
    """Try to take the lock of ``lock_dependencies_of_tenant()`` without waiting. Return whether it was free."""
    return bool(gateway.fetch_one("try_dependencies_of_tenant", {"tenant": tenant})[0])


def hold_parents(gateway: Gateway, job_ids: Collection[int], group_ids: Collection[int]) -> frozenset[Target]:
    """Lock live jobs and groups so that they can't finish, and return them. Locked rows are skipped."""
    params = {"job_ids": array_of_integers(job_ids), "group_ids": array_of_integers(group_ids)}
    return frozenset(Target(TargetKind(kind), found) for kind, found in gateway.fetch("hold_parents", params))


def resolve_edge(gateway: Gateway, edge_id: int, target: Target, *, has_ended: bool) -> bool | None:
    """Point a deferred edge at its target, which the transaction must have locked.

    If ``has_ended`` is set, a dependency update is added for the target.

    Returns:
        Whether the job already has an edge to this target, in which case the caller must satisfy this one. ``None`` if
        the edge is locked or gone.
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
    """Expire an edge's deadline, with a reason. Return ``False`` if the edge is locked or gone."""
    return bool(gateway.fetch("refuse_edge", {"id": edge_id, "reason": reason}))
