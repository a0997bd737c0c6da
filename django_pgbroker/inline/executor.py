"""The worker's executor, with steps, progress and the results of dependencies in memory instead of in tables."""

import time
from collections.abc import Sequence
from contextvars import copy_context
from datetime import datetime
from functools import cached_property, partial
from types import MappingProxyType

from django.db import transaction

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.progress import Progress
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import FAILURES, JobState
from django_pgbroker.domain.workflows.parent_results import MAX_RESULTS, ParentResults, collect_results
from django_pgbroker.inline.memory import Job, Memory, lock
from django_pgbroker.registry import JobType, registry
from django_pgbroker.store.progress import SavedValue
from django_pgbroker.worker.handlers.changed_code import ArgumentLoader
from django_pgbroker.worker.handlers.context import JobContext
from django_pgbroker.worker.handlers.executor import Executor, _load_arguments
from django_pgbroker.worker.handlers.interruption import Region
from django_pgbroker.worker.handlers.link import Directory, HandlerHeartbeats, JobLink, find_deadline
from django_pgbroker.worker.handlers.steps import StepStore


class _Link:
    """A ``JobLink`` that never stops a handler."""

    def __init__(self, jobs: dict[int, Job]) -> None:
        self._jobs = jobs

    def find_stop(self, lease_token: int) -> None:
        return None

    def deadline_of(self, claim: ClaimedJob, elapsed_seconds: float) -> datetime | None:
        return find_deadline(claim, elapsed_seconds, time.time())

    def beat(self, lease_token: int) -> None:
        """There is no lease to renew."""

    def report_progress(self, job_id: int, lease_token: int, progress: Progress) -> None:
        self._jobs[job_id].progress = progress

    def mark_has_steps(self, job_id: int, lease_token: int) -> None:
        """Steps are forgotten with their job."""


class _Steps(StepStore):
    def __init__(self, job: Job, link: JobLink, *, is_atomic: bool) -> None:
        super().__init__(job.id, 0, link, job.new.using, get_settings().result_limit_bytes, is_atomic=is_atomic)
        self._saved = job.steps
        self._load({**job.steps})

    def _write(self, name: str, saved: SavedValue) -> None:
        transaction.on_commit(partial(self._saved.__setitem__, name, saved), using=self._database)

    def _write_failure(self, name: str, saved: SavedValue) -> bool:
        self._saved[name] = saved
        return True

    def _can_store(self, saved: SavedValue) -> bool:
        return True


class _Context(JobContext):
    _job: Job
    _memory: Memory

    @cached_property
    def results(self) -> ParentResults:
        with lock:
            found = [each for parent_id in self._job.parent_ids for each in self._memory.list_results(parent_id)]
        return collect_results(found, MAX_RESULTS, f"Job {self.id} waited for", registry.load_result)

    async def aresults(self) -> ParentResults:
        return self.results


class _Arguments(ArgumentLoader):
    def _wait_for_deploy(self, job_type: JobType, claim: ClaimedJob, problem: str) -> None:
        """No other code can have enqueued the job."""


class InlineExecutor(Executor):
    """Runs one job, or one chunk. ``errors`` has the exception of each job that failed, by ID."""

    def __init__(self, memory: Memory, jobs: Sequence[Job], *, skips_backoff: bool) -> None:
        first = jobs[0].new
        self.directory = Directory({0: registry.get(first.spec.job_type)}, {0: first.spec.queue}, first.using)
        self.errors: dict[int, BaseException] = {}
        self._memory, self._jobs, self._skips_backoff = memory, {job.id: job for job in jobs}, skips_backoff
        super().__init__(self.directory, get_settings().result_limit_bytes, _Link(self._jobs), HandlerHeartbeats())
        self._arguments = _Arguments(self.directory, _load_arguments)

    def _run_atomic(self, job_type: JobType, claim: ClaimedJob, region: Region, started: float) -> AttemptResult:
        alias, committed = self.directory.database, list[bool]()
        try:
            with transaction.atomic(using=alias):
                # Registered first, so that it runs before a hook of the handler can raise.
                transaction.on_commit(lambda: committed.append(True), using=alias)
                value = copy_context().run(self._call, job_type, claim)
                result = self._result_of_value(job_type, claim, started, value)
        except Exception as error:
            if not committed:
                raise
            message = f"The job completed, but {type(error).__name__} was raised after its commit."
            telemetry.error("job.raised_after_commit", message, exc_info=error, about=self.directory.identify(claim))
        if not committed:
            raise transaction.TransactionManagementError("The handler marked the job's transaction for rollback.")
        return result._replace(is_recorded=True)

    def _context_of(self, job_type: JobType, claim: ClaimedJob) -> JobContext:
        job = self._jobs[claim.id]
        context = _Context(
            claim, job_type.name, job.new.spec.queue, claim.tenant_name, link=self._link,
            make_step_store=lambda _: _Steps(job, self._link, is_atomic=job_type.is_atomic), database=job.new.using,
        )  # fmt: skip
        context._job, context._memory, context.signals = job, self._memory, MappingProxyType({})
        return context

    def _classify_error(self, job_type: JobType, claim: ClaimedJob, error: BaseException, ran: int) -> AttemptResult:
        result = super()._classify_error(job_type, claim, error, ran)
        if result.outcome not in FAILURES:
            return result
        self.errors[claim.id] = error
        if self._skips_backoff and result.next_state is JobState.SCHEDULED:
            return result._replace(next_state=JobState.PENDING, delay_seconds=0.0)
        return result
