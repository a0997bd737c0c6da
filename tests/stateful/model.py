"""A plain Python model of the job lifecycle, without SQL or locks. Times are in microseconds."""

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.domain.states import JobState, Outcome

SECOND = 1_000_000

#: Outcomes that don't use an attempt, as documented.
_UNCOUNTED = {Outcome.RELEASED, Outcome.SNOOZED, Outcome.INTERRUPTED}

#: Outcomes after which a job keeps its position in the queue.
_KEEPS_ITS_PLACE = {Outcome.RELEASED, Outcome.INTERRUPTED}


class LiveRow(NamedTuple):
    """A job in the live table."""

    id: int
    queue: int
    job_type: int
    state: int
    priority: int
    attempt: int
    max_attempts: int
    deaths: int
    interruptions: int
    available_at: int
    claim_order: int
    expires_at: int | None
    token: int | None
    lease_expires_at: int | None
    worker: int | None
    lapses: int
    has_begun: bool
    suspicion: int = 0


class ArchivedRow(NamedTuple):
    """A job in the archive."""

    id: int
    state: int
    attempt: int
    deaths: int
    interruptions: int
    finished_at: int
    reason: str | None
    result: str | None
    error_class: str | None


class ExecutionRow(NamedTuple):
    """A finished claim."""

    job: int
    token: int
    worker: int
    outcome: int
    attempt: int
    leased_at: int
    finished_at: int


class Claimable(NamedTuple):
    """The expected result of a claim: the IDs that start and that wait, in order, and how many are left behind."""

    begun: list[int]
    waiting: list[int]
    left_behind: int


@dataclass
class Job:
    """A job. ``leased_at`` is the time of its last claim."""

    row: LiveRow
    leased_at: int = 0

    def change(self, **fields: object) -> None:
        self.row = self.row._replace(**fields)

    def is_held(self, token: int) -> bool:
        return self.row.state == JobState.RUNNING and self.row.token == token


@dataclass
class Model:
    """The state of all queues and jobs.

    Args:
        ageing: The ageing in seconds, by queue.
        lease: The duration of a claim or renewal.
    """

    ageing: dict[int, int]
    lease: int
    now: int = 0
    live: dict[int, Job] = field(default_factory=dict)
    archive: dict[int, ArchivedRow] = field(default_factory=dict)
    #: The last live row of each archived job.
    former: dict[int, LiveRow] = field(default_factory=dict)
    executions: list[ExecutionRow] = field(default_factory=list)
    paused: set[int] = field(default_factory=set)
    #: When jobs that were lost together were last reclaimed, by worker.
    reclaimed_at: dict[int, int] = field(default_factory=dict)

    # ------------------------------------------------------------------------------------------------ lifecycle

    def enqueue(
        self,
        job_id: int,
        *,
        queue: int,
        job_type: int,
        priority: int,
        delay: int,
        expires: int | None,
        max_attempts: int,
    ) -> None:
        state = JobState.SCHEDULED if delay else JobState.PENDING
        available_at = self.now + delay
        row = LiveRow(
            job_id, queue, job_type, state, priority, 0, max_attempts, 0, 0, available_at,
            self._order(queue, priority, available_at), None if expires is None else self.now + expires,
            None, None, None, 0, False,
        )  # fmt: skip
        self.live[job_id] = Job(row)

    def promote(self, queue: int, batch: int) -> tuple[int, int | None]:
        """Return how many jobs were promoted, and the time until the next one is due."""
        waiting = sorted(
            (job for job in self._in_state(JobState.SCHEDULED) if job.row.queue == queue),
            key=lambda job: (job.row.available_at, job.row.id),
        )
        due = [job for job in waiting if job.row.available_at <= self.now][:batch]
        for job in due:
            job.change(state=JobState.PENDING)
        later = [job.row.available_at - self.now for job in waiting if job.row.available_at > self.now]
        return len(due), min(later, default=None)

    def claimable(self, queue: int, types: Collection[int], batch: int, begin: int) -> Claimable:
        """Return the expected claim. Jobs whose lease expired before start first and are never prefetched."""
        if queue in self.paused:
            return Claimable([], [], 0)
        found = [
            job.row
            for job in self._in_state(JobState.PENDING)
            if job.row.queue == queue and job.row.job_type in types and not self._is_overdue(job)
        ]
        seen = sorted(found, key=lambda row: (row.claim_order, row.id))[:batch]
        ranked = sorted(seen, key=lambda row: (-row.suspicion, not row.lapses))
        first, rest = ranked[:begin], ranked[begin:]
        unlapsed = [row for row in rest if not row.lapses]
        # At most one suspect job is claimed, and its start is recorded later.
        waiting = [*unlapsed, *(row for row in first[:1] if row.suspicion)]
        begun = [row for row in first if not row.suspicion]
        begun_ids, waiting_ids = ([row.id for row in seen if row in rows] for rows in (begun, waiting))
        return Claimable(begun_ids, waiting_ids, len(rest) - len(unlapsed))

    def claim(self, job_id: int, token: int, worker: int, *, has_begun: bool) -> None:
        job = self.live[job_id]
        job.leased_at = self.now
        job.change(
            state=JobState.RUNNING, attempt=job.row.attempt + 1, token=token, worker=worker,
            lease_expires_at=self.now + self.lease, has_begun=has_begun,
        )  # fmt: skip

    def renew(self, claims: Iterable[tuple[int, int]], begun: Collection[int]) -> set[int]:
        """Renew the leases, and return the IDs of stale claims."""
        stale = set()
        for job_id, token in claims:
            job = self.live.get(job_id)
            if job is not None and job.is_held(token):
                job.change(lease_expires_at=self.now + self.lease, has_begun=job.row.has_begun or job_id in begun)
            else:
                stale.add(job_id)
        return stale

    def acknowledge(self, result: AttemptResult, *, is_reclaim: bool = False, is_spared: bool = False) -> bool:
        """Apply a result. Return ``False`` if the claim is stale."""
        job = self.live.get(result.job_id)
        if job is None or not job.is_held(result.lease_token):
            return False
        row, outcome = job.row, result.outcome
        if outcome is not Outcome.RELEASED:
            assert row.worker is not None
            self.executions.append(
                ExecutionRow(
                    row.id, result.lease_token, row.worker, outcome, row.attempt, job.leased_at, self.now
                )
            )  # fmt: skip
        has_died = outcome is Outcome.LOST and row.has_begun and not is_spared
        is_uncounted = outcome in _UNCOUNTED or (outcome is Outcome.LOST and not has_died)
        job.change(
            attempt=row.attempt - (is_uncounted and not result.next_state.is_finished),
            lapses=row.lapses + (outcome is Outcome.LOST),
            deaths=row.deaths + has_died,
            suspicion=row.suspicion + row.has_begun if is_reclaim else row.suspicion * (outcome in _KEEPS_ITS_PLACE),
            interruptions=row.interruptions + (outcome is Outcome.INTERRUPTED),
        )
        if result.next_state.is_finished:
            error_class = result.error.error_class if result.error else None
            self._archive(job, result.next_state, result.reason, result.result, error_class)
            return True
        if outcome not in _KEEPS_ITS_PLACE and not is_spared:
            available_at = self.now + round(result.delay_seconds * SECOND)
            job.change(
                available_at=available_at, claim_order=self._order(row.queue, row.priority, available_at)
            )  # fmt: skip
        job.change(state=result.next_state, token=None, lease_expires_at=None, worker=None, has_begun=False)
        return True

    def expired_leases(self, batch: int) -> list[LiveRow]:
        """Return the running jobs whose lease has expired."""
        rows = [job.row for job in self._in_state(JobState.RUNNING)]
        return sorted(row for row in rows if row.lease_expires_at is not None and row.lease_expires_at < self.now)[
            :batch
        ]

    def is_shared(self, row: LiveRow) -> bool:
        """Return whether the job's worker also lost other jobs. These workers never appear to send heartbeats."""
        held = [job for job in self._in_state(JobState.RUNNING) if job.row.worker == row.worker]
        return len(held) > 1 or self.reclaimed_at.get(row.worker, -1) >= self.live[row.id].leased_at

    def expire(self, batch: int) -> set[int]:
        overdue = sorted(
            (job.row.expires_at, job.row.id)
            for job in self.live.values()
            if job.row.state != JobState.RUNNING and job.row.expires_at is not None and self._is_overdue(job)
        )[:batch]
        for _, job_id in overdue:
            job = self.live[job_id]
            reason = "not retried before it expired" if job.row.attempt else "not started before it expired"
            self._archive(job, JobState.EXPIRED, reason)
        return {job_id for _, job_id in overdue}

    # ------------------------------------------------------------------------------------------------ operators

    def operate(self, action: str, ids: Collection[int], value: int = 0) -> set[int]:
        """Apply an operator action to the jobs that allow it, and return their IDs."""
        return {job_id for job_id in ids if self._operate(action, job_id, value)}

    def _operate(self, action: str, job_id: int, value: int) -> bool:
        job = self.live.get(job_id)
        if job is None:
            return self._operate_on_archived(action, job_id)
        state = JobState(job.row.state)
        if action == "cancel" and state is not JobState.RUNNING:
            self._archive(job, JobState.CANCELLED, "cancelled by alice")
            return True
        if action in {"run now", "retry"} and state is JobState.SCHEDULED:
            return self._make_wait(job, JobState.PENDING, self.now)
        if action == "postpone" and state in {JobState.PENDING, JobState.SCHEDULED}:
            until = self.now + value * SECOND
            if job.row.expires_at is None or job.row.expires_at > until:
                return self._make_wait(job, JobState.SCHEDULED, until)
        if action == "set priority" and state is not JobState.RUNNING and job.row.priority != value:
            job.change(priority=value)
            return self._make_wait(job, state, job.row.available_at)
        if action == "move" and state is not JobState.RUNNING and job.row.queue != value:
            job.change(queue=value)
            return self._make_wait(job, state, job.row.available_at)
        return False

    def _operate_on_archived(self, action: str, job_id: int) -> bool:
        archived = self.archive[job_id]
        if action == "discard" and archived.state == JobState.DEAD:
            self.archive[job_id] = archived._replace(
                state=JobState.CANCELLED, finished_at=self.now, reason="discarded by alice"
            )
            return True
        returns = {"retry", "redrive", "redrive with its attempts"}
        if action not in returns or archived.state == JobState.COMPLETED:
            return False
        del self.archive[job_id]
        row = self.former.pop(job_id)._replace(
            state=JobState.PENDING, attempt=0, deaths=0, interruptions=0, lapses=0, suspicion=0, expires_at=None,
            token=None, lease_expires_at=None, worker=None, has_begun=False,
        )  # fmt: skip
        if action == "redrive with its attempts":
            row = row._replace(
                attempt=archived.attempt, max_attempts=max(row.max_attempts, archived.attempt + 1),
                deaths=archived.deaths, interruptions=archived.interruptions,
            )  # fmt: skip
        self.live[job_id] = Job(row)
        return self._make_wait(self.live[job_id], JobState.PENDING, self.now)

    def _make_wait(self, job: Job, state: JobState, available_at: int) -> bool:
        order = self._order(job.row.queue, job.row.priority, available_at)
        job.change(state=state, available_at=available_at, claim_order=order)
        return True

    def held_by(self, worker: int) -> set[tuple[int, int]]:
        """Return the job IDs and fencing tokens of a worker's claims."""
        rows = [job.row for job in self._in_state(JobState.RUNNING)]
        return {(row.id, row.token) for row in rows if row.worker == worker and row.token is not None}

    # ------------------------------------------------------------------------------------------------ reading

    def live_rows(self) -> list[LiveRow]:
        return sorted(job.row for job in self.live.values())

    def archived_rows(self) -> list[ArchivedRow]:
        return sorted(self.archive.values())

    def execution_rows(self) -> list[ExecutionRow]:
        return sorted(self.executions)

    # ------------------------------------------------------------------------------------------------ helpers

    def _in_state(self, state: JobState) -> list[Job]:
        return [job for job in self.live.values() if job.row.state == state]

    def _is_overdue(self, job: Job) -> bool:
        return job.row.expires_at is not None and job.row.expires_at <= self.now

    def _order(self, queue: int, priority: int, available_at: int) -> int:
        return available_at - priority * self.ageing[queue] * SECOND

    def _archive(
        self, job: Job, state: JobState, reason: str | None, result: str | None = None, error_class: str | None = None
    ) -> None:
        row = self.former[job.row.id] = self.live.pop(job.row.id).row
        self.archive[row.id] = ArchivedRow(
            row.id, state, row.attempt, row.deaths, row.interruptions, self.now, reason, result, error_class
        )
