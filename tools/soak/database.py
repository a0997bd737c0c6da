"""The queries with which the controller observes the scratch database."""

from django_pgbroker.domain.states import Outcome
from django_pgbroker.store.gateway import Gateway
from example_project.bench.report import BenchError
from example_project.bench.resource_usage import read_dead_rows, read_sizes

_SETTINGS = ["autovacuum", "fsync", "synchronous_commit", "shared_buffers", "max_wal_size", "autovacuum_naptime"]

_FINISHED = """
select coalesce(sum(jobs), 0)::bigint, (select count(*) from pgbroker.archived_job_dead)
from pgbroker.stat_minute where outcome = %s
"""

_STORAGE = """
select sum(pg_total_relation_size(oid))::bigint, pg_database_size(current_database()),
    (select max(age(backend_xmin)) from pg_stat_activity where datname = current_database())
from pg_class where relnamespace = 'pgbroker'::regnamespace and relispartition and relkind = 'r'
"""


def read_server_settings(gateway: Gateway) -> dict[str, str]:
    query = "select name, current_setting(name) from unnest(%s::text[]) as name"
    return dict(gateway.connection.execute(query, [_SETTINGS]).fetchall())


def check_server(settings: dict[str, str]) -> None:
    for name in ("autovacuum", "fsync"):
        if settings[name] != "on":
            raise BenchError(f"The server has {name} off, so the results would be misleading. Turn it on.")


def count_finished(gateway: Gateway) -> tuple[int, int]:
    """Return the numbers of completed jobs and of dead letters."""
    [(completed, dead)] = gateway.connection.execute(_FINISHED, [int(Outcome.COMPLETED)])
    return completed, dead


def count_live(gateway: Gateway) -> int:
    [(count,)] = gateway.connection.execute("select count(*) from pgbroker.job")
    return int(count)


def read_storage(gateway: Gateway) -> dict[str, float]:
    [(history, database, xmin_age)] = gateway.connection.execute(_STORAGE)
    live = read_sizes(gateway)
    sizes = {"live": sum(live.values()), "history": history, "database": database, **live}
    return {
        "dead_rows": read_dead_rows(gateway),
        "xmin_age": xmin_age,
        **{f"{name}_mb": round(size / 1_000_000, 2) for name, size in sizes.items()},
    }
