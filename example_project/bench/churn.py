"""Measure table growth and claim times during a long run at full speed."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import NamedTuple

from django_pgbroker.domain.formatting import counted
from django_pgbroker.store.gateway import Gateway
from example_project.bench.report import Report, milliseconds
from example_project.bench.resource_usage import read_dead_rows, read_sizes, size_of_job
from example_project.bench.scratch import QUEUE, add_jobs, open_bench_gateway, prepare_claim
from example_project.bench.worker_process import WorkerConfig
from example_project.bench.workers import WorkerProcess, count_completed, read_pipe, start_workers

#: When the backlog falls below the minimum, it is refilled in batches up to the maximum.
_MIN_JOBS = 20_000
_MAX_JOBS = 60_000
_REFILL_BATCH = 10_000

_PROBE_SECONDS = 0.2
_PROGRESS_SECONDS = 10.0

#: Growth is measured from this time on, or from the first quarter of a short run.
_FIRST_SECONDS = 60.0


class ClaimTime(NamedTuple):
    """The duration of a claim, and its time in seconds since the worker was ready."""

    at: float
    seconds: float


@dataclass(frozen=True, kw_only=True)
class ChurnReport(Report):
    """The results of a long run at full speed.

    ``p50_ms`` and ``p99_ms`` are the worker's claim times on the server, after the first minute. A probe claims one job
    from the head of the index, as a newly started worker would. ``growth_ratio`` is the final size of the job table and
    its indexes divided by their size after the first minute. ``snapshot_ratio`` is the p99 while the old snapshot is
    open divided by the p99 before it. The snapshot fields are ``None`` if there was none.
    """

    seconds: float
    old_snapshot_seconds: float
    jobs: int
    jobs_per_second: float
    jobs_per_claim: float
    p50_ms: float
    p99_ms: float
    probe_p50_ms: float
    probe_p99_ms: float
    growth_ratio: float
    snapshot_before_p99_ms: float | None
    snapshot_p99_ms: float | None
    snapshot_ratio: float | None
    snapshot_probe_p99_ms: float | None
    sizes_after_first_minute: dict[str, int]
    sizes_at_end: dict[str, int]
    samples: list[dict[str, float]]

    def summary(self) -> str:
        snapshot = ""
        if self.snapshot_ratio is not None:
            snapshot = f", p99 ratio with an old snapshot {self.snapshot_ratio:.2f}"
        return (
            f"{self.jobs_per_second:,.0f} jobs/s, job table and indexes at {self.growth_ratio:.2f} times their size "
            f"after the first minute, claims p50 {self.p50_ms:.2f} ms, p99 {self.p99_ms:.2f} ms{snapshot} "
            f"({counted(self.jobs, 'job')} in {self.seconds:g} s)"
        )


def measure_churn(
    gateway: Gateway, *, seconds: float, old_snapshot_seconds: float = 0, log: Callable[[str], None]
) -> ChurnReport:
    """Run no-op jobs for ``seconds`` in one worker process with maintenance tasks, and keep its queue filled.

    For ``old_snapshot_seconds`` in the middle of the run, another session holds a REPEATABLE READ transaction open, so
    that vacuum can't remove the rows that are deleted meanwhile.

    Raises:
        BenchError: The worker exited, or a job failed.
    """
    add_jobs(gateway, _MAX_JOBS)
    config = WorkerConfig(gateway.alias, gateway.connection.info.dbname, runs_maintenance=True, reports_claims=True)
    with start_workers(gateway, config) as [worker]:
        churn = _Churn(gateway, worker, log)
        first = min(_FIRST_SECONDS, seconds / 4)
        churn.run_until(first)
        sizes_before, jobs_before = read_sizes(gateway), count_completed(gateway)
        middle = (max((seconds - old_snapshot_seconds) / 2, first), (seconds + old_snapshot_seconds) / 2)
        churn.run_until(middle[0])
        if old_snapshot_seconds:
            with _old_snapshot(gateway.alias):
                churn.run_until(middle[1])
        churn.run_until(seconds)
        jobs, sizes, elapsed = count_completed(gateway), read_sizes(gateway), churn.seconds
    claims = _between(churn.claims, first, seconds)
    before = milliseconds(_between(churn.claims, first, middle[0]), 99) if old_snapshot_seconds else None
    during = milliseconds(_between(churn.claims, *middle), 99) if old_snapshot_seconds else None
    probe = milliseconds(_between(churn.probes, *middle), 99) if old_snapshot_seconds else None
    return ChurnReport(
        seconds=seconds,
        old_snapshot_seconds=old_snapshot_seconds,
        jobs=jobs,
        jobs_per_second=round((jobs - jobs_before) / (elapsed - first)),
        jobs_per_claim=round(jobs / len(churn.claims), 1),
        p50_ms=milliseconds(claims, 50),
        p99_ms=milliseconds(claims, 99),
        probe_p50_ms=milliseconds(_between(churn.probes, first, seconds), 50),
        probe_p99_ms=milliseconds(_between(churn.probes, first, seconds), 99),
        growth_ratio=round(size_of_job(sizes) / size_of_job(sizes_before), 3),
        snapshot_before_p99_ms=before,
        snapshot_p99_ms=during,
        snapshot_ratio=round(during / before, 3) if during and before else None,
        snapshot_probe_p99_ms=probe,
        sizes_after_first_minute=sizes_before,
        sizes_at_end=sizes,
        samples=churn.samples,
    )


@dataclass
class _Churn:
    """One run, which fills and probes the queue and collects the worker's claim times."""

    gateway: Gateway
    worker: WorkerProcess
    log: Callable[[str], None]
    claims: list[ClaimTime] = field(default_factory=list)
    probes: list[ClaimTime] = field(default_factory=list)
    samples: list[dict[str, float]] = field(default_factory=list)

    def __post_init__(self) -> None:
        self._started = time.monotonic()
        self._enqueued = _MAX_JOBS
        self._is_filling = False
        self._sampled_at = 0.0
        self._sampled_jobs = 0
        self._claim = prepare_claim(self.gateway, QUEUE, batch=1)

    @property
    def seconds(self) -> float:
        """The time since the worker was ready."""
        return time.monotonic() - self._started

    def run_until(self, seconds: float) -> None:
        """Continue until ``seconds`` after the start."""
        while self.seconds < seconds:
            next_at = min(self.seconds + _PROBE_SECONDS, seconds)
            self.worker.check()
            self._fill()
            self._probe()
            self.claims += [ClaimTime(self.seconds, duration) for duration in read_pipe(self.worker.pipe)]
            if self.seconds - self._sampled_at >= _PROGRESS_SECONDS:
                self._sample()
            time.sleep(max(next_at - self.seconds, 0))

    def _fill(self) -> None:
        waiting = self._enqueued - count_completed(self.gateway)
        if waiting < _MIN_JOBS:
            self._is_filling = True
        if self._is_filling:
            add_jobs(self.gateway, _REFILL_BATCH)
            self._enqueued += _REFILL_BATCH
            self._is_filling = waiting + 2 * _REFILL_BATCH <= _MAX_JOBS

    def _probe(self) -> None:
        """Claim one job from the head of the queue, and roll back."""
        with self.gateway.connection.transaction(force_rollback=True):
            claimed = self._claim()
        if claimed:
            self.probes.append(ClaimTime(self.seconds, claimed[0].claim_seconds))

    def _sample(self) -> None:
        now, jobs, sizes = self.seconds, count_completed(self.gateway), read_sizes(self.gateway)
        claims = _between(self.claims, self._sampled_at, now) or [0.0]
        sample = {
            "seconds": round(now, 1),
            "jobs": jobs,
            "jobs_per_second": round((jobs - self._sampled_jobs) / (now - self._sampled_at)),
            "p50_ms": milliseconds(claims, 50),
            "p99_ms": milliseconds(claims, 99),
            "dead_rows": read_dead_rows(self.gateway),
            **{f"{name}_bytes": size for name, size in sizes.items()},
        }
        self._sampled_at, self._sampled_jobs = now, jobs
        self.samples.append(sample)
        megabytes = ", ".join(f"{name} {size / 1_000_000:.1f}" for name, size in sizes.items() if size > 100_000)
        self.log(
            f"{now:,.0f} s: {counted(jobs, 'job')}, {sample['jobs_per_second']:,.0f} jobs/s, "
            f"claims p50 {sample['p50_ms']:.2f} ms, p99 {sample['p99_ms']:.2f} ms, "
            f"{counted(int(sample['dead_rows']), 'dead row')}; sizes in MB: {megabytes}"
        )


@contextmanager
def _old_snapshot(alias: str) -> Iterator[None]:
    reader = open_bench_gateway(alias).connection
    try:
        reader.execute("begin isolation level repeatable read", prepare=False)
        reader.execute("select count(*) from pgbroker.queue", prepare=False)
        yield
    finally:
        reader.close()


def _between(timings: list[ClaimTime], begin: float, end: float) -> list[float]:
    return [timing.seconds for timing in timings if begin <= timing.at < end]
