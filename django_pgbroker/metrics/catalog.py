"""The Prometheus metrics, without their ``pgbroker_`` prefix. ``docs/reference/metrics.md`` has the same list."""

from typing import NamedTuple


class Metric(NamedTuple):
    """A metric's type, its label names separated by spaces, and its help text."""

    kind: str
    labels: str
    description: str


JOB_METRICS = {
    "oldest_pending_age_seconds": Metric(
        "gauge", "queue", "How long the oldest pending job has been due. 0 if there is none."
    ),
    "jobs": Metric(
        "gauge",
        "queue state",
        "Unfinished jobs, counted up to 100,001. A due job is pending, even before a worker has moved it.",
    ),
    "tenant_pending_jobs": Metric(
        "gauge", "queue tenant", "A tenant's share of the queue's first 10,000 pending jobs."
    ),
    "queue_paused": Metric("gauge", "queue", "1 if the queue is paused."),
    "latency_objective_seconds": Metric("gauge", "queue", "The queue's latency objective."),
    "latency_burn_rate": Metric("gauge", "queue window", "The share of late attempts, divided by the 1% allowed."),
    "jobs_enqueued_total": Metric("counter", "", "Job IDs issued, including those of rolled-back transactions."),
    "attempts_total": Metric("counter", "queue job_type outcome", "Finished attempts."),
    "jobs_retried_total": Metric("counter", "queue job_type", "Failed, timed-out or lost attempts to be retried."),
    "jobs_dead_total": Metric("counter", "queue job_type", "Jobs that became dead letters."),
    "jobs_cancelled_total": Metric("counter", "queue job_type", "Jobs that were cancelled."),
    "jobs_expired_total": Metric("counter", "queue job_type", "Jobs that expired."),
    "records_dropped_total": Metric("counter", "queue", "Outcomes from another broker that a recorder dropped."),
    "wait_duration_seconds": Metric("histogram", "queue", "The time from when a job is due until it is claimed."),
    "handler_duration_seconds": Metric("histogram", "job_type", "The run time of handlers."),
    "dead_letters": Metric("gauge", "", "Dead letters, counted up to 10,000."),
    "expired_leases": Metric("gauge", "", "Expired leases among the first 10,000 running jobs."),
    "open_breakers": Metric("gauge", "", "Open and half-open circuit breakers."),
    "schedule_lateness_seconds": Metric("gauge", "", "How long the most overdue schedule has been due."),
    "maintenance_age_seconds": Metric("gauge", "", "The time since maintenance last sampled a queue."),
    "workers": Metric("gauge", "", "Live worker processes."),
    "worker_slots": Metric("gauge", "", "How many handlers the live workers can run at once."),
    "worker_busy_slots": Metric("gauge", "", "Running handlers, as of each worker's last heartbeat."),
    "claim_p99_seconds": Metric("gauge", "", "The highest p99 of a worker with 100 claims in five minutes."),
}

POSTGRESQL_METRICS = {
    "table_size_bytes": Metric("gauge", "table", "Table size with TOAST, except for the history tables."),
    "table_live_rows": Metric("gauge", "table", "Estimated live rows."),
    "table_dead_rows": Metric("gauge", "table", "Estimated dead rows."),
    "table_bloat_ratio": Metric("gauge", "table", "Table size divided by its estimated live data."),
    "index_size_bytes": Metric("gauge", "index", "The size of an index on the live jobs."),
    "index_bloat_ratio": Metric("gauge", "index", "Index size divided by its estimated live data."),
    "vacuum_duration_seconds": Metric("gauge", "table", "How long a running vacuum has taken."),
    "vacuum_progress_ratio": Metric("gauge", "table", "The share of the table that a running vacuum has scanned."),
    "wal_bytes_total": Metric("counter", "", "WAL written by the whole server."),
    "replication_lag_seconds": Metric("gauge", "standby", "A standby's replay lag."),
    "replication_lag_bytes": Metric("gauge", "standby", "WAL that a standby hasn't replayed."),
    "connections": Metric("gauge", "", "Connections to the whole server."),
    "connections_limit": Metric("gauge", "", "The connection limit, without reserved connections."),
    "lock_waits": Metric("gauge", "", "Sessions that use a job table and wait for a lock."),
    "transaction_id_age": Metric("gauge", "", "The age of the oldest unfrozen transaction ID."),
}

PROCESS_METRICS = {
    "up": Metric("gauge", "", "1 if this process could read the database."),
    "exporter_active": Metric("gauge", "", "1 if this process exports the job and PostgreSQL metrics."),
    "process_claimed_jobs_total": Metric("counter", "queue", "Jobs that this process claimed."),
    "process_claim_duration_seconds": Metric("histogram", "", "The server's time for each claim that found jobs."),
    "process_maintenance_runs_total": Metric("counter", "task", "Successful runs of a maintenance task."),
    "process_maintenance_rows_total": Metric("counter", "task", "Rows that a maintenance task processed."),
    "process_maintenance_seconds_total": Metric("counter", "task", "Time spent in successful runs."),
    "process_maintenance_failures_total": Metric("counter", "task", "Failed runs of a maintenance task."),
}

METRICS = JOB_METRICS | POSTGRESQL_METRICS | PROCESS_METRICS
