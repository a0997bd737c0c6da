"""The values that travel between the floors: claims down to the slots, verdicts up to the database."""

from typing import NamedTuple

from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.states import JobState, Outcome


class ClaimedJob(NamedTuple):
    """A job that this process holds a lease on. The fields are the columns of ``claim_jobs.sql``, in their order.

    Times are epoch seconds of the database's clock; ``arguments`` and ``headers`` are JSON as text. ``has_begun`` is
    false for a claim that waits in the process; ``left_behind`` counts jobs that are claimed only into a free slot.
    ``key_suffix`` is None for a job with the idempotency key of 0.1.0.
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
    #: The number of worker crashes that the job was running in since it last ran to its end.
    suspicion: int = 0
    #: The keys of concurrency limits and of the sequence that the job holds while it runs.
    key_ids: list[int] | None = None


class PollStatus(NamedTuple):
    """What a poll found out about its queue, apart from the jobs that it claimed.

    Args:
        limited: the jobs found that are subject to a limit or a sequence.
        token_seconds: the time until a rate limit lets another job of the queue start.
        parked, without_slot, busy_keys: why jobs were not admitted.
    """

    is_fair: bool
    limited: int
    token_seconds: float | None
    parked: int = 0
    without_slot: int = 0
    busy_keys: int = 0
    parked_type_ids: frozenset[int] = frozenset()
    claim_seconds: float = 0.0


class ErrorRecord(NamedTuple):
    """What is kept of an exception, or of a failure without one; every text can be stored by PostgreSQL."""

    error_class: str
    message: str
    traceback: str | None
    fingerprint: int


class AttemptResult(NamedTuple):
    """What one claim of a job comes to: the outcome of this execution and the next state of the job.

    ``result`` is JSON as text. ``delay_seconds`` counts from the acknowledge, for next states that wait. One of a
    transactional job ``is_recorded`` when it reaches the worker: there is nothing left to acknowledge.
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


class AckReport(NamedTuple):
    """The exceptions of an acknowledge: ``busy`` ids are tried again, ``stale`` ids are no longer ours."""

    busy: frozenset[int]
    stale: frozenset[int]


class RenewalReport(NamedTuple):
    """The exceptions of a renewal: ``busy`` ids come next time, ``stale`` are lost, ``cancelled`` must end."""

    busy: frozenset[int]
    stale: frozenset[int]
    cancelled: frozenset[int]


class ExpiredLease(NamedTuple):
    """A running job whose lease is over, as ``find_lapsed_jobs.sql`` saw it."""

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
    #: Whether the lease expired during an outage, which makes a worker with a blocked handler exit.
    is_lost_in_outage: bool = False

    @property
    def is_charged(self) -> bool:
        """Whether the loss counts as an attempt and as a crash."""
        return self.has_begun and not (self.is_shared or self.is_lost_in_outage)


class OverdueJob(NamedTuple):
    """A running job that its worker should have stopped, as ``find_overdue_jobs.sql`` saw it."""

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


class ReclaimedJob(NamedTuple):
    """A job that was taken back from a dead or stalled worker, and where it went."""

    id: int
    worker_id: int | None
    queue: str
    job_type: str
    attempt: int
    next_state: JobState
    is_charged: bool = True
    tenant: str = DEFAULT_TENANT
    correlation_id: str | None = None


class Promotion(NamedTuple):
    """How many scheduled jobs became pending, the seconds until the next one is due (None: none waits), and how far.

    ``promoted_to`` is the latest time of those that moved, in epoch seconds; None when none did. ``put_off`` counts due
    retries that the budget left scheduled.
    """

    moved: int
    next_due_seconds: float | None
    promoted_to: float | None = None
    put_off: int = 0


class Gates(NamedTuple):
    """What the database keeps from running, or from being told, at this moment.

    ``barred_types`` are ids of job types in quarantine or behind a tripped breaker, ``barred_queues`` ids of queues
    behind one, ``probes`` ids of the jobs that may run all the same; ``quarantined`` and ``muted`` are fingerprints.
    """

    barred_types: frozenset[int] = frozenset()
    barred_queues: frozenset[int] = frozenset()
    probes: frozenset[int] = frozenset()
    quarantined: frozenset[int] = frozenset()
    muted: frozenset[int] = frozenset()


class Orders(NamedTuple):
    """What operators ask of a worker, brought back by its heartbeat, and the database's time in epoch seconds.

    ``concurrency`` is how many handlers are to run at once (None: as at its start), ``paused_queues`` are to be left,
    ``gates`` what is barred.
    """

    drain: bool
    stop: bool
    epoch_seconds: float
    concurrency: int | None = None
    paused_queues: frozenset[str] = frozenset()
    gates: Gates = Gates()
