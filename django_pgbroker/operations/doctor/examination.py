"""The list of the doctor's checks, and the function that runs them."""

from collections.abc import Callable
from dataclasses import dataclass

import psycopg
from django.db import DatabaseError

from django_pgbroker.conf import current_database
from django_pgbroker.operations.doctor import (
    capacity,
    copies,
    history,
    isolation,
    schedule_targets,
    schedules,
    schema,
    server,
    sessions,
    silent_schedules,
    tables,
    waiting,
    workers,
)
from django_pgbroker.operations.doctor.finding import SEVERITY, Finding, Level, Subject
from django_pgbroker.operations.installation import require_installed
from django_pgbroker.runtime.connections import open_gateway

#: The doctor must not block other sessions.
_TIMEOUTS = {"statement_timeout": "10s", "lock_timeout": "1s"}

#: The checks by topic, in the order of the report.
EXAMINATIONS: dict[str, Callable[[Subject], Finding]] = {
    "migrations": schema.examine_migrations,
    "indexes": schema.examine_indexes,
    "claim_plan": schema.examine_claim_plan,
    "claim_latency": capacity.examine_claim_latency,
    "workers": workers.examine_workers,
    "duties": workers.examine_duties,
    "unknown_types": workers.examine_unknown_types,
    "untaken_types": workers.examine_untaken_types,
    "versions": workers.examine_versions,
    "held_jobs": waiting.examine_held_jobs,
    "deadlocks": waiting.examine_deadlocks,
    "quarantine": waiting.examine_quarantine,
    "limits": waiting.examine_limits,
    "schedules": schedules.examine_schedules,
    "failing_schedules": schedules.examine_failing_schedules,
    "silent_schedules": silent_schedules.examine_silent_schedules,
    "schedule_targets": schedule_targets.examine_schedule_targets,
    "declared_schedules": schedules.examine_declared_schedules,
    "clocks": workers.examine_clocks,
    "horizon": sessions.examine_horizon,
    "dead_rows": tables.examine_dead_rows,
    "vacuums": tables.examine_vacuums,
    "lock_waits": sessions.examine_lock_waits,
    "connections": sessions.examine_connections,
    "sizes": tables.examine_sizes,
    "index_bloat": tables.examine_index_bloat,
    "payload_size": capacity.examine_payload_size,
    "partitions": history.examine_partitions,
    "default_partitions": history.examine_default_partitions,
    "retention": history.examine_retention,
    "wraparound": tables.examine_wraparound,
    "notify_queue": server.examine_notify_queue,
    "wal_rate": capacity.examine_wal_rate,
    "replication_lag": capacity.examine_replication_lag,
    "replication_slots": server.examine_replication_slots,
    "publications": copies.examine_publications,
    "restore": copies.examine_restore,
    "server_settings": server.examine_server_settings,
    "exit_signs": capacity.examine_exit_signs,
    "isolation": isolation.examine_isolation,
    "rights": server.examine_rights,
}


#: The names to show for topics whose key is not self-explanatory. The keys are part of the JSON output.
DISPLAY_NAMES = {
    "duties": "maintenance",
    "untaken_types": "unserved_types",
    "silent_schedules": "stalled_schedules",
    "horizon": "old_snapshots",
    "exit_signs": "scaling",
    "rights": "privileges",
}


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """All findings by topic, in the order of the report."""

    findings: dict[str, Finding]

    @property
    def level(self) -> Level:
        """The most severe level among the findings. ``UNSEEN`` counts as ``OK``."""
        worst = max((finding.level for finding in self.findings.values()), key=SEVERITY.index)
        return Level.OK if worst is Level.UNSEEN else worst


def examine(using: str | None = None) -> Diagnosis:
    """Run all checks, which are read-only. A check that fails with a database error doesn't stop the others.

    Raises:
        ConfigurationError: The alias does not exist, is not PostgreSQL or has not been migrated.
        django.db.DatabaseError, psycopg.Error: The database is unreachable.
    """
    database = using or current_database()
    require_installed(database)
    gateway = open_gateway(database, "doctor", **_TIMEOUTS)
    try:
        context = Subject(database, gateway)
        return Diagnosis({topic: _look(check, context) for topic, check in EXAMINATIONS.items()})
    finally:
        gateway.connection.close()


def _look(check: Callable[[Subject], Finding], context: Subject) -> Finding:
    try:
        return check(context)
    except (psycopg.Error, DatabaseError) as error:
        if context.gateway.connection.closed:
            raise
        text = str(error).strip() or type(error).__name__
        return Finding(
            Level.UNSEEN,
            f"The check failed: {text.splitlines()[0]}.",
            "Run pgbroker_doctor as the workers' database role or as the owner of the tables.",
        )
