"""States of a job, outcomes of an execution, and every legal move between states. The one place that knows them."""

from enum import IntEnum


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


class Outcome(IntEnum):
    """How one claim of a job ended. RELEASED (handed back unstarted) leaves no execution."""

    RELEASED = 0
    COMPLETED = 1
    FAILED = 2
    TIMED_OUT = 3
    SNOOZED = 4
    CANCELLED = 5
    LOST = 6
    INTERRUPTED = 7

    @property
    def label(self) -> str:
        """The outcome as a word, the same in commands, admin and docs."""
        return self.name.lower()

    def __str__(self) -> str:
        return self.label


#: The outcomes that count as a failed attempt.
FAILURES = (Outcome.FAILED, Outcome.TIMED_OUT, Outcome.LOST)


class ParkedReason(IntEnum):
    """What a parked job waits for. ``job.parked_on`` names it.

    A key for limits and sequences, which is positive; else the negated id of the job type, or, for an error that is
    quarantined or a job that killed its workers, the negated fingerprint.
    """

    LIMIT = 1
    RATE = 2
    SEQUENCE = 3
    UNKNOWN_TYPE = 4
    QUARANTINE = 5
    BREAKER = 6

    @property
    def label(self) -> str:
        """The reason as words, the same in commands, admin and docs."""
        return self.name.lower().replace("_", " ")


LIVE_STATES = frozenset(state for state in JobState if not state.is_finished)
FINISHED_STATES = frozenset(state for state in JobState if state.is_finished)

#: Outcomes that give the attempt back: the handler never decided anything about the work.
UNCOUNTED_OUTCOMES = frozenset({Outcome.RELEASED, Outcome.SNOOZED, Outcome.INTERRUPTED})

#: Starts the reason for postponing a job whose arguments don't fit the worker. ``acknowledge_jobs.sql`` reads it.
WAITING_FOR_DEPLOY = "waiting for a deploy: "

_ENDS_UNRUN = frozenset({JobState.CANCELLED, JobState.EXPIRED})
_RETURNS = frozenset({JobState.PENDING, JobState.SCHEDULED, JobState.BLOCKED})

#: Every legal move. A state that is not a key here is final.
TRANSITIONS: dict[JobState, frozenset[JobState]] = {
    JobState.PENDING: frozenset({JobState.RUNNING, JobState.SCHEDULED, JobState.PARKED}) | _ENDS_UNRUN,
    JobState.SCHEDULED: frozenset({JobState.PENDING}) | _ENDS_UNRUN,
    JobState.BLOCKED: frozenset({JobState.PENDING, JobState.SCHEDULED}) | _ENDS_UNRUN,
    JobState.PARKED: frozenset({JobState.PENDING, JobState.SCHEDULED}) | _ENDS_UNRUN,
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
    # a redrive keeps the identity of the job, and revives what was cancelled because of it; a discard ends its stay
    # among the dead letters
    JobState.DEAD: frozenset({JobState.CANCELLED}) | _RETURNS,
    JobState.CANCELLED: _RETURNS,
    JobState.EXPIRED: _RETURNS,
}


def is_legal(origin: JobState, target: JobState) -> bool:
    """Whether a job may move from ``origin`` to ``target``."""
    return target in TRANSITIONS.get(origin, frozenset())
