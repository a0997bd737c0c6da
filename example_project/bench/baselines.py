"""Baselines for the benchmarks: the worker's statements in a bare loop, handlers in a thread pool, and recorded SQL."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from time import perf_counter
from typing import Any

from django.db import connections

from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.claim import claim_params
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.names import find_job_type_ids, find_queue_ids
from django_pgbroker.store.statement import statement
from example_project.bench.handlers import ARGUMENTS, Handler
from example_project.bench.report import BenchError
from example_project.bench.scratch import JOB_TYPE, QUEUE, seed

_BATCH = 200


def drain_by_statements(gateway: Gateway, jobs: int) -> float:
    """Seed ``jobs`` no-op jobs, claim and acknowledge 200 at a time over one connection, and return jobs per second.

    Raises:
        BenchError: Another process is using the database.
    """
    seed(gateway, jobs)
    claim = claim_params(
        queue_id=find_queue_ids(gateway, [QUEUE])[QUEUE],
        job_type_ids=array_of_integers(find_job_type_ids(gateway, [JOB_TYPE]).values()),
        batch=_BATCH,
        begin=0,
        lease_seconds=60.0,
        worker_id=0,
    )
    while rows := gateway.fetch("claim_jobs", claim):
        rows.sort()
        count = len(rows)
        acknowledge = {
            "ids": "{" + ",".join([str(row[0]) for row in rows]) + "}",
            "tokens": "{" + ",".join([str(row[1]) for row in rows]) + "}",
            "outcomes": "{" + ",".join(["1"] * count) + "}",
            "next_states": "{" + ",".join(["10"] * count) + "}",
            "delays": "{" + ",".join(["0"] * count) + "}",
            "run_microseconds": "{" + ",".join(["1"] * count) + "}",
            **dict.fromkeys(("results", "errors", "reasons"), "{" + ",".join(["NULL"] * count) + "}"),
            "pieces": 0,
            "lapsed": False,
            "causes": "{}",
            "spared": "{}",
        }
        if gateway.fetch("acknowledge_jobs", acknowledge):
            raise BenchError(
                "Could not acknowledge the baseline jobs. "
                "Another process is using the benchmark database. Stop it and try again."
            )
    return jobs / seconds_of_drain(gateway, jobs)


def run_in_plain_threads(alias: str, handler: Handler, jobs: int, threads: int) -> float:
    """Call a handler ``jobs`` times, spread evenly over a thread pool, and return calls per second.

    Each thread keeps its connection, as a worker's threads do. The connections are opened before the clock starts.
    """
    shares = [jobs // threads + (number < jobs % threads) for number in range(threads)]
    with ThreadPoolExecutor(threads) as pool:
        intervals = list(pool.map(partial(_call_repeatedly, alias, handler), shares))
    return jobs / (max(end for _, end in intervals) - min(begin for begin, _ in intervals))


def seconds_of_drain(gateway: Gateway, jobs: int) -> float:
    """Return the seconds from the first claim to the last acknowledgement, according to the stored executions.

    Raises:
        BenchError: Not every job completed.
    """
    query = """
        select extract(epoch from max(finished_at) - min(leased_at))::float8, count(*)
        from pgbroker.execution where outcome = 1
    """
    [(seconds, completed)] = gateway.connection.execute(query, prepare=False).fetchall()
    if completed != jobs:
        raise BenchError(f"The result is invalid: {completed:,} of {jobs:,} jobs completed.")
    return float(seconds)


def baseline_statements() -> dict[str, str]:
    """Return the SQL that ``drain_by_statements()`` sends, by statement name."""
    return {name: statement(name).text for name in ("claim_jobs", "acknowledge_jobs")}


def _call_repeatedly(alias: str, handler: Handler, times: int) -> tuple[float, float]:
    connections[alias].ensure_connection()
    try:
        started = perf_counter()
        for _ in range(times):
            handler(ARGUMENTS["recipient"], ARGUMENTS["note"])
        return started, perf_counter()
    finally:
        connections[alias].close()


def record_statements(alias: str, call: Callable[[], object]) -> list[str]:
    """Run ``call`` and return its statements with their parameters filled in."""
    statements: list[str] = []

    def record(execute: Callable[..., Any], sql: str, params: Any, many: bool, context: dict[str, Any]) -> Any:
        statements.append(context["cursor"].mogrify(sql, params))
        return execute(sql, params, many, context)

    with connections[alias].execute_wrapper(record):
        call()
    return statements
