"""Measure the time from the commit of a job until an idle worker claims it and starts it."""

import random
import time
from collections.abc import Callable
from dataclasses import dataclass

from django.db import transaction

from django_pgbroker.bench.errors import BenchError
from django_pgbroker.bench.handlers import ARGUMENTS
from django_pgbroker.bench.report import Report, milliseconds, read_environment
from django_pgbroker.bench.scratch import JOB_TYPE, scratch_database
from django_pgbroker.bench.worker_process import WorkerConfig
from django_pgbroker.bench.workers import WorkerProcess, start_workers
from django_pgbroker.domain.formatting import counted
from django_pgbroker.operations.enqueue.api import enqueue
from django_pgbroker.store.gateway import Gateway

#: Factors of the mean gap. The default of 70 ms gives 20 to 120 ms.
_MIN_GAP = 2 / 7
_MAX_GAP = 12 / 7

#: Well above the longest poll interval, which is 5 seconds by default.
_TIMEOUT_SECONDS = 60.0

#: The first jobs are not timed, because the worker has not prepared its statements yet.
_WARM_UP = 5

_PROGRESS_SECONDS = 5.0

_CLAIMED_AFTER = """
select extract(epoch from execution.leased_at - job.available_at)::float8
from pgbroker.execution join pgbroker.archived_job as job on job.id = execution.job_id
where job.id = any (%s)
"""


@dataclass(frozen=True, kw_only=True)
class LatencyReport(Report):
    """Milliseconds from the commit of an enqueue to the start of its handler.

    ``claim_p50_ms`` and ``claim_p99_ms`` run from the enqueue statement to the claim, on the database's clock.
    """

    jobs: int
    listens: bool
    gap_seconds: float
    p50_ms: float
    p99_ms: float
    max_ms: float
    claim_p50_ms: float
    claim_p99_ms: float

    def summary(self) -> str:
        return (
            f"commit to start: p50 {self.p50_ms:.2f} ms, p99 {self.p99_ms:.2f} ms, max {self.max_ms:.2f} ms; "
            f"enqueue to claim: p50 {self.claim_p50_ms:.2f} ms, p99 {self.claim_p99_ms:.2f} ms "
            f"({counted(self.jobs, 'job')}, {self.gap_seconds:g} s apart, "
            f"{'with notifications' if self.listens else 'polling only'})"
        )


def measure_latency(
    alias: str, *, jobs: int, gap_seconds: float, listens: bool, log: Callable[[str], None] = lambda _: None
) -> LatencyReport:
    """Enqueue one job at a time for an idle worker, and wait for each handler to start.

    The handler records its start and this process records the commit, both on the machine's monotonic clock.

    Args:
        gap_seconds: The mean of the random pause between a start and the next enqueue.
        listens: Whether the worker listens for notifications, or only polls.

    Raises:
        BenchError: A job didn't start within a minute.
    """
    with scratch_database(alias) as gateway:
        config = WorkerConfig(alias, gateway.connection.info.dbname, "clock", listens=listens)
        with start_workers(gateway, config) as [worker]:
            for _ in range(_WARM_UP):
                _time_one(alias, worker, gap_seconds)
            timed = _time_all(alias, worker, jobs, gap_seconds, log)
        latencies = list(timed.values())
        claimed_after = _read_claims(gateway, list(timed))
        environment = read_environment(gateway)
    return LatencyReport(
        **environment,
        jobs=jobs,
        listens=listens,
        gap_seconds=gap_seconds,
        p50_ms=milliseconds(latencies, 50),
        p99_ms=milliseconds(latencies, 99),
        max_ms=milliseconds(latencies, 100),
        claim_p50_ms=milliseconds(claimed_after, 50),
        claim_p99_ms=milliseconds(claimed_after, 99),
    )


def _time_all(
    alias: str, worker: WorkerProcess, jobs: int, gap_seconds: float, log: Callable[[str], None]
) -> dict[int, float]:
    timed: dict[int, float] = {}
    logged_at = time.monotonic()
    while len(timed) < jobs:
        job_id, seconds = _time_one(alias, worker, gap_seconds)
        timed[job_id] = seconds
        if time.monotonic() - logged_at > _PROGRESS_SECONDS:
            logged_at = time.monotonic()
            p50_ms = milliseconds(list(timed.values()), 50)
            log(f"{len(timed):,} of {counted(jobs, 'job')}, p50 so far {p50_ms:.2f} ms")
    return timed


def _time_one(alias: str, worker: WorkerProcess, gap_seconds: float) -> tuple[int, float]:
    """Return the ID of a new job, and the seconds from its commit to its start."""
    time.sleep(gap_seconds * random.uniform(_MIN_GAP, _MAX_GAP))  # noqa: S311 - not used for security
    committed_at: list[int] = []
    with transaction.atomic(alias):
        # This runs before the hook of the enqueue, which wakes the notifier thread.
        transaction.on_commit(lambda: committed_at.append(time.monotonic_ns()), using=alias)
        handle = enqueue(JOB_TYPE, ARGUMENTS, using=alias)
    if not worker.pipe.poll(_TIMEOUT_SECONDS):
        raise BenchError(f"A job did not start within {_TIMEOUT_SECONDS:.0f} seconds of being enqueued.")
    return handle.id, (worker.pipe.recv() - committed_at[0]) / 1e9


def _read_claims(gateway: Gateway, job_ids: list[int]) -> list[float]:
    """Return each job's seconds until its claim. The worker has exited, so all of them are acknowledged."""
    waits = [seconds for (seconds,) in gateway.connection.execute(_CLAIMED_AFTER, [job_ids]).fetchall()]
    if len(waits) != len(job_ids):
        raise BenchError(f"The result is invalid: expected {counted(len(job_ids), 'execution')}, found {len(waits):,}.")
    return waits
