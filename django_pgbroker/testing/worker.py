"""Drive the worker's poll cycle and executor from the test's thread, one handler call at a time."""

from collections.abc import Sequence
from dataclasses import dataclass

from django.db.models import Min

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.forwarding import forwarding_target
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import Job
from django_pgbroker.operations.queries.lookups import read_clock
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.clocks import DatabaseClock
from django_pgbroker.runtime.signal_sender import HookCall, SignalCall, captured
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.claim import lease_again, load_all_arguments
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.limits.chunks import wake_waiting_chunks
from django_pgbroker.store.names import find_job_type_ids
from django_pgbroker.testing.context import RecordingLink
from django_pgbroker.testing.isolation import worker_environment
from django_pgbroker.testing.maintenance import run_maintenance
from django_pgbroker.worker.cycle import run_cycle, run_cycle_safely
from django_pgbroker.worker.fetching.bounds import Start
from django_pgbroker.worker.fetching.poller import Poll, QueuePoller
from django_pgbroker.worker.handlers.chunk import split_by_tenant
from django_pgbroker.worker.handlers.events import send_outcome_signals
from django_pgbroker.worker.handlers.executor import Executor
from django_pgbroker.worker.handlers.interruption import Interruptible
from django_pgbroker.worker.handlers.link import Directory, HandlerHeartbeats, JobLink
from django_pgbroker.worker.options import QueueShare, WorkerOptions
from django_pgbroker.worker.run_groups import RunGroupUpdater
from django_pgbroker.worker.session import Session

#: No worker is registered, so no row has this ID.
_WORKER_ID = 0


@dataclass(frozen=True)
class JobRun:
    """One attempt of a job, as returned by `run_jobs()`.

    Attributes:
        id: The job's ID.
        job_type: The name of the job type.
        attempt: The attempt, starting at 1.
        state: The job's state after the attempt. `SCHEDULED` means that it waits for a retry or was snoozed.
        error: The exception that failed the attempt, if any.
    """

    id: int
    job_type: str
    attempt: int
    state: JobState
    error: BaseException | None


class _Executor(Executor):
    """Keep the exception of each failed attempt by fencing token. An outcome only contains its text."""

    def __init__(self, directory: Directory, link: JobLink) -> None:
        super().__init__(directory, get_settings().result_limit_bytes, link, HandlerHeartbeats())
        self.errors: dict[int, BaseException] = {}

    def _result_of_error(
        self, job_type: JobType, claim: ClaimedJob, error: BaseException, run_microseconds: int
    ) -> AttemptResult:
        result = super()._result_of_error(job_type, claim, error, run_microseconds)
        if result.outcome in (Outcome.FAILED, Outcome.TIMED_OUT):
            self.errors[claim.lease_token] = error
        return result


class InlineWorker:
    """A worker for all queues, without threads or connections of its own. An empty ``only`` means all job types."""

    def __init__(self, gateway: Gateway, only: Sequence[JobType]) -> None:
        self._only = {each.name for each in only}
        self._types: dict[int, JobType] = {}
        self._queues: dict[int, str] = {}
        self._directory = Directory(self._types, self._queues, gateway.alias)
        self._pollers: dict[tuple[int, int | None], QueuePoller] = {}
        clock = DatabaseClock()
        clock.learn(read_clock(gateway.alias).timestamp())
        options = WorkerOptions((QueueShare(get_settings().default_queue),), database=gateway.alias)
        self._session = Session(options, gateway, _WORKER_ID, self._directory, [], clock)
        self._link = RecordingLink(clock.now)
        self._executor = _Executor(self._directory, self._link)
        self._repeats: list[ClaimedJob] = []

    def claim(self) -> list[ClaimedJob]:
        """Claim the next job or chunk. If there is none, check whether maintenance unblocks one."""
        repeats, self._repeats = self._repeats, []
        if repeats and (
            claims := lease_again(self._session.gateway, repeats, _WORKER_ID, get_settings().lease_seconds)
        ):
            return claims
        if claims := self._claim_waiting():
            return claims
        run_maintenance(self._session.gateway)
        return self._claim_waiting() or self._claim_partial_chunk()

    def _claim_partial_chunk(self) -> list[ClaimedJob]:
        """No other job can run, so nothing would fill a chunk that waits."""
        type_ids = [type_id for type_id, each in self._types.items() if each.chunk_wait_seconds]
        if type_ids and wake_waiting_chunks(self._session.gateway, type_ids):
            return self._claim_waiting(waits=False)
        return []

    def job_type_of(self, claim: ClaimedJob) -> JobType:
        return self._types[claim.job_type_id]

    def repeat(self, claims: Sequence[ClaimedJob]) -> None:
        """Make these interrupted jobs the next claim. They don't wait for their limits or use up a rate limit again."""
        self._repeats = [*claims]

    def _claim_waiting(self, *, waits: bool = True) -> list[ClaimedJob]:
        """Poll the queues that have pending jobs, or parked jobs that a poll may wake."""
        self._load_job_types()
        waiting = (
            Job.objects.using(self._session.gateway.alias)
            .filter(state__in=(JobState.PENDING, JobState.PARKED), job_type_id__in=self._types)
            .values_list("queue_id", "queue__name", "queue__is_fair", "job_type_id")
            .annotate(first=Min("claim_order"), oldest=Min("id"))
            .order_by("first", "oldest")
        )
        for queue_id, name, is_fair, type_id, _, _ in waiting:
            self._queues[queue_id] = name
            poller = self._find_poller(queue_id, type_id, is_fair=is_fair)
            wait = self._types[type_id].chunk_wait_seconds
            poller.chunk_wait_seconds = wait if waits or wait is None else 0
            if claims := self._poll(poller):
                return claims
        return []

    def _load_job_types(self) -> None:
        """A handler can import a module that registers more job types."""
        names = [
            name
            for name in registry.names()
            if not self._only or forwarding_target(name) or registry.get(name).name in self._only
        ]
        for name, type_id in find_job_type_ids(self._session.gateway, names).items():
            if type_id not in self._types:
                self._types[type_id] = registry.get(name)
                self._pollers.clear()

    def _find_poller(self, queue_id: int, type_id: int, *, is_fair: bool) -> QueuePoller:
        chunk = self._types[type_id].chunk
        key = (queue_id, type_id if chunk else None)
        if key not in self._pollers:
            type_ids = [type_id] if chunk else [each for each in self._types if not self._types[each].chunk]
            self._pollers[key] = QueuePoller(
                self._queues[queue_id],
                weight=1,
                queue_id=queue_id,
                poll_min_seconds=0,
                poll_max_seconds=0,
                job_type_ids=array_of_integers(type_ids),
                versions=array_of_integers(self._types[each].version for each in type_ids),
                chunk=chunk or 1,
                is_fair=is_fair,
            )
        return self._pollers[key]

    def _poll(self, poller: QueuePoller) -> list[ClaimedJob]:
        """Poll again while jobs are being parked, because the jobs behind them may be able to run."""
        while True:
            poll = Poll(
                poller,
                batch=poller.chunk,
                begin=poller.chunk,
                start=Start(),
                promote_lower_bound=None,
                is_woken=False,
                admits=True,
                fair_turn=poller.limits.next_turn(),
            )
            [found] = run_cycle(self._session, (), [poll]).found
            assert found.status is not None
            poller.limits.learn(found.status, found.claims, now=0, has_skipped=False)
            if found.claims or not found.status.parked:
                return load_all_arguments(self._session.gateway, found.claims)

    def execute(self, claims: Sequence[ClaimedJob]) -> list[AttemptResult]:
        with worker_environment():
            if self._types[claims[0].job_type_id].chunk:
                calls = [self._executor.execute_chunk(part, Interruptible()) for part in split_by_tenant(claims)]
                return [result for call in calls for result in call]
            return [self._executor.execute(claim, Interruptible()) for claim in claims]

    def acknowledge(self, claims: Sequence[ClaimedJob], results: Sequence[AttemptResult]) -> list[JobRun]:
        """Record the outcomes, update their run groups and dependents, and deliver their signals and hooks."""
        by_id = {result.job_id: result for result in results}
        finished = [(by_id[claim.id], claim) for claim in claims]
        progress = self._link.buffer.take(results)
        freed_keys = {key for claim in claims for key in claim.key_ids or ()}
        report = run_cycle_safely(
            self._session,
            [each for each in results if not each.is_recorded],
            (),
            reports=progress,
            recorded=[each for each in results if each.is_recorded],
            freed_keys=freed_keys,
        )
        stale, parents, cancelled = report.acknowledged.stale, report.parents_to_retry, report.cancelled
        if busy := report.acknowledged.busy:  # The lock may have ended. Don't wait, because the test can hold it.
            report = run_cycle_safely(
                self._session,
                [each for each in results if each.job_id in busy],
                (),
                reports=[each for each in progress if each.job_id in busy],
                freed_keys=freed_keys,
            )
            stale, parents = stale | report.acknowledged.stale, parents + report.parents_to_retry
            cancelled |= report.cancelled
        groups = RunGroupUpdater()
        groups.record(finished, parents)
        groups.update(self._session.gateway, is_idle=True)
        self._send_signals(finished, stale, cancelled)
        return [
            JobRun(
                claim.id,
                self._types[claim.job_type_id].name,
                claim.attempt,
                result.next_state,
                self._executor.errors.get(claim.lease_token),
            )
            for result, claim in finished
        ]

    def _send_signals(
        self, finished: Sequence[tuple[AttemptResult, ClaimedJob]], stale: frozenset[int], cancelled: frozenset[int]
    ) -> None:
        deliveries: list[SignalCall | HookCall] = []
        token = captured.set(deliveries)
        try:
            send_outcome_signals(finished, self._directory, refused=stale, cancelled=cancelled)
        finally:
            captured.reset(token)
        for delivery in deliveries:
            with worker_environment():
                delivery.deliver()
