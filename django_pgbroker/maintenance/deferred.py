"""Link deferred dependencies to their parents once those are enqueued."""

from django_pgbroker.domain.workflows.dependencies import Target, TargetKind
from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.workflows.deferred_edges import (
    ResolvableEdge,
    find_resolvable_edges,
    hold_parents,
    refuse_edge,
    resolve_edge,
    try_dependencies_of_tenant,
)
from django_pgbroker.store.workflows.linked_jobs import FoundParent, find_cycle, find_parents
from django_pgbroker.store.workflows.signals import satisfy_edges

#: Each edge costs a few statements, all in one transaction.
_RESOLVED_AT_ONCE = 100


class DeferredResolver(OnDemandTask):
    """Link deferred dependencies to their parents once those are enqueued.

    Ticks cycle through all unresolved edges, so an edge that is locked is retried on the next pass.
    """

    name = "deferred"
    interval_seconds = 1.0
    is_routine = True

    def __init__(self) -> None:
        self._after = 0

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Check up to ``batch`` edges and resolve up to a hundred."""
        found = find_resolvable_edges(gateway, self._after, batch)
        edges = found.edges[:_RESOLVED_AT_ONCE]
        is_cut = len(edges) < len(found.edges)
        self._after = edges[-1].id if is_cut else found.last or 0
        tenants = {tenant for tenant in {edge.tenant for edge in edges} if try_dependencies_of_tenant(gateway, tenant)}
        edges = [edge for edge in edges if edge.tenant in tenants]
        parents = _find_settled_parents(gateway, {edge.target for edge in edges})
        moved, doubled = 0, []
        for edge in edges:
            if (parent := parents.get(edge.target)) is None:
                continue
            is_double = _resolve(gateway, edge, parent)
            moved += is_double is not None
            if is_double:
                doubled.append(edge.id)
        woken = satisfy_edges(gateway, doubled).queues if doubled else frozenset()
        return TickResult(moved, has_more=is_cut, woken_queues=woken)


def _find_settled_parents(gateway: Gateway, targets: set[Target]) -> dict[Target, FoundParent]:
    """Return the parents that have finished, or are locked so that they can't finish before this transaction does."""
    job_ids = sorted(each.id for each in targets if each.kind is TargetKind.JOB and each.id is not None)
    group_ids = sorted(each.id for each in targets if each.kind is TargetKind.GROUP and each.id is not None)
    held = hold_parents(gateway, job_ids, group_ids)
    # A separate statement, so that its snapshot sees the parents that finished while the locks were taken.
    parents, _ = find_parents(gateway, job_ids, group_ids)
    return {target: parent for target, parent in parents.items() if target in held or parent.has_ended}


def _resolve(gateway: Gateway, edge: ResolvableEdge, parent: FoundParent) -> bool | None:
    """Resolve or reject an edge. Return whether it duplicates another edge, or ``None`` if it is locked."""
    closing = find_cycle(gateway, [edge.target], job_id=edge.job_id, group_id=edge.group_id)
    if closing is not None:
        _, is_own = closing
        what = "is this job or one of its run groups" if is_own else "depends on this job or its run group"
        return False if refuse_edge(gateway, edge.id, f"cyclic: {parent.shown} {what}") else None
    return resolve_edge(gateway, edge.id, edge.target, has_ended=parent.has_ended)
