"""Read the memory and CPU time of a process from /proc (Linux only), and the server's sizes and counters."""

import os
from pathlib import Path
from typing import Any

from django_pgbroker.store.gateway import Gateway

_SIZES = """
select relname, pg_table_size(oid) from pg_class
where oid in ('pgbroker.job'::regclass, 'pgbroker.job_payload'::regclass)
    or oid in (select indexrelid from pg_index
        where indrelid in ('pgbroker.job'::regclass, 'pgbroker.job_payload'::regclass))
order by relname
"""

_HEAP_FETCHES = """
select (sum(pg_stat_get_xact_tuples_returned(indexrelid)) + pg_stat_get_xact_tuples_returned(indrelid))::bigint
from pg_index where indrelid = 'pgbroker.job'::regclass group by indrelid
"""

_DEAD = "select coalesce(sum(n_dead_tup), 0)::bigint from pg_stat_all_tables where relid = 'pgbroker.job'::regclass"


def resident_mb(process_id: int) -> float | None:
    """Return a process's resident memory (VmRSS) in units of 1,000,000 bytes, or ``None`` without /proc."""
    try:
        lines = Path(f"/proc/{process_id}/status").read_text(encoding="ascii", errors="replace").splitlines()
    except OSError:
        return None
    kilobytes = next((line.split()[1] for line in lines if line.startswith("VmRSS:")), None)
    return None if kilobytes is None else round(int(kilobytes) * 1024 / 1_000_000, 1)


def cpu_seconds(process_id: int) -> float | None:
    """Return a process's user and system CPU time, or ``None`` without /proc."""
    try:
        text = Path(f"/proc/{process_id}/stat").read_text(encoding="ascii", errors="replace")
    except OSError:
        return None
    # The second field, a name in parentheses, may contain spaces.
    after_name = text.rpartition(")")[2].split()
    return (int(after_name[11]) + int(after_name[12])) / os.sysconf("SC_CLK_TCK")


def read_sizes(gateway: Gateway) -> dict[str, int]:
    """Return the sizes in bytes of ``job``, ``job_payload`` and each of their indexes, by name."""
    return {name: int(size) for name, size in gateway.connection.execute(_SIZES, prepare=False).fetchall()}


def read_dead_rows(gateway: Gateway) -> int:
    """Return the number of dead rows in ``job``, according to the server's statistics."""
    return int(fetch_value(gateway, _DEAD))


def count_heap_fetches(gateway: Gateway) -> int:
    """Return a counter of this session's visits to rows of ``job``. Compare two values in the same transaction.

    It counts the entries that index scans return, because ``idx_tup_fetch`` leaves out the visits to dead rows.
    """
    return int(fetch_value(gateway, _HEAP_FETCHES))


def size_of_job(sizes: dict[str, int]) -> int:
    """Return the size in bytes of ``job`` and its indexes."""
    return sum(size for name, size in sizes.items() if not name.startswith("job_payload"))


def count_transactions(gateway: Gateway, query: str) -> int:
    """Flush this session's statistics, and return the counter that ``query`` reads."""
    gateway.connection.execute("select pg_stat_force_next_flush()", prepare=False)
    return int(fetch_value(gateway, query))


def fetch_value(gateway: Gateway, query: str) -> Any:
    """Run a query that returns one row with one column."""
    [(value,)] = gateway.connection.execute(query, prepare=False).fetchall()
    return value
