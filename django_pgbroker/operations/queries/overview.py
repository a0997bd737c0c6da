"""Read the queues with their sampled counts, and the workers with their status."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from django.db.models import Q

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.worker_status import WorkerStatus, decide_worker_status, list_open_queues
from django_pgbroker.models import Job, Queue, Worker
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.workers import AWAITS_RECOVERY
from django_pgbroker.store.statistics import COUNT_BOUND

#: The sampler writes every few seconds, so older samples are stale.
STALE_AFTER_SECONDS = 30.0

#: The number of jobs at the head of each queue that are searched for unknown types.
UNKNOWN_TYPES_BATCH = 5_000

#: The maximum number of workers to list.
WORKER_LIMIT = 1_000

#: How long a lost worker stays in the overview.
LOST_SHOWN_FOR = timedelta(hours=1)


@dataclass(frozen=True, slots=True)
class QueueOverview:
    """A queue with its sampled counts. A count is ``None`` before the first sample, and 100,001 at the limit."""

    name: str
    oldest_pending_seconds: float | None
    pending: int | None
    running: int | None
    scheduled: int | None
    parked: int | None
    blocked: int | None
    sampled_seconds_ago: float | None
    paused_at: datetime | None
    paused_by: str | None
    pause_reason: str | None
    resume_at: datetime | None
    ageing_seconds: int

    @property
    def is_paused(self) -> bool:
        return self.paused_at is not None

    @property
    def has_jobs(self) -> bool:
        return any((self.pending, self.running, self.scheduled, self.parked, self.blocked))

    @property
    def is_stale(self) -> bool:
        """Whether the counts are missing or older than ``STALE_AFTER_SECONDS``."""
        return self.sampled_seconds_ago is None or self.sampled_seconds_ago > STALE_AFTER_SECONDS


@dataclass(frozen=True, slots=True)
class WorkerOverview:
    """A worker process that has not stopped, or was lost in the last hour."""

    id: int
    name: str
    presence: WorkerStatus
    heartbeat_seconds_ago: float
    queues: Any
    concurrency: int
    running: int
    hostname: str
    process_id: int
    version: str
    started_seconds_ago: float
    ordered_concurrency: int | None
    paused_queues: tuple[str, ...]

    @property
    def open_queues(self) -> frozenset[str]:
        return list_open_queues(self.presence, self.queues, self.paused_queues)

    def has_paused(self, queue: str) -> bool:
        """Return whether it would take jobs from the queue if an operator resumed it there."""
        return queue in self.paused_queues and queue in list_open_queues(self.presence, self.queues, ())


def count_live_workers(workers: Iterable[WorkerOverview]) -> int:
    """Count the workers that are alive or draining."""
    return sum(worker.presence is not WorkerStatus.LOST for worker in workers)


def describe_count(count: int | None) -> str:
    """Format a sampled count: ``?`` before the first sample, and ``100,000+`` at the limit."""
    if count is None:
        return "?"
    return f"{COUNT_BOUND - 1:,}+" if count >= COUNT_BOUND else f"{count:,}"


def liveness_of(worker: Worker, read_at: datetime) -> WorkerStatus:
    """Return a worker's liveness at ``read_at``, which must come from the database's clock."""
    return decide_worker_status(
        (read_at - worker.heartbeat_at).total_seconds(),
        worker.heartbeat_seconds,
        has_stopped=worker.stopped_at is not None,
        is_draining=any((worker.draining_at, worker.drain_requested_at, worker.stop_requested_at)),
        stop_reason=worker.stop_reason,
    )


def list_queues(database: str) -> list[QueueOverview]:
    """Return all queues, longest wait first."""
    queues = list(Queue.objects.using(database).annotate(read_at=Clock()).order_by("name"))
    # Nothing takes a new sample after the last worker is lost.
    claimed = Job.objects.using(database).filter(state=JobState.RUNNING).order_by("pk")
    jobs = list(claimed.annotate(is_lost=AWAITS_RECOVERY).values_list("queue_id", "is_lost")[:COUNT_BOUND])
    counts = Counter(jobs)
    for queue in (each for each in queues if counts[each.pk, True]):
        queue.running_count = counts[queue.pk, False]
    return summarize_queues(queues)


def summarize_queues(queues: Iterable[Any]) -> list[QueueOverview]:
    """Convert rows that have the time as ``read_at``, and sort them by longest wait."""
    summaries = [
        QueueOverview(
            name=queue.name,
            oldest_pending_seconds=_seconds_between(queue.oldest_pending_at, queue.read_at),
            pending=queue.pending_count,
            running=queue.running_count,
            scheduled=queue.scheduled_count,
            parked=queue.parked_count,
            blocked=queue.blocked_count,
            sampled_seconds_ago=_seconds_between(queue.sampled_at, queue.read_at),
            paused_at=queue.paused_at,
            paused_by=queue.paused_by,
            pause_reason=queue.pause_reason,
            resume_at=queue.resume_at,
            ageing_seconds=queue.ageing_seconds,
        )
        for queue in queues
    ]
    return sorted(summaries, key=lambda each: 1 if (wait := each.oldest_pending_seconds) is None else -wait)


def list_workers(database: str) -> list[WorkerOverview]:
    """Return up to ``WORKER_LIMIT`` workers that have not stopped or were recently lost, ordered by ID."""
    recently_lost = Q(stop_reason=WorkerStatus.LOST.value, stopped_at__gt=Clock() - LOST_SHOWN_FOR)
    shown = Worker.objects.using(database).filter(Q(stopped_at__isnull=True) | recently_lost)
    workers = shown.annotate(read_at=Clock()).order_by("id")
    return [
        WorkerOverview(
            id=worker.pk,
            name=worker.name,
            presence=presence,
            heartbeat_seconds_ago=_seconds_between(worker.heartbeat_at, worker.read_at) or 0.0,
            queues=worker.queues,
            concurrency=worker.concurrency,
            running=0 if presence is WorkerStatus.LOST else worker.running_count,
            hostname=worker.hostname,
            process_id=worker.process_id,
            version=worker.version,
            started_seconds_ago=_seconds_between(worker.started_at, worker.read_at) or 0.0,
            ordered_concurrency=worker.ordered_concurrency,
            paused_queues=tuple(worker.paused_queues),
        )
        for worker, presence in ((each, liveness_of(each, each.read_at)) for each in workers[:WORKER_LIMIT])
    ]


def _seconds_between(earlier: datetime | None, later: datetime) -> float | None:
    return None if earlier is None else max((later - earlier).total_seconds(), 0.0)
