"""Bounded queries for metrics. They need the planner settings of internal connections."""

from collections.abc import Iterable
from typing import NamedTuple

from django_pgbroker.domain.queue_settings import IDS_PER_DATABASE
from django_pgbroker.domain.worker_status import LOST_AFTER_HEARTBEATS
from django_pgbroker.store.gateway import Gateway, Row
from django_pgbroker.store.maintenance import advisory_lock_key
from django_pgbroker.store.statistics import AGE_ROWS, COUNT_BOUND, RECENT_ROWS

#: The limit of counts that read table rows, and not only an index.
ROW_BOUND = 10_000


class QueueMetrics(NamedTuple):
    id: int
    name: str
    is_paused: bool
    is_held: bool
    oldest_pending_seconds: float
    pending: int
    running: int
    scheduled: int
    blocked: int
    parked: int
    #: How long a circuit breaker has been waiting for a worker to run a probe, or ``None`` if it isn't waiting.
    probe_seconds: float | None


class ClusterMetrics(NamedTuple):
    """Each field has the name of its metric."""

    workers: int
    worker_slots: int
    worker_busy_slots: int
    claim_p99_seconds: float | None
    jobs_enqueued_total: int | None
    expired_leases: int
    dead_letters: int
    schedule_lateness_seconds: float
    open_breakers: int
    maintenance_age_seconds: float


def read_queues(gateway: Gateway, names: list[str] | None = None) -> list[QueueMetrics]:
    """Measure the named queues, or all, and return them oldest first."""
    rows = gateway.fetch("read_queue_metrics", {"names": names, "bound": COUNT_BOUND, "head": AGE_ROWS})
    return sorted(map(QueueMetrics._make, rows))


def read_cluster(gateway: Gateway) -> ClusterMetrics:
    params = {"bound": ROW_BOUND, "heartbeats": LOST_AFTER_HEARTBEATS}
    metrics = ClusterMetrics(*gateway.fetch_one("read_cluster_metrics", params))
    last_id = metrics.jobs_enqueued_total
    return metrics._replace(jobs_enqueued_total=last_id and last_id % IDS_PER_DATABASE)


def read_totals(gateway: Gateway) -> list[Row]:
    return gateway.fetch("read_stat_totals", {"bound": RECENT_ROWS})


def read_tenant_depths(gateway: Gateway, first: int, named: Iterable[str]) -> list[Row]:
    return gateway.fetch("read_tenant_depths", {"bound": ROW_BOUND, "first": first, "named": list(named)})


def try_exporter_lock(gateway: Gateway) -> bool:
    return bool(gateway.fetch_one("try_session_lock", {"key": advisory_lock_key("metrics")})[0])
