"""How fast one worker process empties a queue, beside a floor without a broker's work in it."""

import math
from collections.abc import Callable
from dataclasses import dataclass, replace

from django_pgbroker.bench.crew import start_crew, wait_until_completed
from django_pgbroker.bench.floor import drain_by_statements, run_in_plain_threads, seconds_of_drain
from django_pgbroker.bench.handlers import FAILS_EVERY, LAST_FAILURE, make_atomic_handler, make_orm_handler, make_rows
from django_pgbroker.bench.process_figures import resident_mb
from django_pgbroker.bench.report import Report, conditions, middle, rounded
from django_pgbroker.bench.scratch import QUEUE, add_tenants, hold_back, reset_limits, scratch_database, seed
from django_pgbroker.bench.worker_process import Assignment
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.plurals import counted
from django_pgbroker.operations.queues import pause_queue, resume_queue
from django_pgbroker.runtime.announcer import announce
from django_pgbroker.store.gateway import Gateway

_ACTOR = "pgbroker_bench"

#: The handlers whose baseline is the same worker with a no-op handler in threads.
_BESIDE_THREADS = (
    *("async", "process", "middleware", "failing", "tripped"),
    *("keyed", "fair", "fair-single", "unused-limits"),
)

#: The number of keys of ``keyed``, and of tenants of ``fair``.
_SPREAD = 1_000

#: The variants of the measured job.
HANDLERS = ("noop", "orm", "atomic", *_BESIDE_THREADS)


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
    alias: str, *, jobs: int, concurrency: int, runs: int, handler: str, tell: Callable[[str], None] = lambda _: None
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
    with scratch_database(alias) as gateway:
        assignment = Assignment(alias, gateway.connection.info.dbname, handler, concurrency)
        make_rows(gateway)
        for number in range(1, runs + 1):
            floor = _measure_floor(gateway, assignment, jobs, tell)
            drained = drain_by_crew(gateway, assignment, 1, jobs, tell)
            ratio = drained["jobs_per_second"] / floor
            pairs.append({**drained, "floor_jobs_per_second": floor, "ratio": ratio})
            tell(f"run {number}: {drained['jobs_per_second']:,.0f} jobs/s, baseline {floor:,.0f}, ratio {ratio:.2f}")
        about = conditions(gateway)
    return DrainReport(
        **about,
        jobs=jobs,
        concurrency=concurrency,
        handler=handler,
        jobs_per_second=round(middle(pairs, "jobs_per_second")),
        floor_jobs_per_second=round(middle(pairs, "floor_jobs_per_second")),
        ratio=round(middle(pairs, "ratio"), 3),
        wal_bytes_per_job=round(middle(pairs, "wal_bytes_per_job")),
        rss_mb=pairs[-1].get("rss_mb"),
        runs=[rounded(pair) for pair in pairs],
    )


def _measure_floor(gateway: Gateway, assignment: Assignment, jobs: int, tell: Callable[[str], None]) -> float:
    if assignment.handler in _BESIDE_THREADS:
        return drain_by_crew(gateway, replace(assignment, handler="noop"), 1, jobs, tell)["jobs_per_second"]
    if assignment.handler == "noop":
        return drain_by_statements(gateway, jobs)
    make = make_orm_handler if assignment.handler == "orm" else make_atomic_handler
    return run_in_plain_threads(assignment.alias, make(assignment.alias), jobs, assignment.concurrency)


def drain_by_crew(
    gateway: Gateway, assignment: Assignment, processes: int, jobs: int, tell: Callable[[str], None]
) -> dict[str, float]:
    """Fill a paused queue with ``jobs`` jobs, start the workers, resume the queue and wait until it is empty.

    Returns:
        ``jobs_per_second`` from the first claim to the last acknowledgement, and ``wal_bytes_per_job``. With /proc,
        also the memory of all processes: ``rss_before_mb`` and, at the end, ``rss_mb``.

    Raises:
        BenchError: Not every job completed.
    """
    pause_queue(QUEUE, actor=_ACTOR, using=assignment.alias)
    reset_limits(gateway, is_fair=assignment.handler in ("fair", "fair-single"))
    tenants = add_tenants(gateway, _SPREAD) if assignment.handler == "fair" else [DEFAULT_TENANT]
    seed(gateway, jobs, tell, tenants=tenants, keys=_SPREAD)
    if assignment.handler == "tripped":
        hold_back(gateway)
    with start_crew(gateway, assignment, processes) as members:
        process_ids = [member.process_id for member in members]
        memory_before = _memory(process_ids)
        wal_before = _wal_position(gateway)
        resume_queue(QUEUE, actor=_ACTOR, using=assignment.alias)
        announce(assignment.alias, QUEUE)

        def tell_progress(done: int) -> None:
            memory = _memory(process_ids).get("rss_mb")
            tell(f"{done:,} of {jobs:,} jobs" + ("" if memory is None else f", {memory:,.1f} MB RSS"))

        failures = math.ceil(min(jobs, LAST_FAILURE) / FAILS_EVERY) if assignment.handler == "failing" else 0
        wait_until_completed(gateway, jobs, members, tell_progress, failures=failures)
        wal = (_wal_position(gateway) - wal_before) / jobs
        memory = _memory(process_ids)
    before = {"rss_before_mb": memory_before["rss_mb"]} if memory_before else {}
    rate = jobs / seconds_of_drain(gateway, jobs)
    return {"jobs_per_second": rate, "wal_bytes_per_job": wal, **memory, **before}


def _memory(process_ids: list[int]) -> dict[str, float]:
    sizes = [resident_mb(process_id) for process_id in process_ids]
    known = [size for size in sizes if size is not None]
    return {"rss_mb": round(sum(known), 1)} if len(known) == len(sizes) else {}


def _wal_position(gateway: Gateway) -> float:
    query = "select pg_wal_lsn_diff(pg_current_wal_insert_lsn(), '0/0')::float8"
    [(position,)] = gateway.connection.execute(query, prepare=False).fetchall()
    return float(position)
