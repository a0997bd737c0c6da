"""Update dependent jobs when a parent finishes or is redriven."""

import json
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from django_pgbroker.domain.workflows.dependency_states import Callback, OnFailure
from django_pgbroker.domain.workflows.edge_fates import (
    Change,
    Edge,
    Ending,
    Parent,
    decide_edge,
    describe_group,
    describe_job,
    describe_missing_group,
    fail_edge,
)
from django_pgbroker.domain.workflows.edges import LATE_AFTER_END, describe_wanted
from django_pgbroker.store.arrays import array_of_booleans, array_of_integers
from django_pgbroker.store.gateway import CallerGateway, Gateway, Params, Row
from django_pgbroker.store.workflows.edge_changes import Changed, apply_changes


class Settled(NamedTuple):
    """The result of processing dependency updates.

    Args:
        finished: The number of dependency updates that are done.
        edges: The number of edges that changed.
        woken_queues: The queues that have new pending jobs.
        group_ids: The run groups whose members were cancelled or restored.
        has_more: Whether there is more work to do immediately.
        reached: The ID of the last dependency update that was read.
        job_ids: The jobs that were cancelled or restored, whose own dependents are next.
        is_stuck: Whether a full batch made no progress.
        holds: The changes that leave a job waiting for an operator, to be logged.
    """

    told: int = 0
    edges: int = 0
    woken_queues: frozenset[str] = frozenset()
    group_ids: frozenset[int] = frozenset()
    has_more: bool = False
    reached: int = 0
    job_ids: frozenset[int] = frozenset()
    is_stuck: bool = False
    holds: tuple[Change, ...] = ()


class _Notice(NamedTuple):
    id: int
    job_id: int | None
    group_id: int | None
    told_to: int


def settle_endings(gateway: Gateway, batch: int, after: int = 0) -> Settled:
    """Process the next dependency updates after the ID ``after``. Call this in a transaction.

    ``batch`` limits the number of updates, of edges to jobs and of edges to groups.
    """
    notices = [_Notice._make(row) for row in gateway.fetch("lock_endings", {"after": after, "batch": batch})]
    return _settle(gateway, notices, batch)


def settle_endings_of(
    gateway: Gateway | CallerGateway, batch: int, job_ids: Iterable[int] = (), group_ids: Iterable[int] = ()
) -> Settled:
    """Process the dependency updates of these jobs and groups, like ``process_dependency_updates()``."""
    params: Params = {
        "job_ids": array_of_integers(job_ids), "group_ids": array_of_integers(group_ids), "batch": batch,
    }  # fmt: skip
    notices = [_Notice._make(row) for row in gateway.fetch("lock_endings_of", params)]
    return _settle(gateway, notices, batch)


def settle_through(
    gateway: Gateway | CallerGateway,
    batch: int,
    rounds: int,
    job_ids: Collection[int] = (),
    group_ids: Collection[int] = (),
) -> Settled:
    """Update the dependents of these jobs and groups, then their dependents, and so on. Call this in a transaction.

    It stops after ``rounds`` rounds or twice ``batch`` edges. Maintenance does the rest, including any locked rows.
    """
    jobs, groups = set(job_ids), set(group_ids)
    done: list[Settled] = []
    while (jobs or groups) and len(done) < rounds and sum(each.edges for each in done) < 2 * batch:
        settled = settle_endings_of(gateway, batch, sorted(jobs), sorted(groups))
        done.append(settled)
        if not settled.has_more:
            break
        jobs |= settled.job_ids
    return join(done)


def settle_late_edges(gateway: Gateway, batch: int) -> Settled:
    """Fail up to ``batch`` edges whose deadline has passed."""
    rows = gateway.fetch("find_late_edges", {"batch": batch})
    if not rows:
        return Settled()
    changed = apply_changes(gateway, [_fail_late(row) for row in rows])
    closed = _close_edges_of_ended(gateway, [row[0] for row in rows if row[0] not in changed.busy])
    return Settled(
        edges=changed.edges,
        woken_queues=changed.woken_queues,
        group_ids=changed.group_ids,
        holds=changed.holds,
        has_more=len(rows) >= batch and changed.edges + closed > 0,
    )


def _close_edges_of_ended(gateway: Gateway, ids: Iterable[int]) -> int:
    """Close overdue edges of finished jobs, which would fill every batch. Lock first, to see a redriven job."""
    held = gateway.fetch("lock_edges", {"ids": array_of_integers(ids)})
    left = [edge_id for edge_id, satisfied, has_failed in held if not (satisfied or has_failed)]
    if not left:
        return 0
    return len(gateway.fetch("close_late_edges", {"ids": array_of_integers(left), "reason": LATE_AFTER_END}))


def _fail_late(row: Row) -> Change:
    edge_id, child_id, on_failure, reason, signal, wanted, job_id, group_id = row
    edge = Edge(edge_id, child_id, None, OnFailure(on_failure), False, False, True, reason)
    if signal is not None:
        return fail_edge(edge, f"signal {signal!r} did not arrive by the deadline")
    if wanted is not None:
        return fail_edge(edge, f"{describe_wanted(json.loads(wanted))} was not enqueued by the deadline")
    return fail_edge(edge, f"{f'job {job_id}' if job_id else f'run group {group_id}'} did not complete by the deadline")


def _settle(gateway: Gateway | CallerGateway, notices: Sequence[_Notice], batch: int) -> Settled:
    if not notices:
        return Settled()
    parents = _look_at_parents(gateway, notices)
    known = [notice for notice in notices if notice.id in parents]
    edges, told_to = _find_edges(gateway, known, parents, batch)
    changes = {
        notice_id: [change for edge in found if (change := decide_edge(edge, parents[notice_id]))]
        for notice_id, found in edges.items()
    }
    # Two updates for the same parent find the same edges.
    once = {change.edge.id: change for each in changes.values() for change in each}
    changed = apply_changes(gateway, list(once.values()))
    told, has_advanced = _settle_notices(gateway, known, told_to, changes, changed)
    has_moved = has_advanced or bool(told or changed.edges)
    return Settled(
        told=told,
        edges=changed.edges,
        woken_queues=changed.woken_queues,
        group_ids=changed.group_ids,
        holds=changed.holds,
        has_more=has_moved and bool(told_to or len(notices) >= batch or changed.job_ids),
        is_stuck=len(notices) >= batch and not has_moved,
        reached=notices[-1].id,
        job_ids=changed.job_ids,
    )


def _look_at_parents(gateway: Gateway | CallerGateway, notices: Iterable[_Notice]) -> dict[int, Parent]:
    """Return the parents by the ID of their update. Parents that another transaction is changing are left out."""
    notices = list(notices)
    jobs = _look_at_jobs(gateway, sorted({notice.job_id for notice in notices if notice.job_id is not None}))
    groups = _look_at_groups(gateway, sorted({notice.group_id for notice in notices if notice.group_id is not None}))
    found = {}
    for notice in notices:
        parent = jobs.get(notice.job_id or 0) if notice.group_id is None else groups.get(notice.group_id)
        if parent is not None:
            found[notice.id] = parent
    return found


def _look_at_jobs(gateway: Gateway | CallerGateway, ids: Sequence[int]) -> dict[int, Parent]:
    """Lock the jobs before reading them, so that no redrive can intervene. Skip any that are being redriven."""
    if not ids:
        return {}
    params = {"ids": array_of_integers(ids)}
    held = {job_id for (job_id,) in gateway.fetch("hold_ended_jobs", params)}
    found = {}
    for job_id, state, culprit_id, job_type in gateway.fetch("find_endings", params):
        parent = describe_job(job_id, state, job_type, culprit_id)
        is_archived = parent.has_ended and parent.exists
        if job_id in held or not is_archived:
            found[int(job_id)] = parent
    return found


def _look_at_groups(gateway: Gateway | CallerGateway, ids: Sequence[int]) -> dict[int, Parent]:
    if not ids:
        return {}
    held = {
        int(row[0]): describe_group(*row) for row in gateway.fetch("hold_ended_groups", {"ids": array_of_integers(ids)})
    }
    if missing := sorted(set(ids) - held.keys()):
        existing = {each for (each,) in gateway.fetch("find_existing_groups", {"ids": array_of_integers(missing)})}
        held.update({group_id: describe_missing_group(group_id) for group_id in missing if group_id not in existing})
    return held


def _find_edges(
    gateway: Gateway | CallerGateway, notices: Sequence[_Notice], parents: dict[int, Parent], batch: int
) -> tuple[dict[int, list[Edge]], dict[int, int]]:
    """Return the edges that each update may change, and the position of each update that has more edges."""
    edges: dict[int, list[Edge]] = {notice.id: [] for notice in notices}
    told_to: dict[int, int] = {}
    of_jobs = [notice for notice in notices if notice.group_id is None]
    of_groups = [notice for notice in notices if notice.group_id is not None]
    for name, some in (("find_edges_of_jobs", of_jobs), ("find_edges_of_groups", of_groups)):
        if not some:
            continue
        params = {
            "notices": array_of_integers(notice.id for notice in some),
            "parents": array_of_integers(notice.job_id or notice.group_id or 0 for notice in some),
            "told_to": array_of_integers(notice.told_to for notice in some),
            "opens": array_of_booleans(parents[notice.id].ending is not Ending.OPEN for notice in some),
            "fails": array_of_booleans(parents[notice.id].ending is not Ending.FAILED for notice in some),
            "batch": batch + 1,
        }
        rows = gateway.fetch(name, params)
        for notice_id, *columns in rows[:batch]:
            edges[notice_id].append(_read_edge(columns))
        if len(rows) > batch:
            order = [notice.id for notice in some]
            for notice in some[order.index(rows[batch][0]) :]:
                told_to[notice.id] = edges[notice.id][-1].child_id if edges[notice.id] else notice.told_to
    return edges, told_to


def _read_edge(columns: Sequence[object]) -> Edge:
    edge = Edge._make(columns)
    callback = None if edge.callback is None else Callback(edge.callback)
    return edge._replace(callback=callback, on_failure=OnFailure(edge.on_failure))


def _settle_notices(
    gateway: Gateway | CallerGateway,
    notices: Sequence[_Notice],
    told_to: dict[int, int],
    changes: dict[int, list[Change]],
    changed: Changed,
) -> tuple[int, bool]:
    """Delete the finished updates and save the positions of the others.

    Return the number finished, and whether any of the others advanced.
    """
    waiting = dict(told_to)
    for notice_id, some in changes.items():
        busy = [change.edge.child_id for change in some if change.edge.id in changed.busy]
        if busy:
            waiting[notice_id] = min(busy) - 1
    done = [notice.id for notice in notices if notice.id not in waiting]
    left = sorted(waiting)
    if done or left:
        params = {
            "done": array_of_integers(done),
            "ids": array_of_integers(left),
            "told_to": array_of_integers(waiting[notice_id] for notice_id in left),
        }
        gateway.execute("settle_endings", params)
    has_advanced = any(waiting[notice.id] > notice.told_to for notice in notices if notice.id in waiting)
    return len(done), has_advanced


def join(settled: Collection[Settled]) -> Settled:
    return Settled(
        sum(each.told for each in settled),
        sum(each.edges for each in settled),
        frozenset().union(*(each.woken_queues for each in settled)),
        frozenset().union(*(each.group_ids for each in settled)),
        any(each.has_more for each in settled),
        max((each.reached for each in settled), default=0),
        frozenset().union(*(each.job_ids for each in settled)),
        any(each.is_stuck for each in settled),
        tuple(change for each in settled for change in each.holds),
    )
