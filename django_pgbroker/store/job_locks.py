"""Find, count and lock the jobs that an action applies to, by ID or with a filter."""

from collections.abc import Collection, Iterable
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.states import FINISHED_STATES, LIVE_STATES, JobState
from django_pgbroker.domain.validation import MAX_ID, read_fingerprint
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway, Gateway, Params, Row


class LockedJob(NamedTuple):
    """A job whose row the caller's transaction has locked."""

    id: int
    state: JobState
    queue: str
    tenant: str
    job_type: str
    priority: int


class Cutoff(NamedTuple):
    """The jobs that existed when a bulk action began: live IDs up to ``job_id``, and jobs finished before ``at``."""

    job_id: int
    at: datetime


def lock_jobs(gateway: CallerGateway, ids: Collection[int]) -> list[LockedJob]:
    """Lock live and archived jobs. IDs that are missing from the result don't exist.

    This takes two statements, so that the second finds a job that finishes while the first is waiting for it.
    """
    locked = _read_locked_jobs(gateway.fetch("lock_jobs", {"ids": array_of_integers(ids)}))
    missing = set(ids) - {job.id for job in locked}
    if missing:
        locked += _read_locked_jobs(gateway.fetch("lock_archived_jobs", {"ids": array_of_integers(sorted(missing))}))
    return locked


def find_existing(gateway: CallerGateway | Gateway, ids: Iterable[int]) -> list[int]:
    """Return the IDs that belong to a live or archived job."""
    return [int(job_id) for (job_id,) in gateway.fetch("find_existing_jobs", {"ids": array_of_integers(sorted(ids))})]


def lock_matching_jobs(
    gateway: CallerGateway, job_filter: JobFilter, states: Iterable[JobState], *, after: int, until: int, batch: int
) -> list[LockedJob]:
    """Lock up to ``batch`` matching jobs with ``after < id <= until``, in ID order.

    ``states`` must be all live or all finished.
    """
    params = {"after": after, "until": until, "batch": batch}
    if _are_live(states):
        return _read_locked_jobs(gateway.fetch("lock_matching_jobs", {**_live_params(job_filter, states), **params}))
    if job_filter.fingerprint is not None:
        return _read_locked_jobs(gateway.fetch("lock_matching_in_group", {**_group_params(job_filter), **params}))
    return _read_locked_jobs(
        gateway.fetch("lock_matching_archived_jobs", {**_archived_params(job_filter, states), **params})
    )


def find_window(
    gateway: CallerGateway,
    job_filter: JobFilter,
    states: Iterable[JobState],
    *,
    after: int,
    until: int | None,
    rows: int,
) -> int | None:
    """Return the last ID among the next ``rows`` rows with ``after < id <= until``, or ``None`` if there are none.

    ``states`` must be all live or all finished. If the filter has a fingerprint, only that error group is scanned. The
    rest of the filter is ignored.
    """
    params: Params = {"after": after, "until": MAX_ID if until is None else until, "rows": rows}
    if _are_live(states):
        [(last_id,)] = gateway.fetch("find_job_window", params)
    elif job_filter.fingerprint is not None:
        group = {"fingerprint": read_fingerprint(job_filter.fingerprint)}
        [(last_id,)] = gateway.fetch("find_group_window", {**params, **group})
    else:
        [(last_id,)] = gateway.fetch("find_archived_window", {**params, "states": array_of_integers(states)})
    return None if last_id is None else int(last_id)


def count_matching(
    gateway: CallerGateway, job_filter: JobFilter, states: Iterable[JobState], *, limit: int, rows: int
) -> tuple[int, bool]:
    """Count up to ``limit + 1`` matches among ``rows`` rows. Return the count and whether all rows were scanned."""
    params = {"most": limit, "rows": rows}
    if _are_live(states):
        [(count, is_complete)] = gateway.fetch("count_matching_jobs", {**_live_params(job_filter, states), **params})
    elif job_filter.fingerprint is not None:
        [(count, is_complete)] = gateway.fetch("count_matching_in_group", {**_group_params(job_filter), **params})
    else:
        [(count, is_complete)] = gateway.fetch(
            "count_matching_archived_jobs", {**_archived_params(job_filter, states), **params}
        )
    return int(count), bool(is_complete)


def find_cutoff(gateway: CallerGateway) -> Cutoff:
    [row] = gateway.fetch("find_cutoff")
    return Cutoff._make(row)


def find_bulk_progress(gateway: CallerGateway, target: str) -> tuple[int, int]:
    """Return the last ID that a bulk action reached and the number of jobs it changed, according to the audit log.

    ``target`` is JSON text that is contained in the target of each of the action's entries.
    """
    [(reached, changed)] = gateway.fetch("find_bulk_progress", {"target": target})
    return int(reached), int(changed)


def _read_locked_jobs(rows: Iterable[Row]) -> list[LockedJob]:
    return [LockedJob(job_id, JobState(state), *rest) for job_id, state, *rest in rows]


def _are_live(states: Iterable[JobState]) -> bool:
    unique = frozenset(states)
    assert unique <= LIVE_STATES or unique <= FINISHED_STATES, "Live and finished states cannot be mixed."
    return unique <= LIVE_STATES


def _live_params(job_filter: JobFilter, states: Iterable[JobState]) -> dict[str, object]:
    return {
        "states": array_of_integers(sorted(states)),
        "queue": job_filter.queue,
        "job_type": job_filter.job_type,
        "tenant": job_filter.tenant,
        "tried": job_filter.tried,
        "created_after": job_filter.created_after,
        "created_before": job_filter.created_before,
    }


def _archived_params(job_filter: JobFilter, states: Iterable[JobState]) -> dict[str, object]:
    return {
        **_live_params(job_filter, states),
        "error_class": job_filter.error_class,
        "error": job_filter.error,
        "finished_after": job_filter.finished_after,
        "finished_before": job_filter.finished_before,
    }


def _group_params(job_filter: JobFilter) -> dict[str, object]:
    """Return the parameters for an error group's statements, which take no states as they only read dead letters."""
    params = _archived_params(job_filter, ())
    del params["states"]
    return {**params, "fingerprint": read_fingerprint(job_filter.fingerprint)}
