"""Update dependent jobs when a parent finishes or is redriven.

Nothing here waits for a lock. A dependency update stays in the table until all its dependents are processed, so locked
rows are retried later, and any number of processes can run these functions at once.
"""

import json
from collections.abc import Collection, Iterable, Sequence
from typing import Any, NamedTuple

import psycopg

from django_pgbroker.domain.workflows.dependency_states import Callback, OnFailure
from django_pgbroker.domain.workflows.edge_rules import (
    EdgeChange,
    Parent,
    ParentOutcome,
    StoredEdge,
    decide_edge,
    describe_group,
    describe_job,
    describe_missing_group,
    fail_edge,
)
from django_pgbroker.domain.workflows.graph import LATE_AFTER_END, describe_deferred_target
from django_pgbroker.store.arrays import array_of_booleans, array_of_integers
from django_pgbroker.store.gateway import CallerGateway, Gateway, Params, Row
from django_pgbroker.store.workflows.edge_changes import ChangeResult, apply_changes

#: The limit per poll cycle, which must stay short. Maintenance releases the rest of a larger fan-out.
MAX_RELEASED = 2_000


class Released(NamedTuple):
    """The unblocked jobs of each queue that has new pending ones, and the parents with dependents left to update."""

    queues: dict[str, list[int]]
    unfinished_parents: list[int]


def send_release_dependents(gateway: Gateway, ids: Iterable[int]) -> psycopg.Cursor[Any]:
    """Unblock up to ``MAX_RELEASED`` dependents of completed jobs. Read the result with ``read_released()``.

    Call this in the transaction that acknowledged the jobs. Releasing twice is harmless.
    """
    return gateway.send("release_dependents", {"ids": array_of_integers(ids), "most": MAX_RELEASED})


def read_released(cursor: psycopg.Cursor[Any]) -> Released:
    rows = cursor.fetchall()
    return Released(
        {name: ids for name, ids in rows if name is not None}, [ids[0] for name, ids in rows if name is None]
    )


class UpdateResult(NamedTuple):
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

    finished: int = 0
    edges: int = 0
    woken_queues: frozenset[str] = frozenset()
    group_ids: frozenset[int] = frozenset()
    has_more: bool = False
    reached: int = 0
    job_ids: frozenset[int] = frozenset()
    is_stuck: bool = False
    holds: tuple[EdgeChange, ...] = ()


class _Update(NamedTuple):
    id: int
    job_id: int | None
    group_id: int | None
    last_dependent_id: int


def process_dependency_updates(gateway: Gateway, batch: int, after: int = 0) -> UpdateResult:
    """Process the next dependency updates after the ID ``after``. Call this in a transaction.

    ``batch`` limits the number of updates, of edges to jobs and of edges to groups.
    """
    updates = [_Update._make(row) for row in gateway.fetch("lock_dependency_updates", {"after": after, "batch": batch})]
    return _process(gateway, updates, batch)


def process_dependency_updates_of(
    gateway: Gateway | CallerGateway, batch: int, job_ids: Iterable[int] = (), group_ids: Iterable[int] = ()
) -> UpdateResult:
    """Process the dependency updates of these jobs and groups, like ``process_dependency_updates()``."""
    params: Params = {
        "job_ids": array_of_integers(job_ids), "group_ids": array_of_integers(group_ids), "batch": batch,
    }  # fmt: skip
    updates = [_Update._make(row) for row in gateway.fetch("lock_dependency_updates_of", params)]
    return _process(gateway, updates, batch)


def update_dependents(
    gateway: Gateway | CallerGateway,
    batch: int,
    rounds: int,
    job_ids: Collection[int] = (),
    group_ids: Collection[int] = (),
) -> UpdateResult:
    """Update the dependents of these jobs and groups, then their dependents, and so on. Call this in a transaction.

    It stops after ``rounds`` rounds or twice ``batch`` edges. Maintenance does the rest, including any locked rows.
    """
    jobs, groups = set(job_ids), set(group_ids)
    done: list[UpdateResult] = []
    while (jobs or groups) and len(done) < rounds and sum(each.edges for each in done) < 2 * batch:
        result = process_dependency_updates_of(gateway, batch, sorted(jobs), sorted(groups))
        done.append(result)
        if not result.has_more:
            break
        jobs |= result.job_ids
    return merge_results(done)


def fail_overdue_edges(gateway: Gateway, batch: int) -> UpdateResult:
    """Fail up to ``batch`` edges whose deadline has passed."""
    rows = gateway.fetch("find_late_edges", {"batch": batch})
    if not rows:
        return UpdateResult()
    changed = apply_changes(gateway, [_fail_overdue(row) for row in rows])
    closed = _close_edges_of_finished_jobs(gateway, [row[0] for row in rows if row[0] not in changed.busy])
    return UpdateResult(
        edges=changed.edges,
        woken_queues=changed.woken_queues,
        group_ids=changed.group_ids,
        holds=changed.holds,
        has_more=len(rows) >= batch and changed.edges + closed > 0,
    )


def _close_edges_of_finished_jobs(gateway: Gateway, ids: Iterable[int]) -> int:
    """Close overdue edges of finished jobs, which would fill every batch. Lock first, to see a redriven job."""
    locked = gateway.fetch("lock_edges", {"ids": array_of_integers(ids)})
    left = [edge_id for edge_id, satisfied, has_failed in locked if not (satisfied or has_failed)]
    if not left:
        return 0
    return len(gateway.fetch("close_late_edges", {"ids": array_of_integers(left), "reason": LATE_AFTER_END}))


def _fail_overdue(row: Row) -> EdgeChange:
    edge_id, child_id, on_failure, reason, signal, wanted, job_id, group_id = row
    edge = StoredEdge(edge_id, child_id, None, OnFailure(on_failure), False, False, True, reason)
    if signal is not None:
        return fail_edge(edge, f"signal {signal!r} did not arrive by the deadline")
    if wanted is not None:
        return fail_edge(edge, f"{describe_deferred_target(json.loads(wanted))} was not enqueued by the deadline")
    return fail_edge(edge, f"{f'job {job_id}' if job_id else f'run group {group_id}'} did not complete by the deadline")


def _process(gateway: Gateway | CallerGateway, updates: Sequence[_Update], batch: int) -> UpdateResult:
    if not updates:
        return UpdateResult()
    parents = _read_parents(gateway, updates)
    known = [update for update in updates if update.id in parents]
    edges, positions = _find_edges(gateway, known, parents, batch)
    changes = {
        update_id: [change for edge in found if (change := decide_edge(edge, parents[update_id]))]
        for update_id, found in edges.items()
    }
    # Two updates for the same parent find the same edges.
    unique_changes = {change.edge.id: change for each in changes.values() for change in each}
    changed = apply_changes(gateway, list(unique_changes.values()))
    finished, has_advanced = _save_progress(gateway, known, positions, changes, changed)
    has_moved = has_advanced or bool(finished or changed.edges)
    return UpdateResult(
        finished=finished,
        edges=changed.edges,
        woken_queues=changed.woken_queues,
        group_ids=changed.group_ids,
        holds=changed.holds,
        has_more=has_moved and bool(positions or len(updates) >= batch or changed.job_ids),
        is_stuck=len(updates) >= batch and not has_moved,
        reached=updates[-1].id,
        job_ids=changed.job_ids,
    )


def _read_parents(gateway: Gateway | CallerGateway, updates: Iterable[_Update]) -> dict[int, Parent]:
    """Return the parents by the ID of their update. Parents that another transaction is changing are left out."""
    updates = list(updates)
    jobs = _read_parent_jobs(gateway, sorted({update.job_id for update in updates if update.job_id is not None}))
    groups = _read_parent_groups(
        gateway, sorted({update.group_id for update in updates if update.group_id is not None})
    )
    found = {}
    for update in updates:
        parent = jobs.get(update.job_id or 0) if update.group_id is None else groups.get(update.group_id)
        if parent is not None:
            found[update.id] = parent
    return found


def _read_parent_jobs(gateway: Gateway | CallerGateway, ids: Sequence[int]) -> dict[int, Parent]:
    """Lock the jobs before reading them, so that no redrive can intervene. Skip any that are being redriven."""
    if not ids:
        return {}
    params = {"ids": array_of_integers(ids)}
    locked = {job_id for (job_id,) in gateway.fetch("try_lock_archived_parents", params)}
    found = {}
    for job_id, state, culprit_id, job_type in gateway.fetch("find_parent_states", params):
        parent = describe_job(job_id, state, job_type, culprit_id)
        is_archived = parent.has_ended and parent.exists
        if job_id in locked or not is_archived:
            found[int(job_id)] = parent
    return found


def _read_parent_groups(gateway: Gateway | CallerGateway, ids: Sequence[int]) -> dict[int, Parent]:
    if not ids:
        return {}
    locked = {
        int(row[0]): describe_group(*row)
        for row in gateway.fetch("try_lock_parent_groups", {"ids": array_of_integers(ids)})
    }
    if missing := sorted(set(ids) - locked.keys()):
        existing = {each for (each,) in gateway.fetch("find_existing_groups", {"ids": array_of_integers(missing)})}
        locked.update({group_id: describe_missing_group(group_id) for group_id in missing if group_id not in existing})
    return locked


def _find_edges(
    gateway: Gateway | CallerGateway, updates: Sequence[_Update], parents: dict[int, Parent], batch: int
) -> tuple[dict[int, list[StoredEdge]], dict[int, int]]:
    """Return the edges that each update may change, and the position of each update that has more edges."""
    edges: dict[int, list[StoredEdge]] = {update.id: [] for update in updates}
    positions: dict[int, int] = {}
    of_jobs = [update for update in updates if update.group_id is None]
    of_groups = [update for update in updates if update.group_id is not None]
    for name, selected in (("find_edges_of_jobs", of_jobs), ("find_edges_of_groups", of_groups)):
        if not selected:
            continue
        params = {
            "notices": array_of_integers(update.id for update in selected),
            "parents": array_of_integers(update.job_id or update.group_id or 0 for update in selected),
            "told_to": array_of_integers(update.last_dependent_id for update in selected),
            "opens": array_of_booleans(parents[update.id].outcome is not ParentOutcome.OPEN for update in selected),
            "fails": array_of_booleans(parents[update.id].outcome is not ParentOutcome.FAILED for update in selected),
            "batch": batch + 1,
        }
        rows = gateway.fetch(name, params)
        for update_id, *columns in rows[:batch]:
            edges[update_id].append(_read_edge(columns))
        if len(rows) > batch:
            order = [update.id for update in selected]
            for update in selected[order.index(rows[batch][0]) :]:
                positions[update.id] = edges[update.id][-1].child_id if edges[update.id] else update.last_dependent_id
    return edges, positions


def _read_edge(columns: Sequence[object]) -> StoredEdge:
    edge = StoredEdge._make(columns)
    callback = None if edge.callback is None else Callback(edge.callback)
    return edge._replace(callback=callback, on_failure=OnFailure(edge.on_failure))


def _save_progress(
    gateway: Gateway | CallerGateway,
    updates: Sequence[_Update],
    positions: dict[int, int],
    changes: dict[int, list[EdgeChange]],
    changed: ChangeResult,
) -> tuple[int, bool]:
    """Delete the finished updates and save the positions of the others.

    Return the number finished, and whether any of the others advanced.
    """
    unfinished = dict(positions)
    for update_id, selected in changes.items():
        busy = [change.edge.child_id for change in selected if change.edge.id in changed.busy]
        if busy:
            unfinished[update_id] = min(busy) - 1
    done = [update.id for update in updates if update.id not in unfinished]
    left = sorted(unfinished)
    if done or left:
        params = {
            "done": array_of_integers(done),
            "ids": array_of_integers(left),
            "told_to": array_of_integers(unfinished[update_id] for update_id in left),
        }
        gateway.execute("finish_dependency_updates", params)
    has_advanced = any(
        unfinished[update.id] > update.last_dependent_id for update in updates if update.id in unfinished
    )
    return len(done), has_advanced


def merge_results(results: Collection[UpdateResult]) -> UpdateResult:
    return UpdateResult(
        sum(each.finished for each in results),
        sum(each.edges for each in results),
        frozenset().union(*(each.woken_queues for each in results)),
        frozenset().union(*(each.group_ids for each in results)),
        any(each.has_more for each in results),
        max((each.reached for each in results), default=0),
        frozenset().union(*(each.job_ids for each in results)),
        any(each.is_stuck for each in results),
        tuple(change for each in results for change in each.holds),
    )
