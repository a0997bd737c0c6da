"""Apply changes to edges, and unblock, cancel or restore their dependent jobs. Nothing here waits for a lock."""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.edge_fates import Change
from django_pgbroker.store.arrays import array_of_booleans, array_of_integers, array_of_numbers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.workflows.revive import recount_unmet


class Changed(NamedTuple):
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
    holds: tuple[Change, ...] = ()


def apply_changes(gateway: Gateway | CallerGateway, changes: Sequence[Change]) -> Changed:
    """Apply the changes whose edge and job aren't locked. Call this in a transaction, with one change per edge.

    A job that one edge cancels and another releases is cancelled.
    """
    if not changes:
        return Changed()
    free, busy = _hold(gateway, changes)
    if not free:
        return Changed(busy=busy)
    cancelled = {change.edge.child_id for change in free if change.cancels}
    # A cancelled job's other edges stay as they are, in case the job is restored.
    marked = [change for change in free if change.cancels or change.edge.child_id not in cancelled]
    _mark(gateway, marked)
    woken = _lower(gateway, [change for change in marked if change.lowers])
    groups = _cancel(gateway, [change for change in marked if change.cancels])
    revived, revived_groups, revived_queues = _revive(gateway, {c.edge.child_id for c in marked if c.revives})
    return Changed(
        len(marked),
        busy,
        woken | revived_queues,
        groups | revived_groups,
        job_ids=frozenset(cancelled | revived),
        holds=tuple(change for change in marked if change.holds),
    )


def _hold(gateway: Gateway | CallerGateway, changes: Sequence[Change]) -> tuple[list[Change], frozenset[int]]:
    """Lock the jobs, then the edges. Return the changes that can be applied and the IDs of the busy edges.

    A change that is in neither is obsolete, because its job has changed state.
    """
    blocked = sorted({change.edge.child_id for change in changes if not change.revives})
    gone = sorted({change.edge.child_id for change in changes if change.revives})
    ours, others = _split(gateway, blocked, "lock_blocked_jobs", "find_blocked_jobs")
    ours_gone, others_gone = _split(gateway, gone, "lock_cancelled_jobs", "find_cancelled_jobs")
    if ours_gone:
        unready = find_unready(gateway, ours_gone)
        ours_gone, others_gone = ours_gone - unready, others_gone | unready
    wanted = [c for c in changes if c.edge.child_id in (ours_gone if c.revives else ours)]
    busy = {c.edge.id for c in changes if c.edge.child_id in (others_gone if c.revives else others)}
    held = {
        edge_id: (satisfied, has_failed)
        for edge_id, satisfied, has_failed in gateway.fetch(
            "lock_edges", {"ids": array_of_integers(sorted(c.edge.id for c in wanted))}
        )
    }
    free = [c for c in wanted if held.get(c.edge.id) == (c.edge.satisfied, c.edge.has_failed)]
    busy |= {c.edge.id for c in wanted} - {c.edge.id for c in free}
    return free, frozenset(busy)


def _split(gateway: Gateway | CallerGateway, ids: Collection[int], lock: str, find: str) -> tuple[set[int], set[int]]:
    """Return the IDs of the jobs that are now locked, and of those that another transaction has locked."""
    if not ids:
        return set(), set()
    ours = {int(job_id) for (job_id,) in gateway.fetch(lock, {"ids": array_of_integers(ids)})}
    missing = sorted(set(ids) - ours)
    others = gateway.fetch(find, {"ids": array_of_integers(missing)}) if missing else []
    return ours, {int(job_id) for (job_id,) in others}


def find_unready(gateway: Gateway | CallerGateway, ids: Iterable[int]) -> set[int]:
    """Return the jobs that can't be restored yet, because a parent is being acknowledged or finished.

    The parents of the other jobs are locked, so that none can finish unnoticed before its dependent is restored.
    """
    rows = gateway.fetch("find_open_parents", {"ids": array_of_integers(sorted(ids))})
    jobs = {row[1] for row in rows if row[1] is not None}
    groups = {row[2] for row in rows if row[2] is not None}
    busy_jobs: set[int] = set()
    if jobs:
        held = gateway.fetch("hold_free_parents", {"ids": array_of_integers(sorted(jobs))})
        if left := sorted(jobs - {job_id for (job_id,) in held}):
            found = gateway.fetch("find_endings", {"ids": array_of_integers(left)})
            busy_jobs = {row[0] for row in found if row[1] is not None and row[1] < JobState.COMPLETED}
    busy_groups: set[int] = set()
    if groups:
        held = gateway.fetch("hold_ended_groups", {"ids": array_of_integers(sorted(groups))})
        if left := sorted(groups - {row[0] for row in held}):
            found = gateway.fetch("find_existing_groups", {"ids": array_of_integers(left)})
            busy_groups = {group_id for (group_id,) in found}
    return {int(row[0]) for row in rows if row[1] in busy_jobs or row[2] in busy_groups}


def _mark(gateway: Gateway | CallerGateway, changes: Iterable[Change]) -> None:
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


def _lower(gateway: Gateway | CallerGateway, changes: Iterable[Change]) -> frozenset[str]:
    counts = Counter(change.edge.child_id for change in changes)
    if not counts:
        return frozenset()
    ids = sorted(counts)
    params = {"ids": array_of_integers(ids), "counts": array_of_integers(counts[job_id] for job_id in ids)}
    return frozenset(str(name) for (name,) in gateway.fetch("lower_unmet", params))


def _cancel(gateway: Gateway | CallerGateway, changes: Iterable[Change]) -> frozenset[int]:
    first: dict[int, Change] = {}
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
    rows = gateway.fetch("cancel_dependants", params)
    return frozenset(int(group_id) for _, group_id in rows if group_id is not None)


def _revive(gateway: Gateway | CallerGateway, ids: Collection[int]) -> tuple[set[int], frozenset[int], frozenset[str]]:
    """Restore cancelled jobs, and add dependency updates for their other finished parents."""
    if not ids:
        return set(), frozenset(), frozenset()
    chosen = array_of_integers(sorted(ids))
    params = {
        "ids": chosen,
        "keep_attempts": False,
        "timeout_seconds": get_settings().default_timeout_seconds,
        "is_revival": True,
    }
    rows = gateway.fetch("redrive_jobs", params)
    woken = {str(queue) for _, state, queue, _ in rows if state == JobState.PENDING}
    woken.update(recount_unmet(gateway, [row[0] for row in rows if row[1] == JobState.BLOCKED]))
    gateway.fetch("note_missed_endings", {"ids": chosen, "again": True})
    return {int(row[0]) for row in rows}, frozenset(int(row[3]) for row in rows if row[3] is not None), frozenset(woken)
