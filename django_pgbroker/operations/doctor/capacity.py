"""Check how close the queue is to the limits of its PostgreSQL server."""

from django_pgbroker.domain.formatting import counted, describe_seconds
from django_pgbroker.domain.worker_status import WorkerStatus
from django_pgbroker.models import Worker
from django_pgbroker.operations.doctor.finding import CheckContext, Finding, Level, graded, level_for
from django_pgbroker.operations.doctor.sessions import check_connections
from django_pgbroker.operations.doctor.tables import is_vacuum_behind
from django_pgbroker.operations.queries.overview import list_workers
from django_pgbroker.operations.sizes import describe_bytes
from django_pgbroker.runtime.db.pooled_gateway import pooler_of
from django_pgbroker.store.database_health import read_replication_lag
from django_pgbroker.store.doctor import inspect_payload_sizes, inspect_wal_rate

_GUIDE = '"Plan capacity" in the documentation'

_CLAIM_WARNING_SECONDS = 0.1
_CLAIM_SCALING_SECONDS = 0.2
_CLAIM_ALARM_SECONDS = 0.5
_WAL_WARNING_BYTES_PER_SECOND = 100 * 1024**2
_LAG_WARNING_SECONDS = 5
_LAG_ALARM_SECONDS = 30
_PAYLOAD_WARNING_BYTES = 2048
_PAYLOAD_SAMPLE = 1000


def check_claim_latency(context: CheckContext) -> Finding:
    live = [worker.id for worker in list_workers(context.database) if worker.presence is not WorkerStatus.LOST]
    measured = Worker.objects.using(context.database).filter(pk__in=live, claim_p99_seconds__isnull=False)
    seconds, name = max(measured.values_list("claim_p99_seconds", "name"), default=(None, None))
    figures = {"p99_seconds": seconds, "worker": name}
    if seconds is None:
        return Finding(Level.OK, "No live worker has made enough recent claims to measure latency.", figures=figures)
    level = level_for(seconds, _CLAIM_WARNING_SECONDS, _CLAIM_ALARM_SECONDS)
    remedy = (
        "See the `old_snapshots`, `dead_rows`, `index_bloat` and `lock_waits` checks. If they pass, check the server's "
        "CPU and disk."
    )
    summary = f"The highest p99 claim latency is {seconds * 1000:,.0f} ms, on worker {name}."
    return graded(level, summary, remedy, figures)


def check_wal_rate(context: CheckContext) -> Finding:
    written, seconds = inspect_wal_rate(context.gateway)
    rate = round(written / seconds)
    summary = f"The server wrote {describe_bytes(rate)} of WAL per second over the last {describe_seconds(seconds)}."
    figures = {"bytes_per_second": rate, "seconds": seconds}
    if rate < _WAL_WARNING_BYTES_PER_SECOND:
        return Finding(Level.OK, summary, figures=figures)
    remedy = f"Use smaller arguments and fewer, larger jobs. Raise max_wal_size and set wal_compression. See {_GUIDE}."
    return Finding(Level.WARNING, summary, remedy, figures)


def check_replication_lag(context: CheckContext) -> Finding:
    standbys = read_replication_lag(context.gateway)
    figures = {"standbys": [standby._asdict() for standby in standbys]}
    if not standbys:
        return Finding(Level.OK, "No standbys are connected.", figures=figures)
    name, seconds, size = max(standbys, key=lambda standby: (standby.lag_seconds or 0, standby.lag_bytes or 0))
    if size is None:
        return Finding(
            Level.INCOMPLETE, "This role cannot see replication lag.", "Grant it pg_read_all_stats.", figures
        )
    if seconds is None:
        summary = f"Standby {name} is {describe_bytes(size)} behind and has not reported its lag in seconds yet."
        return Finding(Level.INCOMPLETE, summary, "Run the doctor again in a minute.", figures)
    level = level_for(seconds, _LAG_WARNING_SECONDS, _LAG_ALARM_SECONDS)
    remedy = (
        "Check the standby's network and disk, and look for queries on it that delay replay. See the `wal_rate` check. "
        "A failover loses the jobs that the standby has not received."
    )
    summary = f"The slowest standby, {name}, is {describe_seconds(seconds)} and {describe_bytes(size)} behind."
    return graded(level, summary, remedy, figures)


def check_payload_size(context: CheckContext) -> Finding:
    sizes = inspect_payload_sizes(context.gateway, _PAYLOAD_SAMPLE)
    if sizes.p95_bytes is None:
        return Finding(Level.OK, "There are no jobs to measure.", figures=sizes._asdict())
    summary = (
        f"The p95 size of stored arguments is {describe_bytes(sizes.p95_bytes)} in the newest "
        f"{counted(sizes.sampled, 'job')}."
    )
    if sizes.p95_bytes <= _PAYLOAD_WARNING_BYTES:
        return Finding(Level.OK, summary, figures=sizes._asdict())
    remedy = (
        "Arguments above 2 kB go to TOAST storage, which adds reads and WAL. Pass IDs or file names instead of data."
    )
    return Finding(Level.WARNING, summary, remedy, sizes._asdict())


def check_scaling(context: CheckContext) -> Finding:
    """Report the signs that the queue is outgrowing PostgreSQL, named after the checks that explain them."""
    is_pooled = pooler_of(context.gateway).shares_sessions
    signs = {
        "claim_latency": (check_claim_latency(context).figures["p99_seconds"] or 0) >= _CLAIM_SCALING_SECONDS,
        "wal_rate": check_wal_rate(context).level is Level.WARNING,
        "dead_rows": is_vacuum_behind(context),
        "connections": is_pooled and check_connections(context).level is Level.ALARM,
        "replication_lag": check_replication_lag(context).level in {Level.WARNING, Level.ALARM},
    }
    present = [name for name, is_present in signs.items() if is_present]
    if not present:
        return Finding(Level.OK, "No signs that the queue is outgrowing this server.", figures={"signs": present})
    return Finding(
        Level.WARNING,
        f"Signs that the queue may be outgrowing this server: {', '.join(present)}.",
        "Follow the advice of those checks first. If a sign persists, move your busiest queues. See 'Scaling and "
        "several databases' in the documentation.",
        {"signs": present},
    )
