"""Check the database sessions: old snapshots, lock waits, the number of connections and the pooler."""

from django.db import connections

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.formatting import counted, describe_seconds
from django_pgbroker.domain.pooler_options import find_session_options
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Job
from django_pgbroker.models.clock import Clock
from django_pgbroker.operations.doctor.finding import SEVERITY, CheckContext, Finding, Level, graded, level_for
from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.connections import find_pooler
from django_pgbroker.runtime.db.pooled_gateway import pooler_of
from django_pgbroker.runtime.db.poolers import Pooler
from django_pgbroker.store.doctor import HorizonHolder, inspect_connections, inspect_horizon, inspect_lock_waits

#: A transaction that is open this long keeps dead rows that slow down every claim.
_OPEN_WARNING_SECONDS = 300.0
_OPEN_ALARM_SECONDS = 3600.0

#: Twice the default timeout of an atomic job.
_LONG_ATOMIC_SECONDS = 60.0

#: Thresholds in transactions, for snapshots whose start time the server doesn't report.
_AGE_WARNING = 1_000_000
_AGE_ALARM = 50_000_000

_REMEDIES = {
    "session": "Terminate the session with `SELECT pg_terminate_backend({holder});`. Keep transactions short, "
    "or limit them with idle_in_transaction_session_timeout and statement_timeout.",
    "standby": "A query on the standby holds the snapshot through hot_standby_feedback. Cancel the query, or set "
    "max_standby_streaming_delay and turn hot_standby_feedback off.",
    "prepared transaction": "Run `COMMIT PREPARED '{holder}';` or `ROLLBACK PREPARED '{holder}';`. "
    "Prepared transactions survive a server restart.",
    "replication slot": "If you no longer need the slot, run `SELECT pg_drop_replication_slot('{holder}');`.",
}


def check_old_snapshots(context: CheckContext) -> Finding:
    """Find the oldest snapshot that keeps vacuum from removing dead rows."""
    holders = inspect_horizon(context.gateway)
    figures = {"holders": [holder._asdict() for holder in holders]}
    if not holders:
        return Finding(Level.OK, "No old snapshots are blocking vacuum.", figures=figures)
    worst = max(holders, key=lambda holder: (SEVERITY.index(_level_of_holder(holder)), holder.transaction_age))
    level = _level_of_holder(worst)
    since = "" if worst.open_seconds is None else f" open for {describe_seconds(worst.open_seconds)},"
    state = f", {worst.state}" if worst.state else ""
    return graded(
        level,
        f"The oldest snapshot is held by {worst.kind} {worst.holder} ({worst.who}{state}),{since} "
        f"{counted(worst.transaction_age, 'transaction')} old.",
        _REMEDIES[worst.kind].format(holder=worst.holder),
        figures,
    )


def check_atomic_jobs(context: CheckContext) -> Finding:
    """Name the longest atomic job. ``check_old_snapshots`` sets the exit status, but only knows the session."""
    names = [name for each in registry.all() if each.is_atomic for name in each.names]
    running = Job.objects.using(context.database).filter(state=JobState.RUNNING, job_type__name__in=names)
    job = (
        running.annotate(now=Clock())
        .order_by("leased_at")
        .values_list("id", "job_type__name", "leased_at", "now")
        .first()
    )
    if job is None:
        return Finding(Level.OK, "No atomic jobs are running.")
    job_id, name, leased_at, now = job
    seconds = (now - leased_at).total_seconds()
    return graded(
        Level.NOTICE if seconds >= _LONG_ATOMIC_SECONDS else Level.OK,
        f"The oldest atomic job, {job_id} ({name}), has been running for {describe_seconds(seconds)}.",
        "Its transaction holds back vacuum on every table. Split it into shorter jobs, or remove atomic=True and "
        "commit in batches.",
        {"job_id": job_id, "job_type": name, "seconds": seconds},
    )


def check_lock_waits(context: CheckContext) -> Finding:
    """Check for sessions that are waiting for locks on the tables of django_pgbroker."""
    waits = inspect_lock_waits(context.gateway)
    figures = {"waits": [wait._asdict() for wait in waits]}
    if not waits:
        return Finding(Level.OK, "No sessions are waiting for locks on pgbroker tables.", figures=figures)
    longest = waits[0]
    level = level_for(longest.seconds, 1.0, 10.0)
    return graded(
        level,
        f"{counted(len(waits), 'session is', 'sessions are')} waiting for locks. Session {longest.pid} "
        f"({longest.application or 'unnamed'}) has waited {describe_seconds(longest.seconds)} for a lock on "
        f"{longest.relation or longest.kind}, blocked by {', '.join(longest.blockers) or 'a prepared transaction'}.",
        "Wait for the blocking session, or terminate it with `SELECT pg_terminate_backend(pid);`. Set "
        "lock_timeout in migrations and scripts that lock pgbroker tables.",
        figures,
    )


def check_connections(context: CheckContext) -> Finding:
    """Check how close the number of connections is to the server's limits."""
    found = inspect_connections(context.gateway)
    usable = max(found.allowed - found.reserved, 1)
    shares = [found.used / usable]
    if found.allowed_here:
        shares.append(found.used_here / found.allowed_here)
    level = level_for(max(shares), 0.8, 0.95)
    here = f" ({found.used_here} of {found.allowed_here} in this database)" if found.allowed_here else ""
    return graded(
        level,
        f"{found.used} of {usable} connections are in use{here}, {found.of_broker} by pgbroker.",
        "Each worker needs three connections plus one per slot. Lower --concurrency, run fewer workers, close "
        "idle connections (CONN_MAX_AGE) or raise max_connections.",
        found._asdict(),
    )


def check_pooler(context: CheckContext) -> Finding:
    """Report what is between Django and the server. The system checks cover a pooler that the settings declare."""
    alias, pooler = context.database, pooler_of(context.gateway)
    declared = get_settings().declared_pooler(alias)
    if declared is False and find_pooler(alias, context.gateway.connection) is Pooler.TRANSACTION:
        return Finding(
            Level.ALARM,
            "Connected through a pooler in transaction mode, but PGBROKER['TRANSACTION_POOLER'] is False, so session "
            "settings leak to other clients.",
            "Remove the setting, restart your processes, and run RECONNECT in PgBouncer's console.",
            {"pooler": Pooler.TRANSACTION.value, "declared": declared},
        )
    remedies = []
    if pooler is Pooler.TRANSACTION and not declared:
        database = connections[alias].settings_dict
        remedies = [f"OPTIONS[{option!r}]: {hint}" for option, hint in find_session_options(database).items()]
        if not database.get("DISABLE_SERVER_SIDE_CURSORS"):
            remedies.append(f"Set DATABASES[{alias!r}]['DISABLE_SERVER_SIDE_CURSORS'] to True for QuerySet.iterator().")
    level = Level.WARNING if remedies else Level.OK
    return Finding(level, pooler.description, " ".join(remedies), {"pooler": pooler.value, "declared": declared})


def _level_of_holder(holder: HorizonHolder) -> Level:
    if holder.open_seconds is None:
        return level_for(holder.transaction_age, _AGE_WARNING, _AGE_ALARM)
    return level_for(holder.open_seconds, _OPEN_WARNING_SECONDS, _OPEN_ALARM_SECONDS)
