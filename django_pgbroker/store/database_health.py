"""Database health statistics for the doctor, metrics and reindexing.

These functions read only catalogs and statistics, and work for every runtime role. A value that the role cannot see is
``None``; ``pg_read_all_stats`` reveals replication lag and vacuum progress. Names are unique in each list.
"""

from typing import NamedTuple

from django_pgbroker.store.doctor import inspect_connections, inspect_server
from django_pgbroker.store.gateway import Gateway

#: Every job passes through the indexes of these tables. Add no table that is written with ON CONFLICT, which can fail
#: with a duplicate key error while its unique index is being rebuilt.
HOT_INDEX_TABLES = ("job", "job_payload")

#: A healthy queue is nearly empty, so its size divided by its live data is huge. Bloat ratios therefore count the live
#: data as at least this many bytes, and can be compared with a threshold without a condition on the size.
TABLE_ALLOWANCE_BYTES = 128 * 1024**2
INDEX_ALLOWANCE_BYTES = 16 * 1024**2

BLOATED_RATIO = 2


class StandbyLag(NamedTuple):
    """Standbys that share an ``application_name`` are reported once, with their highest lag."""

    name: str
    lag_seconds: float | None
    lag_bytes: int | None


class TableHealth(NamedTuple):
    """``size_bytes`` includes TOAST but not indexes. ``live_bytes`` is unknown without column statistics."""

    name: str
    size_bytes: int
    toast_bytes: int
    live_rows: int
    dead_rows: int
    live_bytes: int | None

    @property
    def bloat_ratio(self) -> float | None:
        return None if self.live_bytes is None else _ratio(self.size_bytes, self.live_bytes, TABLE_ALLOWANCE_BYTES)


class IndexHealth(NamedTuple):
    name: str
    table: str
    size_bytes: int
    live_bytes: int

    @property
    def bloat_ratio(self) -> float:
        return _ratio(self.size_bytes, self.live_bytes, INDEX_ALLOWANCE_BYTES)


class RunningVacuum(NamedTuple):
    """``progress`` is the share of the table that has been scanned, from 0 to 1."""

    table: str
    seconds: float | None
    progress: float | None
    phase: str | None


class ConnectionUsage(NamedTuple):
    """Connections to the whole server. ``limit`` excludes reserved connections."""

    used: int
    limit: int


def read_wal_position(gateway: Gateway) -> int | None:
    """Return the bytes of WAL that the whole server has written."""
    position: int | None = gateway.fetch_one("inspect_wal_position")[0]
    return position


def read_replication_lag(gateway: Gateway) -> list[StandbyLag]:
    return [StandbyLag(*row) for row in gateway.fetch("inspect_standbys")]


def read_tables(gateway: Gateway) -> list[TableHealth]:
    """Return every table except the partitioned history."""
    return [TableHealth(*row) for row in gateway.fetch("inspect_table_bloat")]


def read_hot_indexes(gateway: Gateway) -> list[IndexHealth]:
    return [IndexHealth(*row) for row in gateway.fetch("inspect_index_bloat", {"tables": list(HOT_INDEX_TABLES)})]


def read_vacuums(gateway: Gateway) -> list[RunningVacuum]:
    return [RunningVacuum(*row) for row in gateway.fetch("inspect_vacuums")]


def read_connections(gateway: Gateway) -> ConnectionUsage:
    found = inspect_connections(gateway)
    return ConnectionUsage(found.used, found.allowed - found.reserved)


def count_lock_waits(gateway: Gateway) -> int:
    """Count the sessions that wait for a lock while they use a pgbroker table."""
    return int(gateway.fetch_one("inspect_lock_wait_count")[0])


def read_transaction_id_age(gateway: Gateway) -> int:
    return inspect_server(gateway).transaction_age


def _ratio(size_bytes: int, live_bytes: int, allowance_bytes: int) -> float:
    return max(size_bytes / max(live_bytes, allowance_bytes), 1.0)
