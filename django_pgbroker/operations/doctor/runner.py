"""The list of the doctor's checks, and the function that runs them."""

from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass

import psycopg
from django.db import DatabaseError

from django_pgbroker.conf import current_database
from django_pgbroker.operations.doctor import (
    capacity,
    partitions,
    schedule_targets,
    schedules,
    schema,
    server,
    sessions,
    stuck_jobs,
    tables,
    workers,
)
from django_pgbroker.operations.doctor.finding import SEVERITY, CheckContext, Finding, Level
from django_pgbroker.operations.setup.installation import require_installed
from django_pgbroker.runtime.db.connections import open_gateway

#: The doctor must not block other sessions.
_TIMEOUTS = {"statement_timeout": "10s", "lock_timeout": "1s"}

#: The checks by topic, in the order of the report.
CHECKS: dict[str, Callable[[CheckContext], Finding]] = {
    "migrations": schema.check_migrations,
    "indexes": schema.check_indexes,
    "claim_plan": schema.check_claim_plan,
    "claim_latency": capacity.check_claim_latency,
    "workers": workers.check_workers,
    "maintenance": workers.check_maintenance,
    "unserved_queues": stuck_jobs.check_unserved_queues,
    "unknown_types": workers.check_unknown_types,
    "unserved_types": workers.check_unserved_types,
    "versions": workers.check_versions,
    "stalled_jobs": stuck_jobs.check_stalled_jobs,
    "problems": stuck_jobs.check_problems,
    "dead_letters": stuck_jobs.check_dead_letters,
    "held_jobs": stuck_jobs.check_held_jobs,
    "interrupted_jobs": stuck_jobs.check_interrupted_jobs,
    "deadlocks": stuck_jobs.check_deadlocks,
    "quarantine": stuck_jobs.check_quarantine,
    "limits": stuck_jobs.check_limits,
    "schedules": schedules.check_late_schedules,
    "failing_schedules": schedules.check_failing_schedules,
    "stalled_schedules": schedules.check_stalled_schedules,
    "schedule_targets": schedule_targets.check_schedule_targets,
    "declared_schedules": schedules.check_declared_schedules,
    "clocks": workers.check_clocks,
    "old_snapshots": sessions.check_old_snapshots,
    "atomic_jobs": sessions.check_atomic_jobs,
    "dead_rows": tables.check_dead_rows,
    "vacuums": tables.check_vacuums,
    "lock_waits": sessions.check_lock_waits,
    "connections": sessions.check_connections,
    "pooler": sessions.check_pooler,
    "sizes": tables.check_sizes,
    "history_size": tables.check_history_size,
    "index_bloat": tables.check_index_bloat,
    "payload_size": capacity.check_payload_size,
    "partitions": partitions.check_partitions,
    "default_partitions": partitions.check_default_partitions,
    "retention": partitions.check_retention,
    "wraparound": tables.check_wraparound,
    "notify_queue": server.check_notify_queue,
    "wal_rate": capacity.check_wal_rate,
    "replication_lag": capacity.check_replication_lag,
    "replication_slots": server.check_replication_slots,
    "publications": server.check_publications,
    "restore": server.check_restore,
    "server_settings": server.check_server_settings,
    "scaling": capacity.check_scaling,
    "isolation": server.check_isolation,
    "privileges": server.check_privileges,
}


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """All findings by topic, in the order of the report."""

    findings: dict[str, Finding]

    @property
    def level(self) -> Level:
        """The most severe level among the findings. ``INCOMPLETE`` and ``NOTICE`` count as ``OK``."""
        worst = max((finding.level for finding in self.findings.values()), key=SEVERITY.index)
        return Level.OK if worst in (Level.INCOMPLETE, Level.NOTICE) else worst


def run_checks(using: str | None = None) -> Diagnosis:
    """Run all checks, which are read-only. A check that fails with a database error doesn't stop the others.

    Raises:
        ConfigurationError: The alias does not exist, is not PostgreSQL or has not been migrated.
        django.db.DatabaseError, psycopg.Error: The database is unreachable.
    """
    database = using or current_database()
    require_installed(database)
    gateway = open_gateway(database, "doctor", **_TIMEOUTS)
    with closing(gateway.connection):
        context = CheckContext(database, gateway)
        return Diagnosis({topic: _run_check(check, context) for topic, check in CHECKS.items()})


def _run_check(check: Callable[[CheckContext], Finding], context: CheckContext) -> Finding:
    try:
        return check(context)
    except (psycopg.Error, DatabaseError) as error:
        if context.gateway.connection.closed:
            raise
        text = str(error).strip() or type(error).__name__
        return Finding(
            Level.INCOMPLETE,
            f"The check failed: {text.splitlines()[0]}.",
            "Run pgbroker_doctor as the workers' database role or as the owner of the tables.",
        )
