"""Find out why a live job is not running."""

import math
from collections.abc import Iterator, Sequence
from datetime import datetime
from enum import StrEnum, auto
from typing import NamedTuple

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.executor_kinds import ExecutorKind, choose_executor
from django_pgbroker.domain.states import JobState, ParkedReason
from django_pgbroker.domain.worker_status import LiveWorker, WorkerStatus
from django_pgbroker.registry import registry


class WaitCause(StrEnum):
    """The values are the ``cause`` in the JSON output of ``pgbroker_jobs show``."""

    EXPIRED = auto()
    LEASE_EXPIRED = auto()
    QUEUE_PAUSED = auto()
    NO_WORKER = auto()
    WORKERS_PAUSED = auto()
    UNKNOWN_TYPE = auto()
    TYPE_NOT_SERVED = auto()
    NEWER_VERSION = auto()
    DEPENDENCIES = auto()
    BREAKER = auto()
    QUARANTINE = auto()
    LIMIT = auto()
    CHUNK = auto()
    ENCRYPTION_KEY = auto()
    DEPLOY = auto()
    CONNECTION = auto()
    NOT_DUE = auto()
    RETRY_DELAY = auto()
    RETRY_SHARE = auto()
    SUSPECT = auto()
    WORKERS_BUSY = auto()
    ITS_TURN = auto()


_BY_PARKED_REASON = {
    ParkedReason.LIMIT: WaitCause.LIMIT,
    ParkedReason.RATE: WaitCause.LIMIT,
    ParkedReason.SEQUENCE: WaitCause.LIMIT,
    ParkedReason.QUARANTINE: WaitCause.QUARANTINE,
    ParkedReason.BREAKER: WaitCause.BREAKER,
    ParkedReason.CHUNK: WaitCause.CHUNK,
}


class LiveJob(NamedTuple):
    """The facts about a job that explain its wait. ``version`` is that of its payload."""

    state: int
    queue: str
    job_type: str
    job_type_id: int
    version: int | None
    attempt: int
    suspicion: int
    available_at: datetime
    lease_expires_at: datetime | None
    read_at: datetime
    expires_at: datetime | None = None
    parked_reason: ParkedReason | None = None
    is_queue_paused: bool = False


def find_wait_causes(job: LiveJob, known: Sequence[WaitCause], live: Sequence[LiveWorker]) -> list[WaitCause]:
    """Return everything that keeps a live job from running, starting with what needs an operator.

    Args:
        known: The causes that the caller has found in the job's history, limits and circuit breakers.
    """
    if job.state == JobState.RUNNING:
        return [WaitCause.LEASE_EXPIRED] if job.lease_expires_at and job.lease_expires_at < job.read_at else []
    if job.expires_at is not None and job.expires_at <= job.read_at:
        return [WaitCause.EXPIRED]
    workers = [each for each in live if each.status is WorkerStatus.ALIVE]
    serving = [each for each in workers if job.queue in each.open_queues | each.paused_queues]
    claiming = [each for each in serving if each.can_take(job.queue, job.job_type_id)]
    causes = [WaitCause.QUEUE_PAUSED] if job.is_queue_paused else []
    if not serving:
        causes.append(WaitCause.NO_WORKER)
    if workers and not any(job.job_type_id in each.job_type_ids for each in workers):
        causes.append(WaitCause.UNKNOWN_TYPE)
    elif serving and not claiming:
        is_paused = any(each.has_paused(job.queue, job.job_type_id) for each in serving)
        causes.append(WaitCause.WORKERS_PAUSED if is_paused else WaitCause.TYPE_NOT_SERVED)
    # This process's code stands in for that of workers that don't record their versions, or aren't running.
    own = job_type.version if (job_type := registry.find(job.job_type)) else math.inf
    versions = {each.id: each.find_version(job.job_type_id) or own for each in claiming}
    if (job.version or 1) > max(versions.values(), default=own):
        causes.append(WaitCause.NEWER_VERSION)
    claiming = [each for each in claiming if versions[each.id] >= (job.version or 1)]
    causes += [*known, *_find_own_causes(job, is_explained=bool(known))]
    return list(dict.fromkeys(causes)) or [_explain_due_job(job, claiming)]


def _find_own_causes(job: LiveJob, *, is_explained: bool) -> Iterator[WaitCause]:
    if job.state == JobState.BLOCKED:
        yield WaitCause.DEPENDENCIES
    if job.parked_reason and (cause := _BY_PARKED_REASON.get(job.parked_reason)):
        yield cause
    if job.available_at > job.read_at and not is_explained:
        yield WaitCause.RETRY_DELAY if job.attempt else WaitCause.NOT_DUE


def _explain_due_job(job: LiveJob, workers: Sequence[LiveWorker]) -> WaitCause:
    if job.suspicion:
        return WaitCause.SUSPECT
    executor = find_executor(job.job_type, job.queue)
    if all(each.is_busy(executor) for each in workers):
        return WaitCause.WORKERS_BUSY
    return WaitCause.RETRY_SHARE if job.state == JobState.SCHEDULED and job.attempt else WaitCause.ITS_TURN


def find_executor(job_type_name: str, queue_name: str) -> ExecutorKind | None:
    """Return ``None`` if this process doesn't know the job type."""
    if (job_type := registry.find(job_type_name)) is None:
        return None
    queue = (get_settings().queues or {}).get(queue_name)
    return choose_executor(job_type.executor, queue.executor if queue else None, is_async=job_type.is_async)
