"""Change jobs whose rows the caller has locked."""

import json
from collections.abc import Iterable
from typing import NamedTuple

from django_pgbroker.domain.job_spec import JobSpec, NewJob
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.graph import RELEASED_BY
from django_pgbroker.registry import registry
from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.job_locks import LockedJob


def change(gateway: CallerGateway, name: str, jobs: Iterable[LockedJob], **params: object) -> list[int]:
    """Run a statement that takes the jobs' ``ids`` and returns the IDs that it changed. Its header lists ``params``."""
    rows = gateway.fetch(name, {"ids": array_of_integers(job.id for job in jobs), **params})
    return sorted(int(job_id) for (job_id,) in rows)


def release_blocked_jobs(
    gateway: CallerGateway, jobs: Iterable[LockedJob], actor: str, reason: str | None
) -> list[int]:
    """Satisfy all dependencies of blocked jobs. They become pending, or scheduled if they aren't due."""
    message = ": ".join(filter(None, (f"{RELEASED_BY}{actor}", reason)))
    return change(gateway, "release_blocked_jobs", jobs, reason=message)


class Redriven(NamedTuple):
    """A redriven job with its new state and the name of its queue."""

    id: int
    state: JobState
    queue: str


def redrive_jobs(
    gateway: CallerGateway, ids: Iterable[int], *, keep_attempts: bool, timeout_seconds: int
) -> list[Redriven]:
    """Requeue finished jobs. A job with unmet dependencies becomes blocked.

    Args:
        ids: The jobs. Lock their parents with ``lock_open_parents()`` first.
        keep_attempts: Keep the attempt count and allow at least one more attempt, instead of resetting it.
        timeout_seconds: The timeout for jobs that were archived without one.
    """
    params = {
        "ids": array_of_integers(ids),
        "keep_attempts": keep_attempts,
        "at_most_once": array_of_texts([name for each in registry.all() if each.at_most_once for name in each.names]),
        "timeout_seconds": timeout_seconds,
        "is_revival": False,
    }
    rows = gateway.fetch("redrive_jobs", params)
    return [Redriven(job_id, JobState(state), queue) for job_id, state, queue, _ in rows]


def edit_job(gateway: CallerGateway, job_id: int, arguments: str, version: int, *, is_dead_letter: bool) -> None:
    """Replace the arguments of a job that the caller has locked."""
    name = "edit_dead_letter" if is_dead_letter else "edit_payload"
    gateway.execute(name, {"id": job_id, "arguments": arguments, "version": version})


def find_job_to_clone(gateway: CallerGateway, job: LockedJob, default_timeout_seconds: int) -> NewJob | None:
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
