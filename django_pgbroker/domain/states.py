"""Job states, execution outcomes and the legal transitions between states."""

from enum import IntEnum
from typing import Any


class LabelledEnum(IntEnum):
    """Integers that are stored in the database and shown by name."""

    @property
    def label(self) -> str:
        return self.name.lower()


class JobState(IntEnum):
    """The state of a job.

    Attributes:
        PENDING: Ready to run and waiting for a worker.
        RUNNING: Claimed by a worker.
        SCHEDULED: Waiting for its start time or its next retry.
        BLOCKED: Waiting for its dependencies.
        PARKED: Held back, for example by a limit, a quarantine or an open circuit breaker, or because no worker knows
            its job type.
        COMPLETED: Finished successfully.
        CANCELLED: Cancelled, or discarded as a dead letter.
        EXPIRED: Not started in time.
        DEAD: Failed and will not be retried automatically. Also called a dead letter.
    """

    PENDING = 0
    RUNNING = 1
    SCHEDULED = 2
    BLOCKED = 3
    PARKED = 4
    COMPLETED = 10
    CANCELLED = 11
    EXPIRED = 12
    DEAD = 13

    @property
    def label(self) -> str:
        """The state's name in lower case, such as `"pending"`."""
        return self.name.lower()

    def __str__(self) -> str:
        return self.label

    @property
    def is_finished(self) -> bool:
        """Whether the state is completed, cancelled, expired or dead."""
        return self >= JobState.COMPLETED


class Outcome(LabelledEnum):
    """The outcome of an execution. ``RELEASED`` means that the job never started, and records no execution."""

    RELEASED = 0
    COMPLETED = 1
    FAILED = 2
    TIMED_OUT = 3
    SNOOZED = 4
    CANCELLED = 5
    LOST = 6
    INTERRUPTED = 7

    def __str__(self) -> str:
        return self.label


#: The outcomes that count as a failed attempt.
FAILURES = (Outcome.FAILED, Outcome.TIMED_OUT, Outcome.LOST)


class OutcomeCause(IntEnum):
    """What led to an outcome, where a rule depends on it. Rules never read the reason, which a handler can choose."""

    OTHER = 0
    #: The worker postponed the job, which doesn't count as a snooze.
    MISSING_KEY = 1
    ARGUMENT_MISMATCH = 2
    NO_CONNECTION = 3
    #: Maintenance reclaimed the job long after its timeout, so its handler may still be running.
    OVERDUE = 4
    #: An earlier claim of an at-most-once job was lost. No handler ran, so this isn't a new failure or crash.
    REFUSED_REPEAT = 5
    #: The handler raised ``Cancel``.
    CANCELLED_BY_HANDLER = 6
    #: The job only passed its task on to another broker. The statistics count the task's outcome instead.
    HANDED_OVER = 8


class ParkedReason(IntEnum):
    """The reason a job is parked. ``job.parked_on`` identifies the cause.

    For limits, sequences and chunks, ``parked_on`` is the positive ID of the key. For a quarantined error or a job that
    crashed its workers, it is the negated fingerprint. Otherwise it is the negated ID of the job type.
    """

    LIMIT = 1
    RATE = 2
    SEQUENCE = 3
    UNKNOWN_TYPE = 4
    QUARANTINE = 5
    BREAKER = 6
    CHUNK = 7

    @property
    def label(self) -> str:
        return self.name.lower().replace("_", " ")


LIVE_STATES = frozenset(state for state in JobState if not state.is_finished)
FINISHED_STATES = frozenset(state for state in JobState if state.is_finished)

#: The stored ``reason`` of a cancelled job starts with this if the job is a discarded dead letter. Never change it.
DISCARDED = "discarded by "

#: Outcomes that don't count as an attempt.
UNCOUNTED_OUTCOMES = frozenset({Outcome.RELEASED, Outcome.SNOOZED, Outcome.INTERRUPTED})

#: Starts the reason for postponing a job whose arguments don't fit the worker.
WAITING_FOR_DEPLOY = "waiting for a deploy: "

#: The same, for a job whose handler could not connect because the database had no connection left.
WAITING_FOR_CONNECTION = "waiting for a database connection: "

_FINISHED_WITHOUT_RUNNING = frozenset({JobState.CANCELLED, JobState.EXPIRED})
_REDRIVE_TARGETS = frozenset({JobState.PENDING, JobState.SCHEDULED, JobState.BLOCKED})

#: Every legal transition. A state that is not a key here is final.
TRANSITIONS: dict[JobState, frozenset[JobState]] = {
    JobState.PENDING: frozenset({JobState.RUNNING, JobState.SCHEDULED, JobState.PARKED}) | _FINISHED_WITHOUT_RUNNING,
    JobState.SCHEDULED: frozenset({JobState.PENDING}) | _FINISHED_WITHOUT_RUNNING,
    JobState.BLOCKED: frozenset({JobState.PENDING, JobState.SCHEDULED}) | _FINISHED_WITHOUT_RUNNING,
    JobState.PARKED: frozenset({JobState.PENDING, JobState.SCHEDULED}) | _FINISHED_WITHOUT_RUNNING,
    JobState.RUNNING: frozenset(
        {
            JobState.PENDING,
            JobState.SCHEDULED,
            JobState.PARKED,
            JobState.COMPLETED,
            JobState.CANCELLED,
            JobState.DEAD,
        }
    ),
    # A redrive keeps the job's ID and restores the dependents that were cancelled because of it. Discarding a dead
    # letter cancels it.
    JobState.DEAD: frozenset({JobState.CANCELLED}) | _REDRIVE_TARGETS,
    JobState.CANCELLED: _REDRIVE_TARGETS,
    JobState.EXPIRED: _REDRIVE_TARGETS,
}


def is_legal(origin: JobState, target: JobState) -> bool:
    """Return whether a job may move from ``origin`` to ``target``."""
    return target in TRANSITIONS.get(origin, frozenset())


def name_state(job: Any) -> str:
    """Return the label of a job's state, refined by the annotations ``awaits_recovery`` and ``is_prefetched``."""
    if vars(job).get("awaits_recovery"):
        return "awaiting_recovery"
    return "prefetched" if vars(job).get("is_prefetched") else JobState(job.state).label
