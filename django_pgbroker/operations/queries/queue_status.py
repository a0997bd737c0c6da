"""Count the jobs and workers of each queue, even if no worker is running to sample the counts."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, NamedTuple

from django.db.models import Case, Exists, OuterRef, QuerySet, Value, When

from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Breaker, Job
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.jobs import PREFETCHED
from django_pgbroker.models.workers import AWAITS_RECOVERY
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.queries.overview import WorkerOverview
from django_pgbroker.store.statistics import COUNT_BOUND, measure_queues

DEPTH_STATES = (JobState.PENDING, JobState.RUNNING, JobState.SCHEDULED, JobState.BLOCKED, JobState.PARKED)

#: These states have no index by queue, so all queues share one limit on the jobs that are counted.
_SHARED_LIMIT = (JobState.RUNNING, JobState.BLOCKED, JobState.PARKED)

#: Workers sample every five seconds. After two missed samples, the jobs are counted directly.
SAMPLE_LIFETIME = timedelta(seconds=12)

#: A sample counts prefetched jobs as running. They are counted separately if there are fewer claimed jobs than this.
_MAX_CLAIMED = 10_000


class Depth(NamedTuple):
    """A number of jobs. There may be more if ``is_exact`` is false."""

    jobs: int
    is_exact: bool = True

    def __str__(self) -> str:
        return f"{self.jobs:,}" + ("" if self.is_exact else "+")


@dataclass(frozen=True)
class QueueStatus:
    """A queue's depths, and the number of live ``workers`` that claim jobs from it.

    Attributes:
        unrecovered: The number of claimed jobs that await recovery. Like ``prefetched``, they don't count as running.
        paused_on: The IDs of the live workers that have paused it.
    """

    queue: Any
    depths: dict[JobState, Depth]
    oldest_pending_at: datetime | None
    workers: int
    prefetched: int
    unrecovered: int
    paused_on: Sequence[int]

    @property
    def has_jobs(self) -> bool:
        return bool(self.unrecovered) or any(depth.jobs for depth in self.depths.values())

    @property
    def lacks_worker(self) -> bool:
        return self.has_jobs and not self.workers

    @property
    def wait_seconds(self) -> float:
        """How long the oldest pending job has waited for certain. It may have started since it was sampled."""
        if self.oldest_pending_at is None:
            return 0.0
        seen_at: datetime = self.queue.sampled_at if _has_recent_sample(self.queue) else self.queue.read_at
        return max((seen_at - self.oldest_pending_at).total_seconds(), 0.0)

    @property
    def label(self) -> str:
        if self.queue.is_paused:
            return "paused"
        if self.queue.is_held:
            return "held_by_breaker"
        if self.paused_on and not self.workers:
            return "paused_on_workers"
        return "active" if self.workers else "no_worker" if self.has_jobs else "unused"


def with_status(queues: QuerySet[Any, Any]) -> QuerySet[Any, Any]:
    """Add the annotations that ``read_queue_statuses`` needs."""
    tripped = Breaker.objects.filter(queue_id=OuterRef("pk"), state__gt=0)
    annotated: QuerySet[Any, Any] = queues.annotate(read_at=Clock(), is_held=Exists(tripped))
    return annotated


def read_queue_statuses(queues: Sequence[Any], workers: Sequence[WorkerOverview]) -> list[QueueStatus]:
    """Use the stored sample of each queue if it is recent, or else count up to a lower limit with one query."""
    stored = [
        (queue.pk, queue.oldest_pending_at, *[getattr(queue, f"{state.label}_count") or 0 for state in DEPTH_STATES])
        for queue in queues
        if _has_recent_sample(queue)
    ]
    samples = _read_samples(stored, COUNT_BOUND)
    if len(stored) < len(queues):
        bound = 1_001 if len(queues) <= 20 else 101
        samples = _read_samples(measure_queues(open_caller_gateway(queues[0]._state.db), bound), bound) | samples
    served = Counter(name for worker in workers for name in worker.open_queues)
    pausing = [worker for worker in workers if worker.paused_queues]
    claimed: Counter[tuple[int, str]] = Counter()
    if 0 < sum(depths[JobState.RUNNING].jobs for depths, _ in samples.values()) < _MAX_CLAIMED:
        jobs = Job.objects.using(queues[0]._state.db).filter(state=JobState.RUNNING)
        kind = Case(
            When(AWAITS_RECOVERY, Value("lost")), When(PREFETCHED, Value("prefetched")), default=Value("running")
        )
        claimed.update(jobs.order_by("id").values_list("queue_id", kind)[:_MAX_CLAIMED])
        for queue_id, (depths, _) in samples.items():
            depths[JobState.RUNNING] = Depth(claimed[queue_id, "running"], is_exact=claimed.total() < _MAX_CLAIMED)
    return [
        QueueStatus(
            queue,
            *samples[queue.pk],
            workers=served[queue.name],
            prefetched=claimed[queue.pk, "prefetched"],
            unrecovered=claimed[queue.pk, "lost"],
            paused_on=[each.id for each in pausing if each.has_paused(queue.name)],
        )
        for queue in queues
    ]


def _has_recent_sample(queue: Any) -> bool:
    return bool(queue.sampled_at and queue.read_at - queue.sampled_at < SAMPLE_LIFETIME)


def _read_samples(rows: Sequence[Any], bound: int) -> dict[int, tuple[dict[JobState, Depth], datetime | None]]:
    totals = [sum(column) for column in zip(*[row[2:] for row in rows], strict=True)]
    samples = {}
    for queue_id, oldest, *counts in rows:
        depths = {
            state: Depth(min(count, bound - 1), is_exact=(total if state in _SHARED_LIMIT else count) < bound)
            for state, count, total in zip(DEPTH_STATES, counts, totals, strict=True)
        }
        samples[queue_id] = depths, oldest
    return samples
