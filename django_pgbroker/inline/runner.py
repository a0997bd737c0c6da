"""Run jobs when their transaction commits, one after another. A job that a handler enqueues waits for its turn."""

from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from contextvars import Context, ContextVar
from copy import deepcopy
from dataclasses import dataclass
from itertools import count

from django.db import connections

from django_pgbroker import telemetry
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.names import is_delivery
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import FAILURES, JobState
from django_pgbroker.inline.executor import InlineExecutor
from django_pgbroker.inline.memory import Job, Memory, Node, find_memory, lock, now
from django_pgbroker.lazy import lazy_function
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.db.django_connections import leave_tenant_schema
from django_pgbroker.runtime.django_internals import (
    are_tests_running,
    atomic_blocks,
    commit_callbacks,
    is_test_case_block,
)
from django_pgbroker.runtime.signal_sender import HookCall, SignalCall, captured
from django_pgbroker.store.job_queries import Run
from django_pgbroker.worker.handlers.events import send_outcome_signals
from django_pgbroker.worker.handlers.interruption import Interruptible

#: How often jobs may enqueue themselves without a delay after one commit.
MAX_REPEATS = 10_000

# Only needed if a transaction is still open after the commit: that of a test, or one on another database.
_worker_environment = lazy_function("django_pgbroker.testing.isolation.worker_environment")
_simulate_autocommit = lazy_function("django_pgbroker.testing.savepoints.simulate_autocommit")

_preserve_settings = lazy_function("django_pgbroker.testing.isolation.preserve_settings")

_tokens = count(1)
_current: ContextVar["Runner | None"] = ContextVar("pgbroker_inline_runner", default=None)


def find_runner() -> "Runner | None":
    """Return the runner of the current handler. An asyncio task that the handler started can outlive it."""
    runner = _current.get()
    return runner if runner and runner.is_running else None


def current_memory() -> Memory:
    runner = find_runner()
    return runner.memory if runner else find_memory()


@dataclass(eq=False)
class Change:
    """An ``on_commit()`` callback with new jobs, new run groups and seals. A rollback makes Django drop it."""

    nodes: dict[int, Node]
    sealed_ids: Sequence[int] = ()

    def __call__(self) -> None:
        if runner := find_runner():
            runner.apply(self)
        else:
            Runner(find_memory()).run([self])


def list_uncommitted() -> list[Change]:
    """Return the changes in this thread's open transactions."""
    wrappers = connections.all(initialized_only=True)
    return [each for wrapper in wrappers for _, each, _ in commit_callbacks(wrapper) if isinstance(each, Change)]


class Runner:
    """Runs the jobs of one commit, and the jobs that they enqueue or unblock, without waiting for delays."""

    skips_backoff = True

    def __init__(self, memory: Memory) -> None:
        self.memory = memory
        self.is_running = False
        #: The type of the current job, and the types of the jobs that led to it.
        self.ancestors: frozenset[str] = frozenset()
        self._waiting: deque[Job] = deque()
        self._repeats = 0

    def run(self, changes: Sequence[Change]) -> None:
        with lock:
            if not self.memory.runners:
                self.memory.forget_oldest()
            self.memory.runners += 1
        self.is_running = True
        try:
            for change in changes:
                self.apply(change)
            while jobs := self._take():
                # In an empty context, the job doesn't inherit the caller's tenant, language or time zone.
                Context().run(self._run_jobs, jobs)
        finally:
            self.is_running = False
            with lock:
                self.memory.runners -= 1

    def apply(self, change: Change) -> None:
        """Add a change to the memory. In a ``TestCase``, this can happen twice, or once in each test of a class."""
        is_reused = any(each.in_atomic_block for each in connections.all(initialized_only=True))
        with lock:
            for node in change.nodes.values():
                if node.id not in self.memory.nodes:
                    self._waiting += self.memory.add(deepcopy(node) if is_reused else node)
            for group_id in change.sealed_ids:
                self._waiting += self.memory.seal(group_id)

    def should_run(self, job: Job) -> bool:
        """Return whether to run a job now. A job that repeats itself could otherwise keep the caller forever."""
        spec = job.new.spec
        is_repeat = job.runs[-1].outcome not in FAILURES if job.runs else spec.job_type in job.ancestors
        if not is_repeat:
            return True
        if job.state is JobState.PENDING:
            self._repeats += 1
            if self._repeats != MAX_REPEATS + 1:  # Only the first job over the limit is logged.
                return self._repeats <= MAX_REPEATS
        cause = "after a delay" if job.state is JobState.SCHEDULED else f"more than {MAX_REPEATS:,} times"
        message = f"{spec.job_type} asked to run again {cause}, which PGBROKER['INLINE'] ignores. Use a worker."
        about = JobIdentity(job.id, spec.job_type, spec.queue, spec.tenant, job.failures + 1, None, spec.correlation_id)
        telemetry.warning("job.not_repeated", message, about=about)
        return False

    def revise(self, result: AttemptResult, job_type: JobType) -> AttemptResult:
        """Return the outcome to record."""
        return result

    def report(self, job: Job, attempt: int, error: BaseException | None) -> None:
        """Called after each attempt."""
        if are_tests_running():
            self.memory.unreported.append((job, attempt, job.state, error))

    def _take(self) -> list[Job]:
        """Return the next job, or the next consecutive jobs that can share the call of a chunked handler."""
        jobs: list[Job] = []
        while self._waiting and (not jobs or _fits_chunk(jobs, self._waiting[0])):
            if self.should_run(job := self._waiting.popleft()):
                jobs.append(job)
        return jobs

    def _run_jobs(self, jobs: Sequence[Job]) -> None:
        _current.set(self)
        job_type = registry.get(jobs[0].new.spec.job_type)
        self.ancestors = frozenset({job_type.name}).union(*(job.ancestors for job in jobs))
        executor = InlineExecutor(self.memory, jobs, skips_backoff=self.skips_backoff)
        claims = [self._claim(job) for job in jobs]
        with _hiding_open_transactions():
            if job_type.chunk:
                results = executor.execute_chunk(claims, Interruptible())
            else:
                results = [executor.execute(claims[0], Interruptible())]
        by_id = {result.job_id: self.revise(result, job_type) for result in results}
        with lock:
            for job in jobs:
                self._waiting += self.memory.record(job, by_id[job.id])
        deliveries: list[SignalCall | HookCall] = []
        captured.set(deliveries)
        send_outcome_signals([(by_id[each.id], each) for each in claims], executor.directory)
        for delivery in deliveries:
            with _hiding_open_transactions():
                delivery.deliver()
        for job, claim in zip(jobs, claims, strict=True):
            if isinstance(error := executor.errors.get(job.id), KeyboardInterrupt):
                raise error
            self.report(job, claim.attempt, error)

    def _claim(self, job: Job) -> ClaimedJob:
        spec = job.new.spec
        with lock:
            job.state = JobState.RUNNING
            job.runs.append(Run(None, now()))
        # An outbox message would try an unreachable destination a thousand times in a row.
        max_attempts = 1 if self.skips_backoff and is_delivery(spec.job_type) else spec.max_attempts
        return ClaimedJob(
            id=job.id, lease_token=next(_tokens), job_type_id=0, tenant_id=0, queue_id=0, attempt=job.failures + 1,
            max_attempts=max_attempts, priority=spec.priority, timeout_seconds=spec.timeout_seconds, interruptions=0,
            snoozes=job.snoozes, deaths=0, run_group_id=job.group_id, claim_order=0.0, deadline_at=None, has_begun=True,
            version=spec.version, arguments=job.new.arguments, headers=job.new.headers,
            correlation_id=spec.correlation_id, claim_seconds=0.0, left_behind=0, tenant_name=spec.tenant,
        )  # fmt: skip


def _fits_chunk(jobs: Sequence[Job], other: Job) -> bool:
    first, spec = jobs[0].new.spec, other.new.spec
    is_alike = (first.job_type, first.queue, first.tenant) == (spec.job_type, spec.queue, spec.tenant)
    return is_alike and len(jobs) < (registry.get(first.job_type).chunk or 1)


@contextmanager
def _hiding_open_transactions() -> Iterator[None]:
    """Protect the caller's connections from the handler's ``SET``, and from the executor, which ends transactions."""
    wrappers = connections.all(initialized_only=True)
    with ExitStack() as stack:
        if any(is_test_case_block(block) for each in wrappers for block in atomic_blocks(each)):
            stack.enter_context(_worker_environment())
        for wrapper in wrappers:
            if wrapper.vendor == "postgresql" and wrapper.connection is not None:
                stack.enter_context(_preserve_settings(wrapper))
            if restore := leave_tenant_schema(wrapper):
                stack.callback(restore)
            if wrapper.in_atomic_block:
                stack.enter_context(_simulate_autocommit(wrapper))
        yield
