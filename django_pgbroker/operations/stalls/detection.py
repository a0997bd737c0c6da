"""Compare the due jobs with the last check. Maintenance stores each check, and every report starts from that."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.domain.alerts.rules import TOLERANCE
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.stalls import DueJob, Watch, update_watch
from django_pgbroker.domain.states import JobState, OutcomeCause
from django_pgbroker.domain.worker_status import LiveWorker
from django_pgbroker.operations.queries.wait_causes import LiveJob, WaitCause, find_executor, find_wait_causes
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
    room = _Room(stalls.summarize_claims(gateway, before.checked_at), now)
    do_workers_check = any(each.has_maintained for each in workers)  # A reaper's code says nothing about theirs.
    for job in jobs:
        # Without such a worker, the job is paused or has an alert of its own.
        if able := [each for each in workers if each.can_take(job.queue, job.job_type_id)]:
            version = known.version if do_workers_check and (known := registry.find(job.job_type)) else None
            watch = update_watch(watches.get(job.key), job, now, had_room=room.existed(job, able), version=version)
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


class _Room:
    """Decides whether a worker has had room for a job since the last check."""

    def __init__(self, claims: Sequence[stalls.Claims], now: datetime) -> None:
        self._now = now
        self._held: Counter[int] = Counter()
        self._by_queue: dict[int, list[stalls.Claims]] = defaultdict(list)
        for each in claims:
            self._held[each.worker_id] += each.jobs
            self._by_queue[each.queue_id].append(each)

    def existed(self, job: DueJob, workers: Sequence[LiveWorker]) -> bool:
        executor = find_executor(job.job_type, job.queue)
        workers = [each for each in workers if not each.is_throttled(job.job_type_id)]
        has_room = not job.is_at_limit and any(self._has_room(each, executor) for each in workers)
        return has_room or self._is_overtaken(job, {each.id for each in workers})

    def _has_room(self, worker: LiveWorker, executor: str | None) -> bool:
        if worker.is_busy(executor) or (executor is None and any(map(worker.is_busy, ExecutorKind))):
            return False
        if self._now - worker.heartbeat_at >= TOLERANCE:  # One heartbeat must not count as both readings.
            return False
        return self._held[worker.id] <= worker.running_count  # Otherwise it has prefetched, or claimed more since.

    def _is_overtaken(self, job: DueJob, worker_ids: set[int]) -> bool:
        """Workers that are always busy have still had room if they have claimed a job from behind this one."""
        return job.state == JobState.PENDING and any(
            each.claim_order is not None
            and each.claim_order > job.claim_order
            and each.worker_id in worker_ids
            and each.fair_tenant_id == job.fair_tenant_id
            and _identify_poller(each.job_type, job.queue) == _identify_poller(job.job_type, job.queue)
            for each in self._by_queue[job.queue_id]
        )


def _identify_poller(job_type: str, queue: str) -> object:
    """Jobs are only claimed in order within one executor, and each chunked job type is claimed apart."""
    known = registry.find(job_type)
    return (job_type,) if known is None or known.chunk else find_executor(job_type, queue)


def _find_causes(job: DueJob, workers: Sequence[LiveWorker], now: datetime) -> list[str]:
    known = [_POSTPONED[job.postponed_for]] if job.postponed_for else []
    facts = LiveJob(
        job.state, job.queue, job.job_type, job.job_type_id, job.version, job.attempt, job.suspicion,
        available_at=job.due_at, lease_expires_at=job.due_at, read_at=now,
    )  # fmt: skip
    return [each.value for each in find_wait_causes(facts, known, workers) or known if each not in _NO_CAUSE]
