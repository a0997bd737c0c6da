"""Measure whether a worker keeps up with a steady load while another connection holds a transaction open."""

import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, replace
from typing import Any

from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.options import JobOptions
from django_pgbroker.operations.enqueue.api import enqueue_jobs
from django_pgbroker.operations.enqueue.prepare import prepare_job
from django_pgbroker.registry import registry
from django_pgbroker.store.gateway import Gateway
from example_project.bench.handlers import make_timed_arguments
from example_project.bench.report import Report, milliseconds
from example_project.bench.scratch import JOB_TYPE, add_tenants, open_bench_gateway, reset_limits
from example_project.bench.worker_process import STEADY_KEYS, STEADY_OPTIONS, WorkerConfig
from example_project.bench.workers import WorkerProcess, read_pipe, start_workers

_TENANTS = 17

#: The producer commits the jobs that are due at this interval.
_TICK_SECONDS = 0.01

#: The run is reported in this many periods. One more, of at most ``_BASELINE_SECONDS``, precedes the transaction.
_PERIODS = 10
_BASELINE_SECONDS = 10.0


@dataclass(frozen=True, kw_only=True)
class LongTransactionReport(Report):
    """The rate of completed jobs, and the milliseconds from enqueueing a job to the start of its handler.

    The main figures are for the last tenth of the transaction, and those with ``plain`` for the time before it.
    """

    shape: str
    seconds: float
    rate: int
    jobs_per_second: float
    p50_ms: float
    p99_ms: float
    plain_p50_ms: float
    plain_p99_ms: float
    periods: list[dict[str, float]]

    def summary(self) -> str:
        return (
            f"{self.shape}: after {self.seconds:g} s, {self.jobs_per_second:,.0f} of {self.rate:,} jobs/s, "
            f"wait p50 {self.p50_ms:.1f} ms, p99 {self.p99_ms:.1f} ms; before the transaction: "
            f"p50 {self.plain_p50_ms:.1f} ms, p99 {self.plain_p99_ms:.1f} ms"
        )


def measure_long_transaction(
    gateway: Gateway, *, shape: str, seconds: float, rate: int, log: Callable[[str], None]
) -> LongTransactionReport:
    """Enqueue ``rate`` jobs per second of one of the ``STEADY_OPTIONS``, before and during a transaction.

    Raises:
        BenchError: The worker exited, or completed no job in a period.
    """
    with closing(open_bench_gateway(gateway.alias).connection) as holder:
        reset_limits(gateway, is_fair=shape == "fair")
        producer = Producer(
            gateway.alias, shape, rate, add_tenants(gateway, _TENANTS) if shape == "fair" else [DEFAULT_TENANT]
        )
        config = WorkerConfig(gateway.alias, gateway.connection.info.dbname, shape, runs_maintenance=True, rate=rate)
        with start_workers(gateway, config) as [worker]:
            before = producer.run(worker, min(seconds / _PERIODS, _BASELINE_SECONDS))
            periods: list[dict[str, Any]] = []
            with holder.transaction():
                holder.execute("select txid_current()")
                for number in range(1, _PERIODS + 1):
                    periods.append(period := producer.run(worker, seconds / _PERIODS))
                    log(
                        f"{seconds * number / _PERIODS:g} s: {period['jobs_per_second']:,.0f} jobs/s, "
                        f"wait p50 {period['p50_ms']:.1f} ms, p99 {period['p99_ms']:.1f} ms"
                    )
    return LongTransactionReport(
        **periods[-1],
        shape=shape,
        seconds=seconds,
        rate=rate,
        plain_p50_ms=before["p50_ms"],
        plain_p99_ms=before["p99_ms"],
        periods=periods,
    )


class Producer:
    """Enqueue jobs at a fixed rate, whether or not the worker keeps up."""

    def __init__(self, alias: str, shape: str, rate: int, tenants: list[str]) -> None:
        self._alias = alias
        self._rate = rate
        self._keys = None if shape == "unique" else STEADY_KEYS
        self._job_type = replace(registry.get(JOB_TYPE), **STEADY_OPTIONS[shape](rate))
        self._options = [JobOptions(tenant=tenant) for tenant in tenants]
        self._enqueued = 0

    def run(self, worker: WorkerProcess, seconds: float) -> dict[str, float]:
        """Produce for one period, and return the figures of the jobs that completed in it."""
        waits: list[float] = []
        started_at, first = time.monotonic(), self._enqueued
        while (passed := time.monotonic() - started_at) < seconds:
            self._enqueue(until=first + int(passed * self._rate))
            waits += read_pipe(worker.pipe)
            worker.check()
            time.sleep(_TICK_SECONDS - (time.monotonic() - started_at) % _TICK_SECONDS)
        return {
            "jobs_per_second": round(len(waits) / passed),
            "p50_ms": milliseconds(waits, 50),
            "p99_ms": milliseconds(waits, 99),
        }

    def _enqueue(self, until: int) -> None:
        jobs = [
            prepare_job(
                self._job_type,
                make_timed_arguments(number % self._keys if self._keys else number),
                self._options[number % len(self._options)],
                self._alias,
            )
            for number in range(self._enqueued, until)
        ]
        if jobs:
            enqueue_jobs(jobs)
        self._enqueued += len(jobs)
