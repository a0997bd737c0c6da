"""Check the tables: dead rows, vacuums, bloat and transaction ID wraparound."""

from typing import Any

from django_pgbroker.domain.formatting import counted, describe_age, describe_seconds
from django_pgbroker.operations.doctor.finding import SEVERITY, CheckContext, Finding, Level, graded, level_for
from django_pgbroker.operations.queries.history_size import forecast_history
from django_pgbroker.operations.sizes import describe_bytes
from django_pgbroker.store.database_health import BLOATED_RATIO, read_hot_indexes, read_tables, read_vacuums
from django_pgbroker.store.doctor import ServerStats, TableStats, inspect_server, inspect_tables
from django_pgbroker.store.reindex import find_leftover_indexes

#: The tables whose rows change with every job.
HOT_TABLES = ("job", "job_payload", "queue", "stat_minute", "worker")

#: Fewer dead rows than this are harmless in any table.
_DEAD_WARNING = 20_000
_DEAD_ALARM = 1_000_000

_DEAD_SCALING_SHARE = 0.3
_BLOAT_ALARM_RATIO = 5
_VACUUM_WARNING_SECONDS = 600
_VACUUM_ALARM_SECONDS = 3600


def check_dead_rows(context: CheckContext) -> Finding:
    """Check that autovacuum keeps up with the hot tables."""
    hot = [table for table in inspect_tables(context.gateway) if table.name in HOT_TABLES]
    figures = {
        table.name: {
            "live": table.live,
            "dead": table.dead,
            "autovacuum_from": round(table.vacuum_at),
            "vacuumed_seconds_ago": table.vacuumed_seconds_ago,
            "analysed_seconds_ago": table.analysed_seconds_ago,
        }
        for table in hot
    }
    disabled = [table.name for table in hot if not table.has_autovacuum]
    if disabled:
        return Finding(
            Level.ALARM,
            f"Autovacuum is disabled for {', '.join(disabled)}.",
            f"As the owner, run `ALTER TABLE pgbroker.{disabled[0]} RESET (autovacuum_enabled);`.",
            figures,
        )
    worst = max(hot, key=lambda table: (SEVERITY.index(_level_of_dead_rows(table)), table.dead))
    level = _level_of_dead_rows(worst)
    return graded(
        level,
        f"Table {worst.name} has the most dead rows: {worst.dead:,} dead, {worst.live:,} live. Last vacuum: "
        f"{_ago(worst.vacuumed_seconds_ago)}.",
        "See the `old_snapshots` check first: vacuum cannot remove rows that an old transaction can still see. "
        f"Then run `VACUUM (ANALYZE) pgbroker.{worst.name};` as the owner. "
        "If the problem returns, raise autovacuum_max_workers or "
        "lower autovacuum_naptime.",
        figures,
    )


def check_sizes(context: CheckContext) -> Finding:
    """Report the size of the tables on disk, and check them for bloat."""
    tables = inspect_tables(context.gateway)
    groups: dict[str, dict[str, Any]] = {}
    for table in tables:
        group = groups.setdefault(_group(table), dict.fromkeys(("table_bytes", "toast_bytes", "index_bytes"), 0))
        group["table_bytes"] += table.table_bytes
        group["toast_bytes"] += table.toast_bytes
        group["index_bytes"] += table.index_bytes
    sizes = {name: group["table_bytes"] + group["index_bytes"] for name, group in groups.items()}
    largest = sorted(sizes, key=lambda name: -sizes[name])[:3]
    summary = (
        f"The tables use {describe_bytes(sum(sizes.values()))}, including "
        f"{describe_bytes(sum(table.toast_bytes for table in tables))} of TOAST. Largest: "
    ) + ", ".join(f"{name} {describe_bytes(sizes[name])}" for name in largest)
    estimates = read_tables(context.gateway)
    ratios = {table.name: table.bloat_ratio for table in estimates}
    figures = {name: group | {"bloat_ratio": ratios.get(name)} for name, group in groups.items()}
    worst = max(estimates, key=lambda table: table.bloat_ratio or 0)
    level = level_for(worst.bloat_ratio or 0, BLOATED_RATIO, _BLOAT_ALARM_RATIO)
    if level is Level.OK:
        return Finding(level, f"{summary}.", figures=figures)
    return Finding(
        level,
        f"{summary}. Table {worst.name} is bloated: {describe_bytes(worst.size_bytes)} for "
        f"{counted(worst.live_rows, 'row')}.",
        f"See the `old_snapshots` check, then run `VACUUM (ANALYZE) pgbroker.{worst.name};` as the owner, so that "
        'new rows reuse the space. To shrink the table, use pg_repack. See "Tune vacuum and remove bloat" in the '
        "documentation.",
        figures,
    )


def check_history_size(context: CheckContext) -> Finding:
    """A large history is only a notice, because PostgreSQL doesn't report how much disk space is free."""
    forecast = forecast_history(context.gateway)
    largest = ", ".join(f"{cause.job_type} {describe_bytes(cause.bytes)}" for cause in forecast.causes)
    return graded(
        Level.NOTICE if forecast.is_large else Level.OK,
        forecast.describe() + (f" Largest: {largest}." if largest else ""),
        "; ".join(cause.describe() for cause in forecast.causes),
        forecast._asdict() | {"causes": [cause._asdict() for cause in forecast.causes]},
    )


def check_index_bloat(context: CheckContext) -> Finding:
    indexes = read_hot_indexes(context.gateway)
    leftovers = find_leftover_indexes(context.gateway)
    figures = {
        "indexes": [index._asdict() | {"bloat_ratio": index.bloat_ratio} for index in indexes],
        "leftovers": leftovers,
    }
    problems = [
        f"{index.name} uses {describe_bytes(index.size_bytes)} for about {describe_bytes(index.live_bytes)} of entries"
        for index in indexes
        if index.bloat_ratio >= BLOATED_RATIO
    ] + [f"{name} was left by an interrupted rebuild" for name in leftovers]
    if not problems:
        return Finding(Level.OK, "No indexes of the live job tables are bloated.", figures=figures)
    return Finding(
        Level.WARNING,
        f"Index {'; '.join(problems)}.",
        "Run `manage.py pgbroker_reindex` as the owner of the tables. It doesn't block workers. Run it daily from cron "
        "if your workers don't own the tables or have no direct connection.",
        figures,
    )


def check_vacuums(context: CheckContext) -> Finding:
    vacuums = read_vacuums(context.gateway)
    figures = {"vacuums": [vacuum._asdict() for vacuum in vacuums]}
    if not vacuums:
        return Finding(Level.OK, "No vacuum is running on pgbroker tables.", figures=figures)
    longest = max(vacuums, key=lambda vacuum: vacuum.seconds or 0)
    if longest.seconds is None:
        summary = f"This role cannot see how long the vacuum of {longest.table} has been running."
        return Finding(Level.INCOMPLETE, summary, "Grant it pg_read_all_stats.", figures)
    level = level_for(longest.seconds, _VACUUM_WARNING_SECONDS, _VACUUM_ALARM_SECONDS)
    return graded(
        level,
        f"The vacuum of {longest.table} has been running for {describe_seconds(longest.seconds)} ({longest.phase}).",
        "Let it finish. Raise autovacuum_vacuum_cost_limit and autovacuum_work_mem.",
        figures,
    )


def is_vacuum_behind(context: CheckContext) -> bool:
    """Return whether a hot table has many dead rows and a high share of them. An idle queue always has a high share."""
    return any(
        _level_of_dead_rows(table) is not Level.OK and table.dead > _DEAD_SCALING_SHARE * (table.live + table.dead)
        for table in inspect_tables(context.gateway)
        if table.name in HOT_TABLES
    )


def check_wraparound(context: CheckContext) -> Finding:
    """Check the distance to transaction ID wraparound. At an age of two billion, PostgreSQL refuses writes."""
    oldest = max(inspect_tables(context.gateway), key=lambda table: table.transaction_age)
    return evaluate_wraparound(inspect_server(context.gateway), oldest)


def evaluate_wraparound(server: ServerStats, oldest: TableStats) -> Finding:
    """Warn if the age has reached 1.5 times the threshold that forces a vacuum."""
    level = max(
        level_for(server.transaction_age, min(server.forced_transaction_age * 1.5, 500_000_000), 1_000_000_000),
        level_for(server.multixact_age, server.forced_multixact_age * 1.5, 1_000_000_000),
        key=SEVERITY.index,
    )
    return graded(
        level,
        f"The transaction ID age is {server.transaction_age:,} (vacuum is forced at "
        f"{server.forced_transaction_age:,}). The oldest pgbroker table is {oldest.name}, at "
        f"{oldest.transaction_age:,}.",
        "The anti-wraparound vacuum is not completing. Use the `old_snapshots` check to find and end the blocking "
        "transaction, then run VACUUM (FREEZE) on the oldest tables. To list them, run `SELECT oid::regclass, "
        "age(relfrozenxid) FROM pg_class WHERE relkind IN ('r', 't', 'm') ORDER BY 2 DESC LIMIT 10;`.",
        {
            "transaction_age": server.transaction_age,
            "multixact_age": server.multixact_age,
            "forced_transaction_age": server.forced_transaction_age,
            "forced_multixact_age": server.forced_multixact_age,
            "oldest_table": oldest.name,
        },
    )


def _level_of_dead_rows(table: TableStats) -> Level:
    return level_for(table.dead, max(3 * table.vacuum_at, _DEAD_WARNING), max(20 * table.vacuum_at, _DEAD_ALARM))


def _group(table: TableStats) -> str:
    """Return the name to report a table under. Partitions count toward their parent, except for dead letters."""
    if table.is_partition and table.name != "archived_job_dead":
        return "archived_job" if table.name.startswith("archived_job") else "execution"
    return table.name


def _ago(seconds: float | None) -> str:
    return "never" if seconds is None else describe_age(seconds)
