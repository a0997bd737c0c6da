"""Decide whether a worker has had room for a job since the last check for stalls."""

from collections import defaultdict
from collections.abc import Collection, Sequence
from datetime import datetime

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.alerts.rules import TOLERANCE
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.stalls import DueJob
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.worker_status import LiveWorker
from django_pgbroker.operations.queries.wait_causes import find_executor
from django_pgbroker.registry import registry
from django_pgbroker.runtime.executors import checksum_executors
from django_pgbroker.store.stalls import Claims


class Room:
    """What the workers hold, and the IDs of the queues in which jobs have run since the last check."""

    def __init__(self, claims: Sequence[Claims], moving: Collection[int], now: datetime) -> None:
        self._now = now
        self._checksum = checksum_executors(get_settings())
        self._moving = {*moving, *(each.queue_id for each in claims if each.claim_order is not None)}
        self._by_worker: dict[int, list[Claims]] = defaultdict(list)
        for each in claims:
            self._by_worker[each.worker_id].append(each)

    def existed(self, job: DueJob, workers: Sequence[LiveWorker]) -> bool:
        """Return whether a worker with the job's version has had room. If it is unknown which has it, all must."""
        sure, unsure = _divide_by_version(job, workers)
        if sure or not unsure:
            return any(self._had_room(job, each) for each in sure)
        return all(self._had_room(job, each) for each in unsure)

    def went_to_others(self, job: DueJob, workers: Sequence[LiveWorker]) -> bool:
        """Return whether the job's fair or limited queue has moved, and no worker has taken a job from behind it."""
        if not job.has_turns or job.state == JobState.RUNNING or job.queue_id not in self._moving:
            return False
        sure, unsure = _divide_by_version(job, workers)
        return not any(self._has_skipped(job, each) for each in sure or unsure)

    def _had_room(self, job: DueJob, worker: LiveWorker) -> bool:
        return self._has_skipped(job, worker) or self._has_free_slot(job, worker)

    def _has_free_slot(self, job: DueJob, worker: LiveWorker) -> bool:
        if job.is_at_limit or worker.is_throttled(job.job_type_id):
            return False
        executor = None if worker.has_other_executors(self._checksum) else find_executor(job.job_type, job.queue)
        if any(map(worker.is_busy, [executor] if executor else ExecutorKind)):
            return False
        if self._now - worker.heartbeat_at >= TOLERANCE:  # One heartbeat must not count as both readings.
            return False
        claims = self._by_worker[worker.id]
        held = sum(each.jobs for each in claims)
        # A job that has seen several crashes may have to run alone, with the other slots empty.
        if (held and job.suspicion > 1) or (held == 1 and claims[0].suspicion > 1):
            return False
        return held <= worker.running_count  # Otherwise it has prefetched, or claimed more since.

    def _has_skipped(self, job: DueJob, worker: LiveWorker) -> bool:
        """A worker that is always busy has still had room if it has claimed a job from behind this one."""
        if job.state != JobState.PENDING or job.suspicion > 1 or worker.is_throttled(job.job_type_id):
            return False
        return any(
            (each.queue_id, each.fair_tenant_id) == (job.queue_id, job.fair_tenant_id)
            and each.claim_order is not None
            and each.claim_order > job.claim_order
            and self._shares_poller(job, each.job_type, worker)
            for each in self._by_worker[worker.id]
        )

    def _shares_poller(self, job: DueJob, job_type: str, worker: LiveWorker) -> bool:
        if worker.has_other_executors(self._checksum):
            return job_type == job.job_type
        return _identify_poller(job_type, job.queue) == _identify_poller(job.job_type, job.queue)


def _divide_by_version(job: DueJob, workers: Sequence[LiveWorker]) -> tuple[list[LiveWorker], list[LiveWorker]]:
    """Return the workers that have the job's version, and those that don't record their versions."""
    sure = [each for each in workers if (each.find_version(job.job_type_id) or 1) >= (job.version or 1)]
    return sure, [each for each in workers if each.find_version(job.job_type_id) is None]


def _identify_poller(job_type: str, queue: str) -> object:
    """Jobs are only claimed in order within one executor, and each chunked job type is claimed apart."""
    known = registry.find(job_type)
    return (job_type,) if known is None or known.chunk else find_executor(job_type, queue)
