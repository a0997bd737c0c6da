"""Find out why a live job is not running."""

from collections.abc import Iterator, Sequence
from enum import StrEnum, auto
from typing import Any

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.executor_kinds import ExecutorKind, choose_executor
from django_pgbroker.domain.states import JobState, ParkedReason
from django_pgbroker.domain.worker_status import WorkerStatus
from django_pgbroker.models import Worker
from django_pgbroker.operations.queries.overview import WORKER_LIMIT, liveness_of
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
}


def find_wait_causes(job: Any, version: int | None, known: Sequence[WaitCause], database: str) -> list[WaitCause]:
    """Return everything that keeps a live job from running, starting with what needs an operator.

    Args:
        version: The version of the job's payload.
        known: The causes that the caller has found in the job's history, limits and circuit breakers.
    """
    if job.state == JobState.RUNNING:
        return [WaitCause.LEASE_EXPIRED] if job.lease_expires_at < job.read_at else []
    if job.expires_at is not None and job.expires_at <= job.read_at:
        return [WaitCause.EXPIRED]
    rows = Worker.objects.using(database).running().order_by("-pk")[:WORKER_LIMIT]
    workers = [each for each in rows if liveness_of(each, job.read_at) is WorkerStatus.ALIVE]
    serving = [each for each in workers if job.queue.name in each.queues]
    able = [each for each in serving if job.job_type_id in each.job_type_ids]
    claiming = [each for each in able if job.queue.name not in each.paused_queues]
    causes = [WaitCause.QUEUE_PAUSED] if job.queue.is_paused else []
    if not serving:
        causes.append(WaitCause.NO_WORKER)
    if workers and not any(job.job_type_id in each.job_type_ids for each in workers):
        causes.append(WaitCause.UNKNOWN_TYPE)
    elif serving and not claiming:
        causes.append(WaitCause.WORKERS_PAUSED if able else WaitCause.TYPE_NOT_SERVED)
    # Workers don't record their payload versions, so this process's code stands in for theirs.
    if (job_type := registry.find(job.job_type.name)) and (version or 1) > job_type.version:
        causes.append(WaitCause.NEWER_VERSION)
    causes += [*known, *_find_own_causes(job, is_explained=bool(known))]
    return list(dict.fromkeys(causes)) or [_explain_due_job(job, claiming)]


def _find_own_causes(job: Any, *, is_explained: bool) -> Iterator[WaitCause]:
    if job.state == JobState.BLOCKED:
        yield WaitCause.DEPENDENCIES
    if cause := _BY_PARKED_REASON.get(job.parked_reason):
        yield cause
    if job.available_at > job.read_at and not is_explained:
        yield WaitCause.RETRY_DELAY if job.attempt else WaitCause.NOT_DUE


def _explain_due_job(job: Any, workers: Sequence[Worker]) -> WaitCause:
    if job.suspicion:
        return WaitCause.SUSPECT
    executor = _find_executor(job)
    if all(each.running_count >= each.concurrency or executor in (each.full_executors or ()) for each in workers):
        return WaitCause.WORKERS_BUSY
    return WaitCause.RETRY_SHARE if job.state == JobState.SCHEDULED and job.attempt else WaitCause.ITS_TURN


def _find_executor(job: Any) -> ExecutorKind | None:
    if (job_type := registry.find(job.job_type.name)) is None:
        return None
    queue = (get_settings().queues or {}).get(job.queue.name)
    return choose_executor(job_type.executor, queue.executor if queue else None, is_async=job_type.is_async)
