"""Measure the memory, CPU time and transactions of an idle worker process."""

import time
from collections.abc import Callable
from dataclasses import dataclass

from django_pgbroker.store.gateway import Gateway
from example_project.bench.report import BenchError, Report
from example_project.bench.resource_usage import count_transactions, cpu_seconds, resident_mb
from example_project.bench.worker_process import WorkerConfig
from example_project.bench.workers import WorkerProcess, start_workers

#: An idle session flushes its statistics within ten seconds, and by then the worker polls rarely.
_WARM_UP_SECONDS = 12.0

_PROGRESS_SECONDS = 10.0


#: Two of our own statements are counted between the readings: the first read and the second flush.
_OWN_TRANSACTIONS = 2

_TRANSACTIONS = "select xact_commit + xact_rollback from pg_stat_database where datname = current_database()"


@dataclass(frozen=True, kw_only=True)
class IdleReport(Report):
    """The final memory, the percentage of one CPU, and the worker's transactions per second."""

    seconds: float
    rss_mb: float
    cpu_percent: float
    transactions_per_second: float

    def summary(self) -> str:
        return (
            f"{self.rss_mb:,.1f} MB RSS, {self.cpu_percent:.2f}% CPU, {self.transactions_per_second:.2f} "
            f"transactions/s (one worker with maintenance tasks, {self.seconds:g} s)"
        )


def measure_idle(gateway: Gateway, *, seconds: float, log: Callable[[str], None]) -> IdleReport:
    """Watch a worker with default options and maintenance tasks on an empty queue, after 12 seconds of warm-up.

    Raises:
        BenchError: The system has no /proc, or the worker exited.
    """
    # Leave no work for autovacuum, whose transactions would be counted too.
    gateway.connection.execute("vacuum (analyze)", prepare=False)
    config = WorkerConfig(gateway.alias, gateway.connection.info.dbname, runs_maintenance=True)
    with start_workers(gateway, config) as [worker]:
        _watch(worker, _WARM_UP_SECONDS, lambda _: None)
        cpu, transactions, started = _cpu_seconds(worker), count_transactions(gateway, _TRANSACTIONS), time.monotonic()
        _watch(worker, seconds, log)
        transactions = count_transactions(gateway, _TRANSACTIONS) - transactions - _OWN_TRANSACTIONS
        cpu = _cpu_seconds(worker) - cpu
        elapsed = time.monotonic() - started
        rss_mb = resident_mb(worker.process_id) or 0.0
    return IdleReport(
        seconds=seconds,
        rss_mb=rss_mb,
        cpu_percent=round(100 * cpu / elapsed, 3),
        transactions_per_second=round(transactions / elapsed, 3),
    )


def _watch(worker: WorkerProcess, seconds: float, log: Callable[[str], None]) -> None:
    started = logged_at = time.monotonic()
    while (now := time.monotonic()) < started + seconds:
        worker.check()
        if now - logged_at > _PROGRESS_SECONDS:
            logged_at = now
            log(f"{now - started:.0f} of {seconds:g} s, {resident_mb(worker.process_id)} MB RSS")
        time.sleep(min(0.5, seconds))


def _cpu_seconds(worker: WorkerProcess) -> float:
    seconds = cpu_seconds(worker.process_id)
    if seconds is None:
        raise BenchError("The idle benchmark requires Linux, because it reads memory and CPU time from /proc.")
    return seconds
