"""The records that the store, the worker and maintenance tasks exchange, such as claimed jobs and their results."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.states import JobState, Outcome, OutcomeCause

#: A claim statement returns this in place of arguments that may be large. ``load_large_arguments()`` reads them.
NOT_LOADED = ""


class ClaimedJob(NamedTuple):
    """A job that this process holds a lease on. The fields are the columns of ``claim_jobs``, in order.

    Times are epoch seconds on the database's clock. ``arguments`` and ``headers`` are JSON text. ``has_begun`` is false
    for a prefetched job. ``left_behind`` counts the jobs that can only be claimed into a free slot, except in
    ``claim_only_job``. ``key_suffix`` is ``None`` for a job with the idempotency key of 0.1.0.
    """

    id: int
    lease_token: int
    job_type_id: int
    tenant_id: int
    queue_id: int
    attempt: int
    max_attempts: int
    priority: int
    timeout_seconds: int | None
    interruptions: int
    snoozes: int
    deaths: int
    run_group_id: int | None
    claim_order: float
    deadline_at: float | None
    has_begun: bool
    version: int | None
    arguments: str | None
    headers: str | None
    correlation_id: str | None
    claim_seconds: float
    left_behind: int
    key_suffix: int | None = None
    tenant_name: str = DEFAULT_TENANT
    #: The number of worker crashes that the job was involved in since its handler last finished.
    suspicion: int = 0
    #: The keys of concurrency limits and of the sequence that the job holds while it runs.
    key_ids: list[int] | None = None
    #: The previous job of its sequence, if both were claimed together. This job may only start once that has succeeded.
    #: In a chunk with ``chunk_wait``, it is the ID of the chunk's leader instead, also for the leader itself.
    follows: int | None = None
    #: When the job was created and leased, if it has headers and is known to have no earlier execution.
    first_run: list[float] | None = None
    #: How many claims of the job were lost or reclaimed as overdue since it was enqueued or redriven.
    lapses: int = 0

    def __repr__(self) -> str:
        """Leave out the payload. Error trackers report the variables of the worker's frames."""
        return f"<ClaimedJob {self.id}, token {self.lease_token}>"

    def __sentry_repr__(self) -> str:
        """Sentry would list the fields of a tuple."""
        return repr(self)


class PollStatus(NamedTuple):
    """Information that a poll returns about its queue, besides the claimed jobs.

    Args:
        limited: The number of jobs found that are subject to a limit or a sequence.
        token_seconds: The time until a rate limit lets another job of the queue start.
        parked, without_slot, busy_keys: Counts of the reasons why jobs were not admitted.
        first_orders: The first ``claim_order`` that the claim found, by tenant ID. The key ``"0"`` is for all others.
    """

    is_fair: bool
    limited: int
    token_seconds: float | None
    parked: int = 0
    without_slot: int = 0
    busy_keys: int = 0
    parked_type_ids: frozenset[int] = frozenset()
    claim_seconds: float = 0.0
    first_orders: dict[str, float | None] | None = None


class ErrorRecord(NamedTuple):
    """The stored details of a failure, with or without an exception. All text is safe to store in PostgreSQL."""

    error_class: str
    message: str
    traceback: str | None
    fingerprint: int


class AttemptResult(NamedTuple):
    """The outcome of an attempt and the job's next state.

    ``result`` is JSON text. ``delay_seconds`` counts from the acknowledgement. ``is_recorded`` is true if an atomic job
    has already stored the result in its own transaction, so there is nothing to acknowledge.
    """

    job_id: int
    lease_token: int
    outcome: Outcome
    next_state: JobState
    delay_seconds: float = 0.0
    run_microseconds: int = 0
    result: str | None = None
    error: ErrorRecord | None = None
    reason: str | None = None
    is_recorded: bool = False
    cause: OutcomeCause = OutcomeCause.OTHER
    #: The error's ``Retry-After``, for limits and breakers with ``pause_on_retry_after``.
    pause_seconds: float = 0.0


class AckReport(NamedTuple):
    """The IDs that were not acknowledged: ``busy`` jobs are tried again, and ``stale`` jobs have lost their lease."""

    busy: frozenset[int]
    stale: frozenset[int]


class RenewalReport(NamedTuple):
    """The IDs that need attention after a lease renewal.

    ``busy`` jobs are renewed next time, ``stale`` jobs have lost their lease, and ``cancelled`` jobs must stop.
    """

    busy: frozenset[int]
    stale: frozenset[int]
    cancelled: frozenset[int]


class ExpiredLease(NamedTuple):
    """A running job whose lease has expired."""

    id: int
    lease_token: int
    attempt: int
    max_attempts: int
    has_begun: bool
    worker_id: int | None
    queue: str
    job_type: str
    deaths: int = 0
    headers: str | None = None
    #: Whether its worker held other jobs too, so that any of them may have caused the crash.
    is_shared: bool = False
    #: Whether its worker has exited, or stayed silent for the grace period while the database was available.
    is_worker_gone: bool = True
    expired_seconds_ago: float = 0.0
    tenant: str = DEFAULT_TENANT
    correlation_id: str | None = None
    #: Whether its worker commits such starts first, so that a job without ``has_begun`` certainly hasn't run.
    is_start_certain: bool = False
    #: Whether its handler succeeded, and only the acknowledgement is missing.
    has_succeeded: bool = False
    is_cancel_requested: bool = False
    #: Whether the lease expired during an outage, which makes a worker with a blocked handler exit.
    is_lost_in_outage: bool = False

    @property
    def is_charged(self) -> bool:
        """Whether the loss counts as an attempt and as a crash."""
        return self.has_begun and not (self.is_shared or self.is_lost_in_outage or self.has_succeeded)


class OverdueJob(NamedTuple):
    """A running job that its worker should have stopped, from ``find_overdue_jobs``."""

    id: int
    lease_token: int
    attempt: int
    max_attempts: int
    worker_id: int | None
    queue: str
    job_type: str
    seconds_over: float
    headers: str | None = None
    tenant: str = DEFAULT_TENANT
    correlation_id: str | None = None
    lapses: int = 0


class ReclaimedJob(NamedTuple):
    """A job that was reclaimed from a dead or stalled worker, and its new state."""

    id: int
    worker_id: int | None
    queue: str
    job_type: str
    attempt: int
    next_state: JobState
    is_charged: bool = True
    tenant: str = DEFAULT_TENANT
    correlation_id: str | None = None
    #: The recorded reason, if the job became a dead letter.
    dead_reason: str | None = None


class Promotion(NamedTuple):
    """The result of moving due jobs from scheduled to pending.

    Args:
        moved: The number of jobs promoted.
        next_due_seconds: The time until the next job is due, or ``None`` if no job is scheduled.
        promoted_to: The latest due time of the promoted jobs in epoch seconds, or ``None`` if there were none.
        postponed: The number of due retries that stay scheduled because of the retry budget.
    """

    moved: int
    next_due_seconds: float | None
    promoted_to: float | None = None
    postponed: int = 0


class Suspensions(NamedTuple):
    """The current effects of circuit breakers, quarantines and muted errors.

    Args:
        suspended_types: The IDs of job types that are quarantined or have a tripped breaker.
        suspended_queues: The IDs of queues that have a tripped breaker.
        probes: The IDs of the jobs that may run anyway.
        quarantined, muted: Error fingerprints.
    """

    suspended_types: frozenset[int] = frozenset()
    suspended_queues: frozenset[int] = frozenset()
    probes: frozenset[int] = frozenset()
    quarantined: frozenset[int] = frozenset()
    muted: frozenset[int] = frozenset()


class ControlCommands(NamedTuple):
    """The commands and state that a worker receives with each heartbeat.

    Args:
        epoch_seconds: The database's time.
        concurrency: The number of handlers to run at once, or ``None`` for the number that the worker started with.
        paused_queues: The queues that this worker must not claim from.
        stack_tokens: The fencing tokens of the handlers whose stacks were requested since the last heartbeat.
    """

    drain: bool
    stop: bool
    epoch_seconds: float
    concurrency: int | None = None
    paused_queues: frozenset[str] = frozenset()
    suspensions: Suspensions = Suspensions()
    stack_tokens: frozenset[int] = frozenset()


@dataclass(frozen=True, slots=True)
class JobFailure:
    """Details of an unsuccessful attempt, passed to the `on_failure`, `on_dead` and `on_lost` hooks of `@job`.

    Attributes:
        job_id: The job's ID.
        job_type: The name of the job type.
        queue: The name of the queue.
        tenant: The name of the tenant.
        attempt: The attempt number, starting at 1.
        outcome: How the attempt finished. `outcome.label` is a string such as `"failed"` or `"timed_out"`.
        next_state: The job's new state. In `on_lost`, this state was not applied.
        reason: The reason recorded in the job's history.
        error: The exception's `error_class`, `message`, `traceback` and `fingerprint`, if there was one.
        delay_seconds: The delay before the next attempt.
        run_seconds: How long the handler ran, or `None` if unknown.
        arguments: The job's arguments by name, or `None` if the job was reclaimed from its worker.
    """

    job_id: int
    job_type: str
    queue: str
    tenant: str
    attempt: int
    outcome: Outcome
    next_state: JobState
    reason: str | None
    error: ErrorRecord | None
    delay_seconds: float
    run_seconds: float | None
    arguments: Mapping[str, Any] | None
