"""Apply changes to edges, and unblock, cancel or restore their dependent jobs. Nothing here waits for a lock."""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.edge_rules import EdgeChange
from django_pgbroker.store.arrays import array_of_booleans, array_of_integers, array_of_numbers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.workflows.redrive import recount_unmet


class ChangeResult(NamedTuple):
    """The result of applying changes.

    Args:
        busy: The IDs of the edges that were skipped because they or their jobs are locked.
        job_ids: The jobs that were cancelled or restored, whose own dependents must be updated next.
        holds: The changes that leave a job waiting for an operator.
    """

    edges: int = 0
    busy: frozenset[int] = frozenset()
    woken_queues: frozenset[str] = frozenset()
    group_ids: frozenset[int] = frozenset()
    job_ids: frozenset[int] = frozenset()
    holds: tuple[EdgeChange, ...] = ()


def apply_changes(gateway: Gateway | CallerGateway, changes: Sequence[EdgeChange]) -> ChangeResult:
    """Apply the changes whose edge and job aren't locked. Call this in a transaction, with one change per edge.

    A job that one edge cancels and another releases is cancelled.
    """
    if not changes:
        return ChangeResult()
    applicable, busy = _lock_changes(gateway, changes)
    if not applicable:
        return ChangeResult(busy=busy)
    cancelled = {change.edge.child_id for change in applicable if change.cancels}
    # A cancelled job's other edges stay as they are, in case the job is restored.
    marked = [change for change in applicable if change.cancels or change.edge.child_id not in cancelled]
    _mark(gateway, marked)
    woken = _decrement_unmet(gateway, [change for change in marked if change.lowers_unmet])
    groups = _cancel(gateway, [change for change in marked if change.cancels])
    restored, restored_groups, restored_queues = _restore(gateway, {c.edge.child_id for c in marked if c.restores})
    return ChangeResult(
        len(marked),
        busy,
        woken | restored_queues,
        groups | restored_groups,
        job_ids=frozenset(cancelled | restored),
        holds=tuple(change for change in marked if change.holds),
    )


def _lock_changes(
    gateway: Gateway | CallerGateway, changes: Sequence[EdgeChange]
) -> tuple[list[EdgeChange], frozenset[int]]:
    """Lock the jobs, then the edges. Return the changes that can be applied and the IDs of the busy edges.

    A change that is in neither is obsolete, because its job has changed state.
    """
    blocked = sorted({change.edge.child_id for change in changes if not change.restores})
    cancelled_ids = sorted({change.edge.child_id for change in changes if change.restores})
    locked, locked_elsewhere = _try_lock_jobs(gateway, blocked, "lock_blocked_jobs", "find_blocked_jobs")
    locked_cancelled, busy_cancelled = _try_lock_jobs(
        gateway, cancelled_ids, "lock_cancelled_jobs", "find_cancelled_jobs"
    )
    if locked_cancelled:
        with_busy_parents = _find_with_busy_parents(gateway, locked_cancelled)
        locked_cancelled, busy_cancelled = locked_cancelled - with_busy_parents, busy_cancelled | with_busy_parents
    candidates = [c for c in changes if c.edge.child_id in (locked_cancelled if c.restores else locked)]
    busy = {c.edge.id for c in changes if c.edge.child_id in (busy_cancelled if c.restores else locked_elsewhere)}
    locked_rows = {
        edge_id: (satisfied, has_failed)
        for edge_id, satisfied, has_failed in gateway.fetch(
            "lock_edges", {"ids": array_of_integers(sorted(c.edge.id for c in candidates))}
        )
    }
    applicable = [c for c in candidates if locked_rows.get(c.edge.id) == (c.edge.satisfied, c.edge.has_failed)]
    busy |= {c.edge.id for c in candidates} - {c.edge.id for c in applicable}
    return applicable, frozenset(busy)


def _try_lock_jobs(
    gateway: Gateway | CallerGateway, ids: Collection[int], lock: str, find: str
) -> tuple[set[int], set[int]]:
    """Return the IDs of the jobs that are now locked, and of those that another transaction has locked."""
    if not ids:
        return set(), set()
    locked = {int(job_id) for (job_id,) in gateway.fetch(lock, {"ids": array_of_integers(ids)})}
    missing = sorted(set(ids) - locked)
    locked_elsewhere = gateway.fetch(find, {"ids": array_of_integers(missing)}) if missing else []
    return locked, {int(job_id) for (job_id,) in locked_elsewhere}


def _find_with_busy_parents(gateway: Gateway | CallerGateway, ids: Iterable[int]) -> set[int]:
    """Return the jobs that can't be restored yet, because a parent is being acknowledged or finished.

    The parents of the other jobs are locked, so that none can finish unnoticed before its dependent is restored.
    """
    rows = gateway.fetch("find_open_parents", {"ids": array_of_integers(sorted(ids))})
    jobs = {row[1] for row in rows if row[1] is not None}
    groups = {row[2] for row in rows if row[2] is not None}
    busy_jobs: set[int] = set()
    if jobs:
        locked_rows = gateway.fetch("try_lock_parent_jobs", {"ids": array_of_integers(sorted(jobs))})
        if left := sorted(jobs - {job_id for (job_id,) in locked_rows}):
            found = gateway.fetch("find_parent_states", {"ids": array_of_integers(left)})
            busy_jobs = {row[0] for row in found if row[1] is not None and row[1] < JobState.COMPLETED}
    busy_groups: set[int] = set()
    if groups:
        locked_rows = gateway.fetch("try_lock_parent_groups", {"ids": array_of_integers(sorted(groups))})
        if left := sorted(groups - {row[0] for row in locked_rows}):
            found = gateway.fetch("find_existing_groups", {"ids": array_of_integers(left)})
            busy_groups = {group_id for (group_id,) in found}
    return {int(row[0]) for row in rows if row[1] in busy_jobs or row[2] in busy_groups}


def _mark(gateway: Gateway | CallerGateway, changes: Iterable[EdgeChange]) -> None:
    ordered = sorted(changes, key=lambda change: change.edge.id)
    if not ordered:
        return
    params = {
        "ids": array_of_integers(change.edge.id for change in ordered),
        "satisfied": array_of_booleans(change.satisfied for change in ordered),
        "failed": array_of_booleans(change.failed for change in ordered),
        "reasons": array_of_texts(change.reason for change in ordered),
    }
    gateway.execute("mark_edges", params)


def _decrement_unmet(gateway: Gateway | CallerGateway, changes: Iterable[EdgeChange]) -> frozenset[str]:
    counts = Counter(change.edge.child_id for change in changes)
    if not counts:
        return frozenset()
    ids = sorted(counts)
    params = {"ids": array_of_integers(ids), "counts": array_of_integers(counts[job_id] for job_id in ids)}
    return frozenset(str(name) for (name,) in gateway.fetch("decrement_unmet", params))


def _cancel(gateway: Gateway | CallerGateway, changes: Iterable[EdgeChange]) -> frozenset[int]:
    first: dict[int, EdgeChange] = {}
    for change in sorted(changes, key=lambda change: change.edge.id):
        first.setdefault(change.edge.child_id, change)
    if not first:
        return frozenset()
    ids = sorted(first)
    params = {
        "ids": array_of_integers(ids),
        "culprits": array_of_numbers(first[job_id].culprit_id for job_id in ids),
        "reasons": array_of_texts(first[job_id].reason for job_id in ids),
    }
    rows = gateway.fetch("cancel_dependents", params)
    return frozenset(int(group_id) for _, group_id in rows if group_id is not None)


def _restore(gateway: Gateway | CallerGateway, ids: Collection[int]) -> tuple[set[int], frozenset[int], frozenset[str]]:
    """Restore cancelled jobs, and add dependency updates for their other finished parents."""
    if not ids:
        return set(), frozenset(), frozenset()
    job_ids = array_of_integers(sorted(ids))
    params = {
        "ids": job_ids,
        "keep_attempts": False,
        "at_most_once": "{}",
        "timeout_seconds": get_settings().default_timeout_seconds,
        "is_revival": True,
    }
    rows = gateway.fetch("redrive_jobs", params)
    woken = {str(queue) for _, state, queue, _ in rows if state == JobState.PENDING}
    woken.update(recount_unmet(gateway, [row[0] for row in rows if row[1] == JobState.BLOCKED]))
    gateway.fetch("add_missing_dependency_updates", {"ids": job_ids, "again": True})
    return {int(row[0]) for row in rows}, frozenset(int(row[3]) for row in rows if row[3] is not None), frozenset(woken)
