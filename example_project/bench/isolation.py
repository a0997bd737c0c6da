"""Measure how long jobs wait beside a backlog that fairness or a concurrency limit should keep out of their way."""

import random
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from django.db import transaction

from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.states import JobState
from django_pgbroker.operations.enqueue.api import enqueue
from django_pgbroker.runtime.db.notifier import notify_workers
from django_pgbroker.store.gateway import Gateway
from example_project.bench.handlers import make_arguments
from example_project.bench.report import BenchError, Report, median_of, milliseconds, rounded
from example_project.bench.scratch import (
    HELD_TYPE,
    JOB_TYPE,
    QUEUE,
    add_jobs,
    add_tenants,
    empty_tables,
    reset_limits,
)
from example_project.bench.worker_process import WorkerConfig
from example_project.bench.workers import WorkerProcess, read_pipe, start_workers

BACKLOGS = ("tenant", "full-key", "parked")

_TENANTS = 20
_JOBS_PER_SECOND = 100
_WARM_UP = 20
_TIMEOUT_SECONDS = 300.0

_HAS_JOBS = "select exists (select from pgbroker.job where state = any (%s))"


@dataclass(frozen=True, kw_only=True)
class IsolationReport(Report):
    """Milliseconds from commit to handler start, as medians of interleaved pairs. ``ratio`` compares the p99."""

    shape: str
    pending: int
    jobs: int
    p50_ms: float
    p99_ms: float
    plain_p50_ms: float
    plain_p99_ms: float
    ratio: float
    runs: list[dict[str, float]]

    def summary(self) -> str:
        return (
            f"{self.shape}: beside {self.pending:,} jobs: p50 {self.p50_ms:.1f} ms, p99 {self.p99_ms:.1f} ms; "
            f"without them: p50 {self.plain_p50_ms:.1f} ms, p99 {self.plain_p99_ms:.1f} ms; p99 ratio {self.ratio:.2f} "
            f"(median of {counted(len(self.runs), 'run')} of {counted(self.jobs, 'job')})"
        )


def measure_isolation(
    gateway: Gateway, *, shape: str, pending: int, jobs: int, runs: int, log: Callable[[str], None]
) -> IsolationReport:
    """Time ``jobs`` jobs without a backlog, then beside ``pending`` jobs of one of the ``BACKLOGS``.

    Raises:
        BenchError: The backlog ran out, or the worker made no progress.
    """
    pairs: list[dict[str, float]] = []
    config = WorkerConfig(gateway.alias, gateway.connection.info.dbname, shape, runs_maintenance=True)
    tenants = add_tenants(gateway, _TENANTS)
    for number in range(1, runs + 1):
        empty_tables(gateway)
        reset_limits(gateway, is_fair=shape == "tenant")
        with start_workers(gateway, config) as [worker]:
            _time_jobs(gateway.alias, worker, tenants, _WARM_UP)
            plain = _time_jobs(gateway.alias, worker, tenants, jobs)
            _add_backlog(gateway, worker, shape, pending)
            waits = _time_jobs(gateway.alias, worker, tenants, jobs)
            if not _has_jobs(gateway, JobState.PENDING, JobState.PARKED):
                raise BenchError("The backlog ran out during the measurement. Increase --pending.")
        pair = {f"p{percent}_ms": milliseconds(waits, percent) for percent in (50, 99)}
        pair |= {f"plain_p{percent}_ms": milliseconds(plain, percent) for percent in (50, 99)}
        pairs.append({**pair, "ratio": pair["p99_ms"] / pair["plain_p99_ms"]})
        log(f"run {number}: p99 {pair['p99_ms']:.1f} ms, baseline {pair['plain_p99_ms']:.1f} ms")
    medians: dict[str, Any] = rounded({key: median_of(pairs, key) for key in pairs[0]})
    return IsolationReport(**medians, shape=shape, pending=pending, jobs=jobs, runs=list(map(rounded, pairs)))


def _add_backlog(gateway: Gateway, worker: WorkerProcess, shape: str, pending: int) -> None:
    with gateway.transaction():
        add_jobs(gateway, pending, job_type=HELD_TYPE)
    notify_workers(gateway.alias, QUEUE)
    if shape == "parked":
        _wait_until(worker, lambda: not _has_jobs(gateway, JobState.PENDING))


def _has_jobs(gateway: Gateway, *states: JobState) -> bool:
    return gateway.connection.execute(_HAS_JOBS, [list(map(int, states))], prepare=False).fetchall() == [(True,)]


def _time_jobs(alias: str, worker: WorkerProcess, tenants: Sequence[str], jobs: int) -> list[float]:
    """Enqueue jobs without waiting for earlier ones, and return the seconds from each commit to the handler's start."""
    committed_at: list[float] = []
    started_at: dict[str, float] = {}

    def have_all_started() -> bool:
        started_at.update(read_pipe(worker.pipe))
        return len(started_at) == jobs

    due_at = time.monotonic()
    for number in range(jobs):
        due_at += random.expovariate(_JOBS_PER_SECOND)
        time.sleep(max(due_at - time.monotonic(), 0))
        with transaction.atomic(alias):
            # This runs before the hook of the enqueue, which notifies the worker.
            transaction.on_commit(lambda: committed_at.append(time.monotonic()), using=alias)
            enqueue(JOB_TYPE, make_arguments(number), tenant=tenants[number % len(tenants)], using=alias)
        have_all_started()
    _wait_until(worker, have_all_started)
    return [started_at[make_arguments(number)["recipient"]] - at for number, at in enumerate(committed_at)]


def _wait_until(worker: WorkerProcess, is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    while not is_done():
        worker.check()
        if time.monotonic() > deadline:
            raise BenchError(f"The worker did not catch up within {_TIMEOUT_SECONDS:.0f} seconds. Reduce --pending.")
        time.sleep(0.1)
