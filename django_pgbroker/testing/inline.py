"""The parts of the test helpers that differ with ``PGBROKER["INLINE"]``, where jobs are in memory."""

from collections.abc import Sequence
from contextlib import nullcontext
from datetime import datetime
from typing import Self

from django.utils.asyncio import async_unsafe

from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.validation import read_time
from django_pgbroker.inline.gateway import list_nodes, refuse
from django_pgbroker.inline.memory import Job, find_memory, frozen_times, now
from django_pgbroker.inline.runner import Change, Runner, list_uncommitted
from django_pgbroker.registry import JobType
from django_pgbroker.runtime.clocks import HeldTime
from django_pgbroker.testing.assertions import EnqueuedJob, _load_arguments
from django_pgbroker.testing.clock import FrozenClock
from django_pgbroker.testing.runner import _describe_loop, _drop_first_success
from django_pgbroker.testing.worker import JobRun


class _TestRunner(Runner):
    """Leave jobs that are not due for a later call, as ``run_jobs()`` does on PostgreSQL."""

    skips_backoff = False

    def __init__(self, only: Sequence[JobType], max_jobs: int, *, raise_errors: bool, deliver_twice: bool) -> None:
        super().__init__(find_memory())
        self.runs: list[JobRun] = []
        self._only = {each.name for each in only}
        self._max_jobs, self._raise_errors = max_jobs, raise_errors
        self._delivered: set[int] | None = set() if deliver_twice else None

    def run(self, changes: Sequence[Change]) -> None:
        """First return the attempts that have already run on commit."""
        for attempt in [each for each in self.memory.unreported if self._is_selected(each[0])]:
            self.memory.unreported.remove(attempt)
            job, number, state, error = attempt
            self._add_run(JobRun(job.id, job.new.spec.job_type, number, state, error))
        self._max_jobs += len(self.runs)
        for change in changes:
            self.apply(change)
        self._waiting.clear()
        for job in (each for each in list_nodes() if isinstance(each, Job)):
            if job.state is JobState.PENDING or (job.state is JobState.SCHEDULED and job.run_at <= now()):
                job.state = JobState.PENDING
                self._waiting.append(job)
        super().run([])

    def should_run(self, job: Job) -> bool:
        is_due = job.state is JobState.PENDING and self._is_selected(job)
        if is_due and len(self.runs) >= self._max_jobs:
            raise AssertionError(_describe_loop(self.runs))
        return is_due

    def revise(self, result: AttemptResult, job_type: JobType) -> AttemptResult:
        if self._delivered is None or job_type.at_most_once:
            return result
        return _drop_first_success(result, self._delivered)

    def report(self, job: Job, attempt: int, error: BaseException | None) -> None:
        self._add_run(JobRun(job.id, job.new.spec.job_type, attempt, job.state, error))

    def _add_run(self, run: JobRun) -> None:
        self.runs.append(run)
        if run.error is not None and self._raise_errors:
            raise run.error

    def _is_selected(self, job: Job) -> bool:
        return not self._only or job.new.spec.job_type in self._only


@async_unsafe("run_jobs() can't run in async code. In an async test, use 'await arun_jobs()'.")
def run_jobs(only: Sequence[JobType], max_jobs: int, *, schedules: bool, **options: bool) -> list[JobRun]:
    if schedules:
        refuse("run_jobs(schedules=True)")
    runner = _TestRunner(only, max_jobs, **options)
    began = now()
    with nullcontext() if frozen_times else HeldTime(began, began).hold():
        runner.run(list_uncommitted())
    return runner.runs


@async_unsafe
def load_jobs(job_type: JobType | None) -> list[EnqueuedJob]:
    """Return the unfinished jobs, and those that ran on commit since the last ``run_jobs()``."""
    unreported = {job.id for job, *_ in find_memory().unreported}
    return [
        EnqueuedJob(
            job.id, spec.job_type, _load_arguments(spec.job_type, job.new.arguments, spec.version, spec.tenant),
            spec.queue, spec.tenant, spec.priority, job.state, job.run_at,
        )
        for job in list_nodes()
        if isinstance(job, Job) and (job.id in unreported or not job.state.is_finished)
        if (spec := job.new.spec) and (job_type is None or spec.job_type == job_type.name)
    ]  # fmt: skip


class InlineClock(FrozenClock):
    _position: int | None = None

    def now(self) -> datetime:
        if self._position is None:
            raise InvalidOption("This clock is not frozen. Use it inside 'with freeze_clock() as clock'.")
        return now()

    def move_to(self, at: datetime) -> None:
        self.now()
        frozen_times[-1] = read_time("at", at)

    def __enter__(self) -> Self:
        self._position = len(frozen_times)
        frozen_times.append(self._at or now())
        return self

    def __exit__(self, *_: object) -> None:
        del frozen_times[self._position :]
        self._position = None
