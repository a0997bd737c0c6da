"""Tasks that advance and repair dependencies, run groups and signals."""

from collections.abc import Callable
from functools import partial

from django_pgbroker import telemetry
from django_pgbroker.domain.workflows.dependencies import Target, TargetKind
from django_pgbroker.domain.workflows.dependency_states import AtDeadline
from django_pgbroker.maintenance.base import OnDemandTask, TickResult
from django_pgbroker.runtime.hold_logging import report_held
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.workflows.deadlines import start_deadlines
from django_pgbroker.store.workflows.dependencies import (
    FoundParent,
    ResolvableEdge,
    find_cycle,
    find_parents,
    find_resolvable_edges,
    reject_edge,
    resolve_edge,
    try_lock_dependencies_of_tenant,
    try_lock_parents,
)
from django_pgbroker.store.workflows.dependents import (
    fail_overdue_edges,
    merge_results,
    process_dependency_updates,
    update_dependents,
)
from django_pgbroker.store.workflows.queries import find_nested_groups
from django_pgbroker.store.workflows.repair import find_stalled_groups, repair_blocked_jobs
from django_pgbroker.store.workflows.run_groups import (
    OverdueGroup,
    aggregate_groups,
    cancel_waiting_members,
    find_uncounted_groups,
    lock_overdue_groups,
    mark_cancelled,
    require_all_members,
    seal_run_groups,
)
from django_pgbroker.store.workflows.signals import find_missed_signals, satisfy_edges

#: Batches of dependents to update after groups finish. ``DependencyUpdater`` does the rest.
_DEPENDENT_ROUNDS = 3

#: The number of run groups to seal per tick. Their rows stay locked until the tick ends.
_GROUPS_PER_TICK = 20

#: The number of nested groups, at any depth, to cancel with a group. Any others wait for their own deadline.
_MAX_NESTED = 10_000

#: The number of deferred dependencies to resolve per tick. Each costs a few statements, all in one transaction.
_EDGES_PER_TICK = 100

#: The tenant ID and name at which a scan of the awaited signals starts.
_FIRST_SIGNAL = (0, "")

#: The number of signal names checked per tick.
_SIGNALS_PER_TICK = 1_000


class DependencyUpdater(OnDemandTask):
    """Update the dependents of finished parents if no worker has, and fail dependencies that are past their deadline.

    Rows that are locked are left for the next tick.
    """

    name = "settler"
    interval_seconds = 1.0
    is_routine = True

    def __init__(self) -> None:
        #: The last ``ParentEnding`` that was checked, so that locked rows don't delay the later ones.
        self._after = 0

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Process up to ``batch`` each of finished parents, job edges, group edges and overdue edges."""
        updates = process_dependency_updates(gateway, batch, self._after)
        overdue = fail_overdue_edges(gateway, batch)
        # Skip a full batch that made no progress until the later rows have been processed.
        self._after = updates.reached if updates.is_stuck else 0
        result = merge_results([updates, overdue])
        return TickResult(
            result.edges or result.finished,
            has_more=result.has_more or result.is_stuck,
            woken_queues=result.woken_queues,
            reports=(report_held(gateway, result.holds),),
        )


class DeadlineStarter(OnDemandTask):
    """Start the relative deadlines of dependencies whose job no longer waits for its other dependencies.

    Ticks cycle through all unstarted deadlines, so one can start late, but never early.
    """

    name = "deadlines"
    interval_seconds = 1.0
    is_routine = True

    def __init__(self) -> None:
        self._after = 0

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Check up to ``batch`` edges."""
        edges, self._after = start_deadlines(gateway, self._after, batch)
        return TickResult(edges, has_more=bool(edges and self._after))


class GroupAggregator(OnDemandTask):
    """Add run group deltas to their counters if no worker does, as for expired, cancelled or lost members.

    A group whose row is locked is left for the next tick.
    """

    name = "group_folder"
    interval_seconds = 1.0
    is_routine = True

    def __init__(self) -> None:
        #: The last group of a full batch. Continuing after it keeps locked groups from delaying the others.
        self._after = 0

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Aggregate up to ``batch`` groups, and update the dependents of the groups that finish."""
        ids = find_uncounted_groups(gateway, batch, self._after)
        self._after = ids[-1] if len(ids) >= batch else 0
        if not ids:
            return TickResult(0)
        aggregated = aggregate_groups(gateway, ids)
        updated = update_dependents(gateway, batch, _DEPENDENT_ROUNDS, group_ids=aggregated.decided)
        return TickResult(
            aggregated.deltas,
            has_more=bool(len(ids) >= batch or aggregated.unfinished or updated.group_ids),
            woken_queues=updated.woken_queues,
            reports=(report_held(gateway, updated.holds),),
        )


class GroupSealer(OnDemandTask):
    """Seal or cancel the run groups that are past ``seal_by``, because their producer crashed or never sealed them.

    A group that is being cancelled is sealed once it has no waiting members left.
    """

    name = "group_sealer"
    interval_seconds = 5.0
    is_routine = True

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Seal a few groups, and cancel up to ``batch`` members."""
        groups = lock_overdue_groups(gateway, _GROUPS_PER_TICK)
        cancelled = 0
        reports: list[Callable[[], None]] = []
        for group in groups:
            if group.at_deadline is AtDeadline.CANCEL:
                reason = f"run group {group.name!r} was not sealed by {group.seal_by:%Y-%m-%d %H:%M:%S %Z}"
                count, has_more = _cancel_members(gateway, group, reason, max(batch - cancelled, 1))
                cancelled += count
                if has_more:
                    continue
            reports.append(_seal(gateway, group))
        return TickResult(
            len(reports) + cancelled,
            has_more=cancelled >= batch or len(reports) == _GROUPS_PER_TICK,
            reports=tuple(reports),
        )


def _cancel_members(gateway: Gateway, group: OverdueGroup, reason: str, batch: int) -> tuple[int, bool]:
    """Seal the nested groups, and cancel up to ``batch`` waiting members of the group and its nested groups."""
    group_ids = find_nested_groups(gateway, group.id, _MAX_NESTED)
    # Update all groups first, because cancelling a member also cancels its dependents in any of them.
    seal_run_groups(gateway, set(group_ids) - {group.id}, reason=f"cancelled by pgbroker: {reason}", is_cancel=True)
    mark_cancelled(gateway, group_ids)
    require_all_members(gateway, group_ids)
    cancelled = 0
    for group_id in group_ids:
        count, has_more = cancel_waiting_members(gateway, group_id, reason, batch - cancelled)
        cancelled += count
        if has_more or cancelled >= batch:
            return cancelled, True
    return cancelled, False


def _seal(gateway: Gateway, group: OverdueGroup) -> Callable[[], None]:
    if group.at_deadline is AtDeadline.SEAL:
        reason = f"sealed by pgbroker: still open at {group.seal_by:%Y-%m-%d %H:%M:%S %Z}"
        seal_run_groups(gateway, [group.id], reason=reason)
    else:
        reason = f"cancelled by pgbroker: still open at {group.seal_by:%Y-%m-%d %H:%M:%S %Z}"
        seal_run_groups(gateway, [group.id], reason=reason, is_cancel=True)
    return partial(telemetry.warning, "group.overdue", f"Run group {reason}.", run_group=group.name)


class DeferredDependencyResolver(OnDemandTask):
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
        edges = found.edges[:_EDGES_PER_TICK]
        is_truncated = len(edges) < len(found.edges)
        self._after = edges[-1].id if is_truncated else found.last or 0
        tenants = {
            tenant for tenant in {edge.tenant for edge in edges} if try_lock_dependencies_of_tenant(gateway, tenant)
        }
        edges = [edge for edge in edges if edge.tenant in tenants]
        parents = _lock_and_find_parents(gateway, {edge.target for edge in edges})
        moved, duplicates = 0, []
        for edge in edges:
            if (parent := parents.get(edge.target)) is None:
                continue
            is_duplicate = _resolve(gateway, edge, parent)
            moved += is_duplicate is not None
            if is_duplicate:
                duplicates.append(edge.id)
        woken = satisfy_edges(gateway, duplicates).queues if duplicates else frozenset()
        return TickResult(moved, has_more=is_truncated, woken_queues=woken)


def _lock_and_find_parents(gateway: Gateway, targets: set[Target]) -> dict[Target, FoundParent]:
    """Return the parents that have finished, or are locked so that they can't finish before this transaction does."""
    job_ids = sorted(each.id for each in targets if each.kind is TargetKind.JOB and each.id is not None)
    group_ids = sorted(each.id for each in targets if each.kind is TargetKind.GROUP and each.id is not None)
    locked = try_lock_parents(gateway, job_ids, group_ids)
    # A separate statement, so that its snapshot sees the parents that finished while the locks were taken.
    parents, _ = find_parents(gateway, job_ids, group_ids)
    return {target: parent for target, parent in parents.items() if target in locked or parent.has_ended}


def _resolve(gateway: Gateway, edge: ResolvableEdge, parent: FoundParent) -> bool | None:
    """Resolve or reject an edge. Return whether it duplicates another edge, or ``None`` if it is locked."""
    cycle = find_cycle(gateway, [edge.target], job_id=edge.job_id, group_id=edge.group_id)
    if cycle is not None:
        _, is_own = cycle
        problem = "is this job or one of its run groups" if is_own else "depends on this job or its run group"
        return False if reject_edge(gateway, edge.id, f"cyclic: {parent.label} {problem}") else None
    return resolve_edge(gateway, edge.id, edge.target, has_ended=parent.has_ended)


class SignalSweeper(OnDemandTask):
    """Satisfy the dependencies that sending a signal skipped, because they were locked or there were too many."""

    name = "signals"
    interval_seconds = 5.0
    is_routine = True

    def __init__(self) -> None:
        self._after = _FIRST_SIGNAL

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Check up to a thousand awaited signal names, and satisfy up to ``batch`` dependencies on each."""
        missed = find_missed_signals(gateway, self._after, _SIGNALS_PER_TICK, batch)
        satisfied = satisfy_edges(gateway, missed.edge_ids)
        has_more = satisfied.edges >= batch
        if not has_more:
            self._after = missed.last or _FIRST_SIGNAL
        return TickResult(satisfied.edges, has_more=has_more, woken_queues=satisfied.queues)


class WorkflowRepairer(OnDemandTask):
    """Repair blocked jobs and run groups that older code or a lost write left waiting.

    Each tick scans the next window of jobs and of groups, wrapping around at the end. A repair should never be needed,
    so it is logged as a warning. This task only records finished parents and finishes groups. ``DependencyUpdater``
    then updates the dependents.
    """

    name = "blocked_sweeper"
    interval_seconds = 10
    # No index finds a stalled run group, so the shared check only reports the jobs that wait for one.
    max_skip_seconds = 60
    batch_size = 5_000

    def __init__(self) -> None:
        self._job_id = 0
        self._group_id = 0

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Check up to ``batch`` jobs and as many groups."""
        repairs = repair_blocked_jobs(gateway, self._job_id, batch)
        stalled, self._group_id = find_stalled_groups(gateway, self._group_id, batch)
        decided = len(aggregate_groups(gateway, stalled).decided) if stalled else 0
        self._job_id = repairs.reached
        moved = repairs.recounted + repairs.added_updates + decided
        return TickResult(
            moved,
            # Only continue at once after a repair, because there may be more damage nearby.
            has_more=moved > 0 and bool(self._job_id or self._group_id),
            woken_queues=repairs.woken_queues,
            reports=(lambda: _log_repairs(repairs.recounted, repairs.added_updates, decided),) if moved else (),
        )


def _log_repairs(recounted: int, added_updates: int, decided: int) -> None:
    telemetry.warning(
        "workflow.repaired",
        "Repaired jobs or run groups that were waiting for finished dependencies.",
        recounted=recounted,
        endings=added_updates,
        groups=decided,
    )
