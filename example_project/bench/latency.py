"""Measure the time from the commit of a job until an idle worker claims it and starts it."""

import random
import time
from collections.abc import Callable
from dataclasses import dataclass

from django.db import connections, transaction

from django_pgbroker.domain.formatting import counted
from django_pgbroker.operations.enqueue.api import enqueue
from django_pgbroker.runtime.db.notifier import close_notifier
from django_pgbroker.store.gateway import Gateway
from example_project.bench.handlers import ARGUMENTS
from example_project.bench.report import BenchError, Report, milliseconds
from example_project.bench.resource_usage import count_transactions
from example_project.bench.scratch import JOB_TYPE
from example_project.bench.worker_process import WorkerConfig
from example_project.bench.workers import WorkerProcess, read_pipe, start_workers

#: Factors of the mean gap. The default of 70 ms gives 20 to 120 ms.
_MIN_GAP = 2 / 7
_MAX_GAP = 12 / 7

#: Well above the longest poll interval, which is 5 seconds by default.
_TIMEOUT_SECONDS = 60.0

#: The first jobs are not timed, because the worker has not prepared its statements yet.
_WARM_UP = 5

#: Every maintenance task runs once within this time of the worker's start.
_STARTUP_SECONDS = 3.0

_PROGRESS_SECONDS = 5.0

_COMMITS = "select xact_commit from pg_stat_database where datname = current_database()"

_OTHER_SESSIONS = """
select from pg_stat_activity
where datname = current_database() and pid <> pg_backend_pid() and backend_type = 'client backend'
"""

_CLAIMED_AFTER = """
select extract(epoch from execution.leased_at - job.available_at)::float8
from pgbroker.execution join pgbroker.archived_job as job on job.id = execution.job_id
where job.id = any (%s)
"""


@dataclass(frozen=True, kw_only=True)
class LatencyReport(Report):
    """Milliseconds from the commit of an enqueue to the start of its handler.

    ``claim_p50_ms`` and ``claim_p99_ms`` run from the enqueue statement to the claim, on the database's clock.

    ``commits_per_job`` counts all transactions in the database, including the producer's and those that write nothing.
    Sessions report them late, so it also counts a few dozen from the warm-up. Use 1,000 jobs or more to compare it.
    """

    jobs: int
    listens: bool
    gap_seconds: float
    p50_ms: float
    p99_ms: float
    max_ms: float
    claim_p50_ms: float
    claim_p99_ms: float
    commits_per_job: float

    def summary(self) -> str:
        return (
            f"commit to start: p50 {self.p50_ms:.2f} ms, p99 {self.p99_ms:.2f} ms, max {self.max_ms:.2f} ms; "
            f"enqueue to claim: p50 {self.claim_p50_ms:.2f} ms, p99 {self.claim_p99_ms:.2f} ms; "
            f"{self.commits_per_job:.2f} commits per job "
            f"({counted(self.jobs, 'job')}, {self.gap_seconds:g} s apart, "
            f"{'with notifications' if self.listens else 'polling only'})"
        )


def measure_latency(
    gateway: Gateway, *, jobs: int, gap_seconds: float, listens: bool, log: Callable[[str], None]
) -> LatencyReport:
    """Enqueue one job at a time for an idle worker with maintenance tasks.

    The handler records its start and this process records the commit, both on the machine's monotonic clock.

    Args:
        gap_seconds: The mean of the random time from one enqueue to the next.
        listens: Whether the worker listens for notifications, or only polls.

    Raises:
        BenchError: A job didn't start within a minute.
    """
    config = WorkerConfig(
        gateway.alias, gateway.connection.info.dbname, "clock", listens=listens, runs_maintenance=True
    )
    with start_workers(gateway, config) as [worker]:
        time.sleep(_STARTUP_SECONDS)
        _time_jobs(gateway.alias, worker, _WARM_UP, gap_seconds, lambda _: None)
        commits_before = count_transactions(gateway, _COMMITS)
        timed = _time_jobs(gateway.alias, worker, jobs, gap_seconds, log)
    _end_sessions(gateway)
    commits = count_transactions(gateway, _COMMITS) - commits_before
    latencies = list(timed.values())
    claimed_after = _read_claims(gateway, list(timed))
    return LatencyReport(
        jobs=jobs,
        listens=listens,
        gap_seconds=gap_seconds,
        p50_ms=milliseconds(latencies, 50),
        p99_ms=milliseconds(latencies, 99),
        max_ms=milliseconds(latencies, 100),
        claim_p50_ms=milliseconds(claimed_after, 50),
        claim_p99_ms=milliseconds(claimed_after, 99),
        commits_per_job=round(commits / jobs, 2),
    )


def _time_jobs(
    alias: str, worker: WorkerProcess, jobs: int, gap_seconds: float, log: Callable[[str], None]
) -> dict[int, float]:
    """Return the seconds from commit to start by job ID. Like a real producer, this doesn't wait for each job."""
    committed_at: dict[int, int] = {}
    started_at: list[int] = []
    due_at = logged_at = time.monotonic()
    for number in range(jobs):
        due_at += gap_seconds * random.uniform(_MIN_GAP, _MAX_GAP)  # noqa: S311 - not used for security
        time.sleep(max(due_at - time.monotonic(), 0))
        started_at += read_pipe(worker.pipe)
        job_id, committed_at[job_id] = _enqueue_one(alias)
        if time.monotonic() - logged_at > _PROGRESS_SECONDS:
            logged_at = time.monotonic()
            log(f"{number:,} of {counted(jobs, 'job')}")
    while len(started_at) < jobs:
        if not worker.pipe.poll(_TIMEOUT_SECONDS):
            raise BenchError(f"A job did not start within {_TIMEOUT_SECONDS:.0f} seconds of being enqueued.")
        started_at.append(worker.pipe.recv())
    # The jobs have one priority, so they start in the order of their commits.
    starts = zip(committed_at, sorted(started_at), strict=True)
    return {job_id: (start - committed_at[job_id]) / 1e9 for job_id, start in starts}


def _enqueue_one(alias: str) -> tuple[int, int]:
    """Return the ID of a new job and the time of its commit."""
    committed_at: list[int] = []
    with transaction.atomic(alias):
        # This runs before the hook of the enqueue, which sends the notification.
        transaction.on_commit(lambda: committed_at.append(time.monotonic_ns()), using=alias)
        handle = enqueue(JOB_TYPE, ARGUMENTS, using=alias)
    return handle.id, committed_at[0]


def _end_sessions(gateway: Gateway) -> None:
    """Disconnect and wait for all other sessions to end. A listening session reports its commits only then."""
    close_notifier(_TIMEOUT_SECONDS)
    connections[gateway.alias].close()
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    while gateway.connection.execute(_OTHER_SESSIONS).fetchall() and time.monotonic() < deadline:
        time.sleep(0.1)


def _read_claims(gateway: Gateway, job_ids: list[int]) -> list[float]:
    """Return each job's seconds until its claim. The worker has exited, so all of them are acknowledged."""
    waits = [seconds for (seconds,) in gateway.connection.execute(_CLAIMED_AFTER, [job_ids]).fetchall()]
    if len(waits) != len(job_ids):
        raise BenchError(f"The result is invalid: expected {counted(len(job_ids), 'execution')}, found {len(waits):,}.")
    return waits
