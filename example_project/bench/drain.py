"""Measure how fast workers empty a queue: one process against a baseline, and several processes against one."""

import math
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.operations.actions.queues import pause_queue, resume_queue
from django_pgbroker.runtime.db.notifier import notify_workers
from django_pgbroker.store.gateway import Gateway
from example_project.bench.baselines import drain_by_statements, run_in_plain_threads, seconds_of_drain
from example_project.bench.handlers import FAILS_EVERY, LAST_FAILURE, make_atomic_handler, make_orm_handler, make_rows
from example_project.bench.report import Report, median_of, rounded
from example_project.bench.resource_usage import fetch_value, resident_mb
from example_project.bench.scratch import QUEUE, add_suspended_jobs, add_tenants, reset_limits, seed
from example_project.bench.worker_process import WorkerConfig
from example_project.bench.workers import start_workers, wait_until_completed

_ACTOR = "pgbroker_bench"
_WAL_POSITION = "select pg_wal_lsn_diff(pg_current_wal_insert_lsn(), '0/0')::float8"

#: The handlers whose baseline is the same worker with a no-op handler in threads.
_COMPARED_WITH_THREADS = (
    *("async", "process", "middleware", "failing", "tripped"),
    *("keyed", "fair", "fair-single", "unused-limits"),
)

#: The number of keys of ``keyed``, and of tenants of ``fair``.
_SPREAD = 1_000

#: The variants of the measured job.
HANDLERS = ("noop", "orm", "atomic", *_COMPARED_WITH_THREADS)


@dataclass(frozen=True, kw_only=True)
class DrainReport(Report):
    """Rates in jobs per second, as medians of interleaved pairs.

    ``rss_mb`` is the worker's memory after the last run, or ``None`` on systems without /proc.
    """

    jobs: int
    concurrency: int
    handler: str
    jobs_per_second: float
    floor_jobs_per_second: float
    ratio: float
    wal_bytes_per_job: float
    rss_mb: float | None
    runs: list[dict[str, float]]

    def summary(self) -> str:
        memory = "" if self.rss_mb is None else f", {self.rss_mb:,.0f} MB RSS"
        return (
            f"{self.jobs_per_second:,.0f} jobs/s, baseline {self.floor_jobs_per_second:,.0f} jobs/s, "
            f"ratio {self.ratio:.2f}, {self.wal_bytes_per_job:,.0f} bytes of WAL per job{memory} "
            f"(median of {counted(len(self.runs), 'run')} of {self.jobs:,} jobs, handler {self.handler})"
        )


def measure_drain(
    gateway: Gateway, *, jobs: int, concurrency: int, runs: int, handler: str, log: Callable[[str], None]
) -> DrainReport:
    """Drain ``jobs`` jobs alternately with a worker process and a baseline, ``runs`` times each.

    The baseline depends on ``handler``:

    - ``noop``: a loop that claims and acknowledges 200 jobs at a time on one connection. It writes the same rows as the
      worker, but has no threads, handlers or lease renewals.
    - ``orm`` and ``atomic``: the handler in a thread pool of the same size, without a queue.
    - All others: the same worker with no-op jobs in threads. In ``failing``, one job in ten fails once. In ``tripped``,
      as many jobs of another type wait behind an open breaker.

    Raises:
        BenchError: Not every job completed.
    """
    pairs: list[dict[str, float]] = []
    config = WorkerConfig(gateway.alias, gateway.connection.info.dbname, handler, concurrency)
    make_rows(gateway)
    for number in range(1, runs + 1):
        baseline = _measure_baseline(gateway, config, jobs, log)
        drained = drain_with_workers(gateway, config, 1, jobs, log)
        ratio = drained["jobs_per_second"] / baseline
        pairs.append({**drained, "floor_jobs_per_second": baseline, "ratio": ratio})
        log(f"run {number}: {drained['jobs_per_second']:,.0f} jobs/s, baseline {baseline:,.0f}, ratio {ratio:.2f}")
    return DrainReport(
        jobs=jobs,
        concurrency=concurrency,
        handler=handler,
        jobs_per_second=round(median_of(pairs, "jobs_per_second")),
        floor_jobs_per_second=round(median_of(pairs, "floor_jobs_per_second")),
        ratio=round(median_of(pairs, "ratio"), 3),
        wal_bytes_per_job=round(median_of(pairs, "wal_bytes_per_job")),
        rss_mb=pairs[-1].get("rss_mb"),
        runs=[rounded(pair) for pair in pairs],
    )


def _measure_baseline(gateway: Gateway, config: WorkerConfig, jobs: int, log: Callable[[str], None]) -> float:
    if config.handler in _COMPARED_WITH_THREADS:
        return drain_with_workers(gateway, replace(config, handler="noop"), 1, jobs, log)["jobs_per_second"]
    if config.handler == "noop":
        return drain_by_statements(gateway, jobs)
    make = make_orm_handler if config.handler == "orm" else make_atomic_handler
    return run_in_plain_threads(config.alias, make(config.alias), jobs, config.concurrency)


def drain_with_workers(
    gateway: Gateway, config: WorkerConfig, processes: int, jobs: int, log: Callable[[str], None]
) -> dict[str, float]:
    """Fill a paused queue with ``jobs`` jobs, start the workers, resume the queue and wait until it is empty.

    Returns:
        ``jobs_per_second`` from the first claim to the last acknowledgement, and ``wal_bytes_per_job``. With /proc,
        also the memory of all processes: ``rss_before_mb`` and, at the end, ``rss_mb``.

    Raises:
        BenchError: Not every job completed.
    """
    pause_queue(QUEUE, actor=_ACTOR, using=config.alias)
    reset_limits(gateway, is_fair=config.handler in ("fair", "fair-single"))
    tenants = add_tenants(gateway, _SPREAD) if config.handler == "fair" else [DEFAULT_TENANT]
    seed(gateway, jobs, log, tenants=tenants, keys=_SPREAD)
    if config.handler == "tripped":
        add_suspended_jobs(gateway)
    with start_workers(gateway, config, processes) as workers:
        process_ids = [worker.process_id for worker in workers]
        memory_before = _memory(process_ids)
        wal_before = fetch_value(gateway, _WAL_POSITION)
        resume_queue(QUEUE, actor=_ACTOR, using=config.alias)
        notify_workers(config.alias, QUEUE)

        def log_progress(done: int) -> None:
            memory = _memory(process_ids).get("rss_mb")
            log(f"{done:,} of {jobs:,} jobs" + ("" if memory is None else f", {memory:,.1f} MB RSS"))

        failures = math.ceil(min(jobs, LAST_FAILURE) / FAILS_EVERY) if config.handler == "failing" else 0
        wait_until_completed(gateway, jobs, workers, log_progress, failures=failures)
        wal = (fetch_value(gateway, _WAL_POSITION) - wal_before) / jobs
        memory = _memory(process_ids)
    before = {"rss_before_mb": memory_before["rss_mb"]} if memory_before else {}
    rate = jobs / seconds_of_drain(gateway, jobs)
    return {"jobs_per_second": rate, "wal_bytes_per_job": wal, **memory, **before}


def _memory(process_ids: list[int]) -> dict[str, float]:
    sizes = [resident_mb(process_id) for process_id in process_ids]
    known = [size for size in sizes if size is not None]
    return {"rss_mb": round(sum(known), 1)} if len(known) == len(sizes) else {}


@dataclass(frozen=True, kw_only=True)
class ProcessesReport(Report):
    """Rates in jobs per second, as medians of interleaved pairs.

    ``jobs_per_second`` and ``wal_bytes_per_job`` cover all processes together. ``rss_mb`` is their memory after the
    last run, or ``None`` on systems without /proc.
    """

    jobs: int
    processes: int
    concurrency: int
    handler: str
    jobs_per_second: float
    one_process_jobs_per_second: float
    ratio: float
    wal_bytes_per_job: float
    rss_mb: float | None
    runs: list[dict[str, float]]

    def summary(self) -> str:
        return (
            f"{self.jobs_per_second:,.0f} jobs/s with {self.processes} processes, "
            f"{self.one_process_jobs_per_second:,.0f} jobs/s with one, ratio {self.ratio:.2f} "
            f"(median of {counted(len(self.runs), 'run')} of {self.jobs:,} jobs, handler {self.handler}, "
            f"{counted(self.concurrency, 'slot')} per process)"
        )


def measure_processes(
    gateway: Gateway,
    *,
    jobs: int,
    processes: int,
    concurrency: int,
    runs: int,
    handler: str,
    log: Callable[[str], None],
) -> ProcessesReport:
    """Drain ``jobs`` jobs alternately with one worker process and with ``processes``, ``runs`` times each.

    All workers are connected and idle before the jobs can be claimed. ``concurrency`` is per process.

    Raises:
        BenchError: Not every job completed.
    """
    pairs: list[dict[str, float]] = []
    config = WorkerConfig(gateway.alias, gateway.connection.info.dbname, handler, concurrency)
    make_rows(gateway)
    for number in range(1, runs + 1):
        one = drain_with_workers(gateway, config, 1, jobs, log)["jobs_per_second"]
        together = drain_with_workers(gateway, config, processes, jobs, log)
        rate = together["jobs_per_second"]
        pairs.append({**together, "one_process_jobs_per_second": one, "ratio": rate / one})
        log(f"run {number}: {rate:,.0f} jobs/s with {processes} processes, {one:,.0f} with one, ratio {rate / one:.2f}")
    return ProcessesReport(
        jobs=jobs,
        processes=processes,
        concurrency=concurrency,
        handler=handler,
        jobs_per_second=round(median_of(pairs, "jobs_per_second")),
        one_process_jobs_per_second=round(median_of(pairs, "one_process_jobs_per_second")),
        ratio=round(median_of(pairs, "ratio"), 3),
        wal_bytes_per_job=round(median_of(pairs, "wal_bytes_per_job")),
        rss_mb=pairs[-1].get("rss_mb"),
        runs=[rounded(pair) for pair in pairs],
    )


def measure_workers(gateway: Gateway, *, processes: int, **options: Any) -> Report:
    if processes > 1:
        return measure_processes(gateway, processes=processes, **options)
    return measure_drain(gateway, **options)
