"""Change jobs whose rows the caller has locked. Called by ``operations.job_actions``."""

import json
from collections.abc import Iterable
from typing import NamedTuple

from django_pgbroker.domain.job_spec import JobSpec, NewJob
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.edges import RELEASED_BY
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.held_jobs import HeldJob


def change(gateway: CallerGateway, name: str, jobs: Iterable[HeldJob], **params: object) -> list[int]:
    """Run a statement that takes the jobs' ``ids`` and returns the IDs that it changed. Its header lists ``params``."""
    rows = gateway.fetch(name, {"ids": array_of_integers(job.id for job in jobs), **params})
    return sorted(int(job_id) for (job_id,) in rows)


def release_blocked_jobs(gateway: CallerGateway, jobs: Iterable[HeldJob], actor: str, reason: str | None) -> list[int]:
    """Satisfy what blocked jobs wait for; due ones are pending then, the others scheduled."""
    why = ": ".join(filter(None, (f"{RELEASED_BY}{actor}", reason)))
    return change(gateway, "release_blocked_jobs", jobs, reason=why)


class Redriven(NamedTuple):
    """One job that came back: its state now, and the name of its queue."""

    id: int
    state: JobState
    queue: str


def redrive_jobs(
    gateway: CallerGateway, ids: Iterable[int], *, keep_attempts: bool, timeout_seconds: int
) -> list[Redriven]:
    """Send finished jobs back to their queues; those that wait for others come back blocked.

    Args:
        gateway: the caller's.
        ids: of the jobs; what they wait for is held (``hold_open_parents``).
        keep_attempts: grant one more attempt than were used, instead of all of them anew.
        timeout_seconds: of those whose own is not known.
    """
    params = {
        "ids": array_of_integers(ids),
        "keep_attempts": keep_attempts,
        "timeout_seconds": timeout_seconds,
        "is_revival": False,
    }
    rows = gateway.fetch("redrive_jobs", params)
    return [Redriven(job_id, JobState(state), queue) for job_id, state, queue, _ in rows]


def edit_job(gateway: CallerGateway, job_id: int, arguments: str, version: int, *, is_dead_letter: bool) -> str | None:
    """Replace the arguments of a job, as JSON text; returns those before, or None when the job is gone."""
    name = "edit_dead_letter" if is_dead_letter else "edit_payload"
    for (before,) in gateway.fetch(name, {"id": job_id, "arguments": arguments, "version": version}):
        return str(before)
    return None


def find_job_to_clone(gateway: CallerGateway, job: HeldJob, default_timeout_seconds: int) -> NewJob | None:
    """Return a new job with the options and payload of a live or archived job; None if its payload is gone."""
    for tenant, arguments, headers, columns, tags in gateway.fetch("find_job_to_clone", {"id": job.id}):
        options = {name: value for name, value in json.loads(columns).items() if name in JobSpec._fields}
        options["timeout_seconds"] = options["timeout_seconds"] or default_timeout_seconds
        spec = JobSpec(job.queue, job.job_type, tenant, **options)
        return NewJob(spec, arguments, headers, gateway.alias, tags=tuple(tags))
    return None


def lock_keys_of_job(gateway: CallerGateway, job_id: int) -> list[str] | None:
    """Lock and return a job's unique and debounce keys. Return ``None`` if another transaction has locked one."""
    keys: dict[str, bool] = dict(gateway.fetch("lock_keys_of_job", {"id": job_id}))
    return list(keys) if all(keys.values()) else None


def release_keys(gateway: CallerGateway, job_id: int, keys: Iterable[str]) -> None:
    """Take locked keys away from a job."""
    for key in keys:
        gateway.execute("release_job_key", {"key": key, "job_id": job_id})
