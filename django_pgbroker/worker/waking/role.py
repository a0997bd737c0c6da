"""A worker's role in a shared queue: what the other workers expect of its next poll.

A notification gives one worker a role. That worker checks the queue, decides on its share, claims it, and returns to
standby. If the first worker to wake took every job that fits, it would run a whole burst while the others stay idle.
"""

import math
from enum import IntEnum, auto

from django_pgbroker.worker.fetching.schedule import Share


class State(IntEnum):
    """Up to ``RESPONDING``, each state includes the work of those before it."""

    #: Leave new jobs to their responder.
    STANDBY = auto()
    #: Jobs arrived while all workers were full. Respond as soon as there is room.
    COMPETING = auto()
    #: Check, and claim the jobs that a responder has passed on.
    HELPING = auto()
    #: Check, claim an even share of the jobs, and pass on the rest.
    RESPONDING = auto()
    #: The share is decided.
    CLAIMING = auto()


class Role:
    """Before ``CLAIMING``, the ``share`` only counts the jobs that notifications have assigned to this worker."""

    def __init__(self, state: State = State.STANDBY) -> None:
        self.state, self.share = state, Share(0)

    @property
    def is_assigned(self) -> bool:
        """Whether the other workers rely on this one to poll."""
        return self.state >= State.HELPING

    @property
    def expects_one_job(self) -> bool:
        return self.state is State.RESPONDING and self.share.jobs == 1

    def assign(self, state: State, jobs: int) -> None:
        """Keep the larger role. A decided share doesn't include the new jobs, so it needs another check."""
        self.state = min(max(state, self.state), State.RESPONDING)
        self.share = Share(max(jobs, self.share.jobs))

    def decide(self, share: Share) -> None:
        self.state, self.share = State.CLAIMING, share

    def divide(self, jobs: int, *, held: int, others: int) -> Share:
        """Return the share of ``jobs`` for a worker that holds ``held`` jobs, while ``others`` have a free slot.

        The others are assumed to be idle, so a busy worker takes fewer. It always takes the jobs that were assigned to
        it, and at least one, or the jobs could be passed around without end. If a worker finds jobs on standby, their
        responder is late.
        """
        even = math.ceil((jobs + held) / (1 + others)) - held
        return Share(min(max(even, self.share.jobs, 1), jobs), jobs, is_late=self.state is State.STANDBY)
