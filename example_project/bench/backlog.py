"""Compare the time of a claim from a large backlog with that from a small one in the same table."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from statistics import mean
from time import perf_counter

from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.gateway import Gateway
from example_project.bench.report import BenchError, Report, milliseconds
from example_project.bench.resource_usage import count_heap_fetches
from example_project.bench.scratch import (
    QUEUE,
    SMALL_QUEUE,
    add_jobs,
    empty_tables,
    prepare_claim,
)

BATCH = 100

#: The first claims are not timed, because they plan the statement and fill the cache.
_WARM_UP = 10

_PROGRESS_CLAIMS = 100


@dataclass(frozen=True, kw_only=True)
class BacklogReport(Report):
    """Milliseconds per claim of 100 jobs. ``ratio`` is the large backlog's p99 divided by the small one's.

    ``heap_fetches_per_row`` is the number of live and dead rows of ``job`` that a claim scans for each job. It is
    normally 2: the job itself, and a dead row from the previous claim. The update by ``ctid`` is not counted.
    """

    pending: int
    small_pending: int
    claims: int
    batch: int
    p50_ms: float
    p99_ms: float
    small_p50_ms: float
    small_p99_ms: float
    ratio: float
    heap_fetches_per_row: float
    small_heap_fetches_per_row: float

    def summary(self) -> str:
        return (
            f"claiming {self.batch} of {self.pending:,} jobs: p50 {self.p50_ms:.2f} ms, p99 {self.p99_ms:.2f} ms; "
            f"of {self.small_pending:,} jobs: p50 {self.small_p50_ms:.2f} ms, p99 {self.small_p99_ms:.2f} ms; "
            f"{self.heap_fetches_per_row:.1f} and {self.small_heap_fetches_per_row:.1f} heap fetches per row; "
            f"p99 ratio {self.ratio:.2f} ({counted(self.claims, 'claim')} per queue, interleaved)"
        )


def measure_backlog(
    gateway: Gateway, *, pending: int, small_pending: int, claims: int, log: Callable[[str], None]
) -> BacklogReport:
    """Claim 100 jobs alternately from a large and a small queue, ``claims`` times each, with the workers' statement.

    Only the claim is timed. The jobs are then completed and replaced, so that each queue keeps its length.

    Raises:
        BenchError: A claim returned too few jobs.
    """
    timed: dict[str, list[float]] = {QUEUE: [], SMALL_QUEUE: []}
    fetched: dict[str, list[int]] = {QUEUE: [], SMALL_QUEUE: []}
    empty_tables(gateway)
    add_jobs(gateway, pending, log=log)
    add_jobs(gateway, small_pending, SMALL_QUEUE)
    gateway.connection.execute("vacuum (analyze) pgbroker.job, pgbroker.job_payload", prepare=False)
    log(f"created queues of {pending:,} and {small_pending:,} jobs")
    for number in range(claims + _WARM_UP):
        for queue, seconds in timed.items():
            duration, fetches = _measure_claim(gateway, queue)
            seconds.append(duration)
            fetched[queue].append(fetches)
        if number and number % _PROGRESS_CLAIMS == 0:
            log(f"{number:,} of {claims:,} claims: p50 {milliseconds(timed[QUEUE][_WARM_UP:], 50):.2f} ms")
    large, small = (seconds[_WARM_UP:] for seconds in timed.values())
    p99_ms, small_p99_ms = milliseconds(large, 99), milliseconds(small, 99)
    return BacklogReport(
        pending=pending,
        small_pending=small_pending,
        claims=claims,
        batch=BATCH,
        p50_ms=milliseconds(large, 50),
        p99_ms=p99_ms,
        small_p50_ms=milliseconds(small, 50),
        small_p99_ms=small_p99_ms,
        ratio=round(p99_ms / small_p99_ms, 3),
        heap_fetches_per_row=round(mean(fetched[QUEUE][_WARM_UP:]) / BATCH, 2),
        small_heap_fetches_per_row=round(mean(fetched[SMALL_QUEUE][_WARM_UP:]) / BATCH, 2),
    )


def _measure_claim(gateway: Gateway, queue: str) -> tuple[float, int]:
    """Return the seconds that one claim takes on the client and its heap fetches, and restore the queue's length."""
    claim = prepare_claim(gateway, queue, batch=BATCH)
    with gateway.transaction():
        before = count_heap_fetches(gateway)
        started = perf_counter()
        claimed = claim()
        seconds = perf_counter() - started
        fetches = count_heap_fetches(gateway) - before
    if len(claimed) != BATCH:
        raise BenchError(
            f"Expected to claim {BATCH} jobs, got {len(claimed)}. "
            "Another process is using the benchmark database. Stop it and try again."
        )
    _complete(gateway, claimed)
    add_jobs(gateway, BATCH, queue)
    return seconds, fetches


def _complete(gateway: Gateway, claimed: Iterable[ClaimedJob]) -> None:
    results = [AttemptResult(claim.id, claim.lease_token, Outcome.COMPLETED, JobState.COMPLETED) for claim in claimed]
    report = acknowledge_jobs(gateway, results)
    if report.busy or report.stale:
        raise BenchError(
            "Could not acknowledge the jobs. Another process is using the benchmark database. Stop it and try again."
        )
