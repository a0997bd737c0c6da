"""Collect Prometheus samples from the database and from this process."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.metrics.samples import Samples
from django_pgbroker.operations.queries.activity import measure_latencies
from django_pgbroker.operations.queries.queue_status import DEPTH_STATES
from django_pgbroker.store import database_health, metrics
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.worker.claim_stats import ClaimStats

#: Only the oldest names, and those in the settings, get their own label. A name therefore never loses its label.
MAX_QUEUES = 100
MAX_JOB_TYPES = 500
MAX_TENANTS = 50
OTHER = "(other)"

_STATE_COUNTERS = {
    JobState.SCHEDULED: "jobs_retried_total",
    JobState.DEAD: "jobs_dead_total",
    JobState.CANCELLED: "jobs_cancelled_total",
    JobState.EXPIRED: "jobs_expired_total",
}


#: The sources whose failure this process has logged, with their databases.
_unavailable: set[tuple[str, str]] = set()


class _Sources:
    """Let each query of a scrape fail on its own, unless the database is unavailable or overloaded."""

    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway
        self._timeouts = 0

    @contextmanager
    def optional(self, source: str) -> Iterator[None]:
        key = (self._gateway.alias, source)
        try:
            yield
        except psycopg.Error as error:
            self._timeouts += isinstance(error, psycopg.errors.QueryCanceled)
            if self._gateway.connection.closed or self._timeouts > 1:
                raise
            if key not in _unavailable:
                _unavailable.add(key)
                telemetry.warning("metrics.unavailable", f"Some metrics are left out: {error}".strip(), source=source)
        else:
            _unavailable.discard(key)


def collect_database(samples: Samples, gateway: Gateway, *, with_jobs: bool = True) -> None:
    sources = _Sources(gateway)
    if with_jobs:
        _collect_jobs(samples, gateway, sources.optional)
    # This includes the last job ID. A standby's sequences run ahead of the primary's.
    with sources.optional("cluster"):
        for name, value in metrics.read_cluster(gateway)._asdict().items():
            samples.add(name, value)
    _collect_postgresql(samples, gateway, sources)


def collect_all_job_metrics(samples: Samples, gateway: Gateway) -> None:
    """Collect the metrics that a replica can provide. Raise an error rather than leave one out."""
    _collect_jobs(samples, gateway, nullcontext)


def _collect_jobs(samples: Samples, gateway: Gateway, guard: Callable[[str], AbstractContextManager[object]]) -> None:
    settings, queues = get_settings(), metrics.read_queues(gateway)
    declared = settings.queues or {}
    labels = {
        queue.id: queue.name if index < MAX_QUEUES or queue.name in declared else OTHER
        for index, queue in enumerate(queues)
    }
    _collect_queues(samples, queues, labels)
    with guard("tenants"):
        for queue_id, tenant, count in metrics.read_tenant_depths(gateway, MAX_TENANTS, settings.tenants):
            if queue_id in labels:
                samples.add("tenant_pending_jobs", count, labels[queue_id], tenant or OTHER)
    with guard("latency"):
        for name, latency in measure_latencies(gateway, labels.items()).items():
            samples.add("latency_objective_seconds", latency.objective_seconds, name)
            samples.add("latency_burn_rate", latency.burn_rate_5m, name, "5m")
            samples.add("latency_burn_rate", latency.burn_rate_1h, name, "1h")
    with guard("totals"):
        _collect_totals(samples, gateway, labels)


def _collect_queues(samples: Samples, queues: list[metrics.QueueMetrics], labels: Mapping[int, str]) -> None:
    groups = defaultdict(list)
    for queue in queues:
        groups[labels[queue.id]].append(queue)
    for label, group in groups.items():
        active = [queue for queue in group if not queue.is_paused]
        samples.add("oldest_pending_age_seconds", max(each.oldest_pending_seconds for each in active or group), label)
        samples.add("queue_paused", not active, label)
        for state in DEPTH_STATES:
            samples.add("jobs", sum(getattr(queue, state.label) for queue in group), label, state.label)


def _collect_totals(samples: Samples, gateway: Gateway, queues: Mapping[int, str]) -> None:
    totals = metrics.read_totals(gateway)
    job_types: dict[int, str] = dict(gateway.fetch("list_first_job_types", {"first": MAX_JOB_TYPES}))
    pairs = set()
    for queue_id, job_type_id, measure, bucket, jobs, microseconds in totals:
        if queue_id not in queues:
            continue
        queue, job_type = queues[queue_id], job_types.get(job_type_id, OTHER)
        pairs.add((queue, job_type))
        match measure:
            case "outcome":
                samples.add("attempts_total", jobs, queue, job_type, Outcome(bucket).label)
            case "state":
                samples.add(_STATE_COUNTERS[bucket], jobs, queue, job_type)
            case "dropped":
                samples.add("records_dropped_total", jobs, queue)
            case "wait":
                samples.add_bucket("wait_duration_seconds", bucket, jobs, float(microseconds), queue)
            case "run":
                samples.add_bucket("handler_duration_seconds", bucket, jobs, float(microseconds), job_type)
    # Prometheus misses the first increase of a counter that it hasn't seen at zero.
    for pair in pairs | {(queue, OTHER) for queue in queues.values()}:
        samples.add("records_dropped_total", 0, pair[0])
        for name in _STATE_COUNTERS.values():
            samples.add(name, 0, *pair)
        for outcome in set(Outcome) - {Outcome.RELEASED}:
            samples.add("attempts_total", 0, *pair, outcome.label)


def _collect_postgresql(samples: Samples, gateway: Gateway, sources: _Sources) -> None:
    with sources.optional("tables"):
        for table in database_health.read_tables(gateway):
            samples.add("table_size_bytes", table.size_bytes, table.name)
            samples.add("table_live_rows", table.live_rows, table.name)
            samples.add("table_dead_rows", table.dead_rows, table.name)
            samples.add("table_bloat_ratio", table.bloat_ratio, table.name)
    with sources.optional("indexes"):
        for index in database_health.read_hot_indexes(gateway):
            samples.add("index_size_bytes", index.size_bytes, index.name)
            samples.add("index_bloat_ratio", index.bloat_ratio, index.name)
    with sources.optional("vacuums"):
        for vacuum in database_health.read_vacuums(gateway):
            samples.add("vacuum_duration_seconds", vacuum.seconds, vacuum.table)
            samples.add("vacuum_progress_ratio", vacuum.progress, vacuum.table)
    with sources.optional("replication"):
        for standby in database_health.read_replication_lag(gateway):
            samples.add("replication_lag_seconds", standby.lag_seconds, standby.name)
            samples.add("replication_lag_bytes", standby.lag_bytes, standby.name)
    with sources.optional("connections"):
        connections = database_health.read_connections(gateway)
        samples.add("connections", connections.used)
        samples.add("connections_limit", connections.limit)
    for name, read in [
        ("wal_bytes_total", database_health.read_wal_position),
        ("lock_waits", database_health.count_lock_waits),
        ("transaction_id_age", database_health.read_transaction_id_age),
    ]:
        with sources.optional(name):
            samples.add(name, read(gateway))


def collect_claims(samples: Samples, stats: ClaimStats) -> None:
    jobs, durations = stats.totals()
    for queue, count in jobs.items():
        samples.add("process_claimed_jobs_total", count, queue)
    samples.add_bucket("process_claim_duration_seconds", 0, 0, 0)
    for bucket, count in durations.counts.items():
        samples.add_bucket("process_claim_duration_seconds", bucket, count, durations.microseconds[bucket])


def collect_maintenance(samples: Samples, runner: MaintenanceRunner) -> None:
    for task, totals in runner.totals.items():
        for name, value in vars(totals).items():
            samples.add(f"process_maintenance_{name}_total", value, task)
