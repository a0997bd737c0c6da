"""Measure what CELERY_RECORD costs a Celery worker. Usage: python -m tools.bench_recording

One worker drains empty tasks from a private Redis, with and without recording. The cases alternate. Use the environment
of `make bench`, and a PostgreSQL server that is otherwise idle.
"""

import argparse
import sys
from collections import defaultdict
from contextlib import closing
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from psycopg.conninfo import conninfo_to_dict

from tools.bench_celery import APP, POOLS, REDIS, SETTINGS, run
from tools.bench_peers.servers import Database, postgres, redis
from tools.bench_peers.systems import HOME

RECORDING = """
CELERY_BROKER_READ_URL, CELERY_BROKER_URL = CELERY_BROKER_URL, "pgbroker://"
PGBROKER = {"CELERY_BROKERS": {"*": CELERY_BROKER_READ_URL}, "CELERY_RECORD": True}
"""
PLAIN = "Plain Celery"
CASES = {
    PLAIN: "",
    "Recording": RECORDING,
    "A row for each task": RECORDING + 'CELERY_TASK_ANNOTATIONS = {"*": {"record_success": True}}',
}

#: Only a transaction that writes gets an ID.
WRITES = """
select array[date_part('epoch', now()), pg_snapshot_xmax(pg_current_snapshot())::text::float8,
    (pg_current_wal_insert_lsn() - '0/0')::float8 / 1000]
"""


def measure(server: Database, case: str, pool: str, options: argparse.Namespace) -> list[float]:
    """Return the tasks, writing transactions and kB of WAL per second, and the worker's memory."""
    samples: list[list[float]] = []
    with server.temporary() as database, redis() as socket, TemporaryDirectory() as directory:
        folder, params = Path(directory), conninfo_to_dict(database.url)
        (folder / "shop.py").write_text(APP)
        settings = SETTINGS.format(name=params.pop("dbname"), options=params)
        (folder / "settings.py").write_text(f"{settings}CELERY_TASK_DEFAULT_QUEUE = {database.name!r}\n{CASES[case]}")
        broker = options.broker or f"redis+socket://{socket}"
        _, rate, memory = run(
            folder, broker, REDIS, pool, options.tasks, while_draining=lambda: samples.append(server.value(WRITES))
        )
        counted = database.value("select coalesce(sum(jobs), 0) from pgbroker.stat_minute")
    if case != PLAIN and counted != options.tasks + 1:
        raise SystemExit(f"{counted} of {options.tasks + 1} tasks were recorded.")
    # The first half includes the start of the recorder.
    seconds, *written = (last - first for first, last in zip(samples[len(samples) // 2], samples[-1], strict=True))
    return [rate, *(each / seconds for each in written), memory]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tasks", type=int, default=30_000, help="Tasks per run (default: 30000).")
    parser.add_argument("--rounds", type=int, default=5, help="Runs per case (default: 5).")
    parser.add_argument("--pools", nargs="+", choices=POOLS, default=["prefork"], help="Default: prefork.")
    parser.add_argument("--broker", metavar="URL", help="Use this test broker. Each run leaves an empty queue there.")
    options = parser.parse_args()
    HOME.mkdir(parents=True, exist_ok=True)
    runs: dict[tuple[str, str], list[list[float]]] = defaultdict(list)
    with postgres() as url, closing(Database(url)) as server:
        for index in range(options.rounds):
            for pool in options.pools:
                for case in list(CASES)[:: -1 if index % 2 else 1]:
                    runs[pool, case].append(measure(server, case, pool, options))
                    print(f"round {index + 1}, {pool}, {case}: {runs[pool, case][-1][0]:,.0f}/s", file=sys.stderr)
    print("| Pool | Case | Tasks/s | Ratio | Writing transactions/s | WAL (kB/s) | MiB |\n" + "| --- " * 7 + "|")
    for (pool, case), figures in runs.items():
        ratios = [ours[0] / plain[0] for ours, plain in zip(figures, runs[pool, PLAIN], strict=True)]
        rate, writes, wal, memory = map(median, zip(*figures, strict=True))
        ratio = f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
        print(f"| {pool} | {case} | {rate:,.0f} | {ratio} | {writes:.1f} | {wal:,.0f} | {memory:.0f} |")


if __name__ == "__main__":
    main()
