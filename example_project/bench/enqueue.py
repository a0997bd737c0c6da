"""Compare enqueueing with sending the same SQL directly through a Django cursor."""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from functools import partial
from itertools import count
from time import perf_counter

from django.db import connections, transaction

from django_pgbroker.domain.formatting import counted
from django_pgbroker.operations.enqueue.api import enqueue
from django_pgbroker.operations.job_types import Producer
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.names import declare_names
from django_pgbroker.store.gateway import Gateway
from example_project.bench.baselines import record_statements
from example_project.bench.handlers import ARGUMENTS, do_nothing, make_arguments
from example_project.bench.report import Report, median_of, rounded
from example_project.bench.scratch import JOB_TYPE, QUEUE

_UNIQUE_TYPE = "pgbroker_bench.unique"

_numbers = count()


@dataclass(frozen=True, kw_only=True)
class EnqueueReport(Report):
    """Rates in jobs per second, as medians of interleaved pairs."""

    jobs: int
    jobs_per_second: float
    floor_jobs_per_second: float
    ratio: float
    runs: list[dict[str, float]]

    def summary(self) -> str:
        return (
            f"{self.jobs_per_second:,.0f} jobs/s, baseline {self.floor_jobs_per_second:,.0f} jobs/s, "
            f"ratio {self.ratio:.2f} (median of {counted(len(self.runs), 'run')} of {self.jobs:,} jobs)"
        )


def measure_enqueue(
    gateway: Gateway,
    *,
    jobs: int,
    runs: int,
    batch: int = 100,
    many: bool = False,
    unique: bool = False,
    log: Callable[[str], None],
) -> EnqueueReport:
    """Enqueue jobs and send the recorded SQL as often, alternating after each commit so that noise affects both.

    Args:
        jobs: The number of jobs per run.
        batch: The number of jobs per commit.
        many: Enqueue each batch with one call to ``enqueue_many()``.
        unique: Measure unique jobs, with plain jobs as the baseline.
    """
    pairs: list[dict[str, float]] = []
    enqueue(JOB_TYPE, ARGUMENTS, using=gateway.alias)
    for number in range(1, runs + 1):
        baseline_seconds, measured_seconds = (_compare_unique if unique else _compare_with_sql)(
            gateway.alias, jobs, batch, many
        )
        baseline, rate = jobs / baseline_seconds, jobs / measured_seconds
        pairs.append({"jobs_per_second": rate, "floor_jobs_per_second": baseline, "ratio": rate / baseline})
        log(f"run {number}: {rate:,.0f} jobs/s, baseline {baseline:,.0f}, ratio {rate / baseline:.2f}")
    return EnqueueReport(
        jobs=jobs,
        jobs_per_second=round(median_of(pairs, "jobs_per_second")),
        floor_jobs_per_second=round(median_of(pairs, "floor_jobs_per_second")),
        ratio=round(median_of(pairs, "ratio"), 3),
        runs=[rounded(pair) for pair in pairs],
    )


def _compare_with_sql(alias: str, jobs: int, batch: int, many: bool) -> tuple[float, float]:
    """Return the seconds that the recorded SQL and the API take for ``jobs`` jobs each."""
    sizes = _split(jobs, batch)
    recorded = {
        size: record_statements(alias, partial(_enqueue, alias, [ARGUMENTS] * size, many)) for size in set(sizes)
    }
    baseline_seconds = measured_seconds = 0.0
    for size in sizes:
        started = perf_counter()
        with _commit(alias, size, many), connections[alias].cursor() as cursor:
            for text in recorded[size]:
                cursor.execute(text)
        finished = perf_counter()
        _enqueue(alias, [ARGUMENTS] * size, many)
        baseline_seconds += finished - started
        measured_seconds += perf_counter() - finished
    return baseline_seconds, measured_seconds


def _compare_unique(alias: str, jobs: int, batch: int, many: bool) -> tuple[float, float]:
    """Return the seconds that ``jobs`` plain jobs and as many unique jobs take. None is a duplicate."""
    if not registry.knows(_UNIQUE_TYPE):
        registry.register(JobType(name=_UNIQUE_TYPE, handler=do_nothing, queue=QUEUE, unique=True))
        declare_names(alias)
    seconds = {JOB_TYPE: 0.0, _UNIQUE_TYPE: 0.0}
    for size in _split(jobs, batch):
        arguments = [make_arguments(next(_numbers)) for _ in range(size)]
        for job_type in seconds:
            started = perf_counter()
            _enqueue(alias, arguments, many, job_type)
            seconds[job_type] += perf_counter() - started
    return seconds[JOB_TYPE], seconds[_UNIQUE_TYPE]


def _split(jobs: int, batch: int) -> list[int]:
    return [min(batch, jobs - done) for done in range(0, jobs, batch)]


def _enqueue(alias: str, arguments: list[dict[str, str]], many: bool, job_type: str = JOB_TYPE) -> None:
    producer: Producer[..., None] = Producer(registry.get(job_type), alias=alias)
    with _commit(alias, len(arguments), many):
        if many:
            producer.enqueue_many(arguments)
        else:
            for each in arguments:
                producer.enqueue(**each)


def _commit(alias: str, size: int, many: bool) -> AbstractContextManager[None]:
    """Return a transaction for a batch, unless it is a single call, which commits by itself."""
    return nullcontext() if many or size == 1 else transaction.atomic(alias)
