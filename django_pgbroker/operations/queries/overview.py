"""Read the current status of queues and workers, and find job types that no worker handles."""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from django.db.models import F, Q

from django_pgbroker.conf import current_database
from django_pgbroker.domain.validation import write_fingerprint
from django_pgbroker.domain.worker_status import WorkerStatus, decide_worker_status, list_open_queues
from django_pgbroker.models import Breaker, ErrorGroup, JobType, Queue, Worker
from django_pgbroker.models.clock import Clock
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.store.statistics import COUNT_BOUND
from django_pgbroker.store.unknown_types import UnknownTypeRow, find_unknown_types

#: The sampler writes every few seconds, so older samples are stale.
STALE_AFTER_SECONDS = 30.0

#: The number of jobs at the head of each queue that are searched for unknown types.
UNKNOWN_TYPES_BATCH = 5_000

#: The maximum number of workers to list.
WORKER_LIMIT = 1_000

#: The maximum number of quarantined errors to list.
_MAX_ERRORS = 100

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


@dataclass(frozen=True, slots=True)
class Overview:
    """The status of one database. Queues are ordered by longest wait, and breakers and quarantines by name."""

    queues: tuple[QueueOverview, ...]
    workers: tuple[WorkerOverview, ...]
    unknown_types: tuple[UnknownTypeRow, ...]
    tripped_breakers: tuple[str, ...] = ()
    quarantined_types: tuple[str, ...] = ()
    quarantined_errors: tuple[str, ...] = ()


def served_queue_names(workers: Iterable[WorkerOverview]) -> set[str]:
    """Return the queues that a worker takes jobs from."""
    return {name for worker in workers for name in worker.open_queues}


def unserved_queue_names(queues: Iterable[QueueOverview], workers: Iterable[WorkerOverview]) -> frozenset[str]:
    """Return the queues that have jobs but no live worker."""
    served = served_queue_names(workers)
    return frozenset(queue.name for queue in queues if queue.has_jobs and queue.name not in served)


def read_overview(using: str | None = None) -> Overview:
    """Read the status in six cheap queries, regardless of the number of jobs."""
    database = using or current_database()
    unknown = list_unknown_types(database, UNKNOWN_TYPES_BATCH)
    return Overview(
        queues=tuple(list_queues(database)),
        workers=tuple(list_workers(database)),
        unknown_types=unknown,
        tripped_breakers=tuple(
            Breaker.objects.using(database).filter(state__gt=0).order_by("name").values_list("name", flat=True)
        ),
        quarantined_types=tuple(
            JobType.objects.using(database)
            .filter(quarantined_at__isnull=False)
            .order_by("name")
            .values_list("name", flat=True)
        ),
        quarantined_errors=_list_quarantined_errors(database),
    )


def list_unknown_types(database: str, batch: int, *, only_parked: bool = False) -> tuple[UnknownTypeRow, ...]:
    """Return the job types that no live worker accepts, among parked jobs and the first ``batch`` of each queue."""
    return tuple(find_unknown_types(open_caller_gateway(database), batch, only_parked=only_parked))


def _list_quarantined_errors(database: str) -> tuple[str, ...]:
    groups = ErrorGroup.objects.using(database).filter(quarantined_at__isnull=False).order_by("fingerprint")
    found = groups.values_list("fingerprint", flat=True)[:_MAX_ERRORS]
    return tuple(write_fingerprint(fingerprint) for fingerprint in found)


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
    queues = Queue.objects.using(database).annotate(read_at=Clock())
    return [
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
        for queue in queues.order_by(F("oldest_pending_at").asc(nulls_last=True), "name")
    ]


def list_workers(database: str) -> list[WorkerOverview]:
    """Return up to ``WORKER_LIMIT`` workers that have not stopped or were recently lost, ordered by ID."""
    recently_lost = Q(stop_reason=WorkerStatus.LOST.value, stopped_at__gt=Clock() - LOST_SHOWN_FOR)
    shown = Worker.objects.using(database).filter(Q(stopped_at__isnull=True) | recently_lost)
    workers = shown.annotate(read_at=Clock()).order_by("id")
    return [
        WorkerOverview(
            id=worker.pk,
            name=worker.name,
            presence=liveness_of(worker, worker.read_at),
            heartbeat_seconds_ago=_seconds_between(worker.heartbeat_at, worker.read_at) or 0.0,
            queues=worker.queues,
            concurrency=worker.concurrency,
            running=worker.running_count,
            hostname=worker.hostname,
            process_id=worker.process_id,
            version=worker.version,
            started_seconds_ago=_seconds_between(worker.started_at, worker.read_at) or 0.0,
            ordered_concurrency=worker.ordered_concurrency,
            paused_queues=tuple(worker.paused_queues),
        )
        for worker in workers[:WORKER_LIMIT]
    ]


def _seconds_between(earlier: datetime | None, later: datetime) -> float | None:
    return None if earlier is None else max((later - earlier).total_seconds(), 0.0)
