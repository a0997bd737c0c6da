"""The statements of operators' verbs, for jobs whose rows the caller holds. Called by ``operations.job_actions``.

Each answers the ids that it changed, and raises ``django.db.DatabaseError`` as the server answered.
"""

import json
from collections.abc import Iterable
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.domain.job_spec import JobSpec, NewJob
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.edges import RELEASED_BY
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.held_jobs import HeldJob


def cancel_jobs(gateway: CallerGateway, ids: Iterable[int], actor: str, reason: str | None) -> list[int]:
    """Archive waiting jobs as cancelled."""
    return _change(gateway, "cancel_jobs", ids, actor=actor, reason=reason)


def request_cancels(gateway: CallerGateway, ids: Iterable[int], actor: str, reason: str | None) -> list[int]:
    """Mark running jobs as to be cancelled; those that are marked already keep their first mark."""
    return _change(gateway, "request_cancels", ids, actor=actor, reason=reason)


def run_jobs_now(gateway: CallerGateway, ids: Iterable[int]) -> list[int]:
    """Make scheduled jobs due."""
    return _change(gateway, "run_jobs_now", ids)


def postpone_jobs(gateway: CallerGateway, ids: Iterable[int], run_at: datetime) -> list[int]:
    """Have jobs start later, but for those that expire before that."""
    return _change(gateway, "postpone_jobs", ids, run_at=run_at)


def set_job_priorities(gateway: CallerGateway, ids: Iterable[int], priority: int) -> list[int]:
    """Give jobs another priority."""
    return _change(gateway, "set_job_priorities", ids, priority=priority)


def move_jobs(gateway: CallerGateway, ids: Iterable[int], queue: str) -> list[int]:
    """Have jobs wait in another queue."""
    return _change(gateway, "move_jobs", ids, queue=queue)


def release_jobs(gateway: CallerGateway, ids: Iterable[int]) -> list[int]:
    """Make parked jobs pending."""
    return _change(gateway, "release_jobs", ids)


def release_blocked_jobs(gateway: CallerGateway, ids: Iterable[int], actor: str, reason: str | None) -> list[int]:
    """Satisfy what blocked jobs wait for; due ones are pending then, the others scheduled."""
    why = ": ".join(filter(None, (f"{RELEASED_BY}{actor}", reason)))
    return _change(gateway, "release_blocked_jobs", ids, reason=why)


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


def discard_jobs(gateway: CallerGateway, ids: Iterable[int], actor: str, reason: str | None) -> list[int]:
    """Turn dead letters into cancelled jobs."""
    return _change(gateway, "discard_jobs", ids, actor=actor, reason=reason)


def edit_job(gateway: CallerGateway, job_id: int, arguments: str, version: int, *, is_dead_letter: bool) -> str | None:
    """Replace the arguments of a job, as JSON text; returns those before, or None when the job is gone."""
    name = "edit_dead_letter" if is_dead_letter else "edit_payload"
    for (before,) in gateway.fetch(name, {"id": job_id, "arguments": arguments, "version": version}):
        return str(before)
    return None


def find_job_to_clone(gateway: CallerGateway, job: HeldJob, default_timeout_seconds: int) -> NewJob | None:
    """Return a new job with the options and payload of a live or archived job; None if its payload is gone."""
    for tenant, arguments, headers, columns in gateway.fetch("find_job_to_clone", {"id": job.id}):
        options = {name: value for name, value in json.loads(columns).items() if name in JobSpec._fields}
        options["timeout_seconds"] = options["timeout_seconds"] or default_timeout_seconds
        spec = JobSpec(job.queue, job.job_type, tenant, **options)
        return NewJob(spec, arguments, headers, gateway.alias)
    return None


def _change(gateway: CallerGateway, verb: str, ids: Iterable[int], **params: object) -> list[int]:
    return sorted(int(job_id) for (job_id,) in gateway.fetch(verb, {"ids": array_of_integers(ids), **params}))
