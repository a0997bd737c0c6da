"""Lock and check the parents of jobs that are being redriven, in the action's transaction.

The jobs that were cancelled because of a redriven job are restored separately, by ``update_dependents()``.
"""

from collections.abc import Callable, Collection, Iterable
from typing import NamedTuple

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, GroupState
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway, Gateway


class FailedParent(NamedTuple):
    """Why a redriven job would stay blocked forever. ``parent_id`` is ``None`` if the cause is a run group."""

    job_id: int
    parent_id: int | None
    reason: str


def lock_open_parents(gateway: CallerGateway, ids: Collection[int]) -> list[FailedParent]:
    """Lock the unsatisfied parents of finished jobs, so that none finishes unnoticed, and return the failed ones.

    Call this in a transaction that has locked the jobs. The parents are read again after locking, to see any that
    finished during the wait.
    """
    params = {"ids": array_of_integers(sorted(ids))}
    rows = gateway.fetch("find_open_parents", params)
    if not rows:
        return []
    jobs = sorted({row[1] for row in rows if row[1] is not None})
    groups = sorted({row[2] for row in rows if row[2] is not None})
    if jobs:
        gateway.fetch("lock_parent_jobs", {"ids": array_of_integers(jobs)})
    if groups:
        gateway.fetch("lock_parent_groups", {"ids": array_of_integers(groups)})
    found = [_find_failed_parent(*row) for row in gateway.fetch("find_open_parents", params)]
    return [failure for failure in found if failure]


def _find_failed_parent(  # noqa: PLR0917
    job_id: int,
    parent_id: int | None,
    group_id: int | None,
    callback: int | None,
    state: int | None,
    job_type: str | None,
    group_name: str | None,
    group_state: int | None,
) -> FailedParent | None:
    if parent_id is not None:
        if state is None:
            return FailedParent(job_id, parent_id, f"depends on job {parent_id}, which does not exist")
        parent_state = JobState(state)
        if parent_state.is_finished and parent_state is not JobState.COMPLETED:
            return FailedParent(
                job_id, parent_id, f"depends on job {parent_id} ({job_type}), which is {parent_state.label}"
            )
        return None
    if group_state is None:
        return FailedParent(job_id, None, f"depends on run group {group_id}, which does not exist")
    failing_state = GroupState.COMPLETED if callback == Callback.FAILED else GroupState.FAILED
    if callback != Callback.ENDED and group_state == failing_state:
        return FailedParent(
            job_id, None, f"depends on run group {group_id} ({group_name}), which has {failing_state.label}"
        )
    return None


def find_retries(gateway: CallerGateway, ids: Iterable[int]) -> dict[int, int]:
    """Map each failed job to the job that must be retried to restore it: itself, or else its root cause.

    A job is left out if both retries would be refused. This takes no locks.
    """
    root_causes = _find_failed(gateway, ids)
    failed = root_causes.keys() | _find_failed(gateway, root_causes.values()).keys()
    rows = gateway.fetch("find_open_parents", {"ids": array_of_integers(sorted(failed))})
    free = failed - {row[0] for row in rows if _find_failed_parent(*row)}
    candidates = {job_id: job_id if job_id in free else culprit_id for job_id, culprit_id in root_causes.items()}
    return {job_id: retried for job_id, retried in candidates.items() if retried in free}


def _find_failed(gateway: CallerGateway, ids: Iterable[int]) -> dict[int, int]:
    """Map the jobs that finished without completing to their root cause, or to themselves."""
    rows = gateway.fetch("find_parent_states", {"ids": array_of_integers(sorted(set(ids)))})
    return {job_id: culprit_id or job_id for job_id, state, culprit_id, _ in rows if (state or 0) > JobState.COMPLETED}


def find_unredrivable(ids: Iterable[int], failures: Collection[FailedParent]) -> dict[int, str]:
    """Map each job that can't be redriven to the reason. A failed parent is fine if it is redriven too."""
    remaining, refused = set(ids), dict[int, str]()
    while True:
        found = {
            each.job_id: each.reason
            for each in failures
            if each.job_id in remaining and (each.parent_id is None or each.parent_id not in remaining)
        }
        if not found:
            return refused
        refused.update(found)
        remaining -= found.keys()


def repeat_dependency_updates(gateway: CallerGateway, ids: Iterable[int]) -> None:
    """Add a dependency update for each finished parent of these blocked jobs, even if one exists."""
    gateway.fetch("add_missing_dependency_updates", {"ids": array_of_integers(sorted(ids)), "again": True})


def recount_unmet(gateway: Gateway | CallerGateway, ids: Iterable[int]) -> list[str]:
    """Recount the unmet dependencies of redriven jobs. Return the queues that have new pending jobs.

    This is a separate statement because the redrive may have counted an edge and then waited for the transaction that
    satisfied it.
    """
    rows = gateway.fetch("recount_blocked_jobs", {"ids": array_of_integers(sorted(ids))})
    return [str(queue) for _, queue in rows if queue is not None]


def keep_cancelled(gateway: CallerGateway, ids: Iterable[int], is_allowed: Callable[[str, str], bool]) -> int:
    """Stop a redrive of their parents from restoring these jobs, and return how many it would have restored.

    Call this in a transaction. ``is_allowed`` receives the queue and the tenant of each job.
    """
    rows = gateway.fetch("lock_restorable_jobs", {"ids": array_of_integers(ids)})
    if allowed := [job_id for job_id, queue, tenant in rows if is_allowed(queue, tenant)]:
        gateway.execute("forget_failed_edges", {"ids": array_of_integers(allowed)})
    return len(allowed)
