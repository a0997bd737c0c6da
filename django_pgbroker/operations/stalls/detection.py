"""Compare the due jobs with the last check. Maintenance stores each check, and every report starts from that."""

from collections.abc import Sequence
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.domain.stalls import DueJob, Watch, update_watch
from django_pgbroker.domain.states import OutcomeCause
from django_pgbroker.domain.worker_status import LiveWorker
from django_pgbroker.operations.queries.wait_causes import LiveJob, WaitCause, find_wait_causes
from django_pgbroker.operations.stalls.room import Room
from django_pgbroker.registry import registry
from django_pgbroker.store import stalls
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.live_workers import list_live_workers, list_served_queues

_POSTPONED: dict[int, WaitCause] = {
    OutcomeCause.MISSING_KEY: WaitCause.ENCRYPTION_KEY,
    OutcomeCause.ARGUMENT_MISMATCH: WaitCause.DEPLOY,
    OutcomeCause.NO_CONNECTION: WaitCause.CONNECTION,
}

#: What a job's page says if it finds nothing wrong.
_NO_CAUSE = (WaitCause.ITS_TURN, WaitCause.WORKERS_BUSY, WaitCause.RETRY_SHARE)


class Stall(NamedTuple):
    """The stalled jobs of one type in one queue. There may be more than ``jobs``. ``id`` is the first."""

    queue: str
    job_type: str
    id: int
    jobs: int
    #: In epoch seconds.
    since: float
    wait_seconds: float
    causes: list[str]

    @property
    def subject(self) -> str:
        return f"{self.job_type} {self.queue}"


def record_check(gateway: Gateway) -> list[Stall]:
    """Update the watches, and return the stalls. The caller holds the maintenance task's lock."""
    before, now = stalls.read_watches(gateway)
    watches, found = _check(gateway, before, now)
    if watches or before.by_key:
        stalls.save_watches(gateway, stalls.Watches(now, watches))
    return found


def list_stalls(gateway: Gateway | CallerGateway) -> list[Stall]:
    """Return the stalls, longest first. This reads no job unless the last check found one."""
    before, now = stalls.read_watches(gateway)
    return _check(gateway, before, now)[1] if any(each.is_stalled for each in before.by_key.values()) else []


def _check(
    gateway: Gateway | CallerGateway, before: stalls.Watches, now: datetime
) -> tuple[dict[str, Watch], list[Stall]]:
    jobs = stalls.find_due_jobs(gateway, list_served_queues(gateway), [each.job_id for each in before.by_key.values()])
    watches, found = _keep_unstarted(gateway, jobs, before), []
    if not jobs:
        return watches, []
    workers = list_live_workers(gateway, {job.job_type_id for job in jobs})
    moving = stalls.find_moving_queues(gateway, before.checked_at) if any(job.has_turns for job in jobs) else set()
    room = Room(stalls.summarize_claims(gateway, before.checked_at), moving, now)
    for job in jobs:
        # Without such a worker, the job is paused or has an alert of its own.
        if able := [each for each in workers if each.can_take(job.queue, job.job_type_id)]:
            watch = update_watch(
                watches.get(job.key),
                job,
                now,
                had_room=room.existed(job, able),
                awaits_turn=room.went_to_others(job, able),
                version=_find_newest_version(job, able),
            )
            watches[job.key] = watch
            if watch.is_stalled:
                seconds, causes = now.timestamp() - watch.due_at, _find_causes(job, able, now)
                found.append(Stall(job.queue, job.job_type, job.id, job.jobs, watch.due_at, seconds, causes))
    longest: dict[str, Stall] = {}
    for each in sorted(found, key=lambda each: (-each.wait_seconds, each.id)):
        longest.setdefault(each.subject, each)
    return watches, list(longest.values())


def _keep_unstarted(
    gateway: Gateway | CallerGateway, jobs: Sequence[DueJob], before: stalls.Watches
) -> dict[str, Watch]:
    """Return the watches whose job hasn't started, even if it has no worker right now.

    If it has expired or was cancelled, the next job takes its watch over. Otherwise jobs that replace each other, as
    with ``overlap="cancel_previous"``, would never be old enough.
    """
    keys = {job.id: job.key for job in jobs}
    skipped = {each.job_id for each in before.by_key.values() if each.chance_at}
    unstarted = stalls.find_unstarted_jobs(gateway, skipped - keys.keys())
    return {
        key: each for key, each in before.by_key.items() if keys.get(each.job_id) == key or each.job_id in unstarted
    }


def _find_newest_version(job: DueJob, workers: Sequence[LiveWorker]) -> int | None:
    """For workers that don't record their versions, use this process's. Those with other code run their own checks."""
    versions = [each.find_version(job.job_type_id) for each in workers]
    known = registry.find(job.job_type)
    if None in versions and not (known and any(each.has_maintained for each in workers)):
        return None  # A reaper's code says nothing about theirs.
    return max(each or (known.version if known else 1) for each in versions)


def _find_causes(job: DueJob, workers: Sequence[LiveWorker], now: datetime) -> list[str]:
    known = [_POSTPONED[job.postponed_for]] if job.postponed_for else []
    facts = LiveJob(
        job.state, job.queue, job.job_type, job.job_type_id, job.version, job.attempt, job.suspicion,
        available_at=job.due_at, lease_expires_at=job.due_at, read_at=now,
    )  # fmt: skip
    return [each.value for each in find_wait_causes(facts, known, workers) or known if each not in _NO_CAUSE]
