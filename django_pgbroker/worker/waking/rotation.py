"""Choose the responder for each notification, in rotation.

PostgreSQL delivers notifications to all listeners in the same order. Each worker applies them to its own ``Rotation``,
so all choose the same responder without asking each other. A wrong choice only delays a job until a standby check.
"""

import math
from bisect import bisect_right
from collections.abc import Iterator, Mapping
from enum import StrEnum, auto
from itertools import islice
from typing import NamedTuple, Self

from django_pgbroker.worker.waking.role import State


class Kind(StrEnum):
    #: The ``numbers`` are now the IDs of the group's workers.
    MEMBERS = auto()
    #: The worker has failed to respond, or is leaving. If it still claims jobs, it joins again.
    GONE = auto()
    #: The worker's pool has no free slot, or has one again. The subject is the pool.
    FULL = auto()
    FREE = auto()
    #: The next worker after this one responds, in ``numbers[0]`` milliseconds.
    RESPOND = auto()
    #: The next workers after this one share ``numbers[0]`` jobs.
    HELP = auto()


class Message(NamedTuple):
    """A notification between workers. Unless its kind says otherwise, the ``subject`` is a group's ID."""

    kind: Kind
    worker_id: int
    subject: int = 0
    numbers: tuple[int, ...] = ()

    @property
    def payload(self) -> str:
        return " ".join(map(str, (*self[:3], *self.numbers)))

    @classmethod
    def parse(cls, payload: str) -> Self | None:
        """Return ``None`` for an unknown payload, which may come from a later release."""
        try:
            kind, *words = payload.split()
            worker_id, subject, *numbers = values = list(map(int, words))
            is_valid = all(0 <= each < 2**63 for each in values)
            return cls(Kind(kind), worker_id, subject, tuple(numbers)) if is_valid else None
        except ValueError:
            return None


class Group(NamedTuple):
    """The workers that claim the same job types from a queue, for the same kind of pool."""

    id: int
    queue: str
    pool: int


class Assignment(NamedTuple):
    """This worker's role for a notification that arrived ``at`` a time, or for the timer that it sets."""

    group: Group
    state: State
    at: float
    jobs: int = 0
    timer_seconds: float = 0.0


class Rotation:
    """The listener replaces the members and the full pools instead of changing them, so that any thread can read them.

    The main thread may also replace the members with none, at any time.
    """

    def __init__(self, worker_id: int) -> None:
        self.worker_id = worker_id
        self.groups: Mapping[int, Group] = {}
        #: The sorted worker IDs of each group that includes this worker.
        self.members: Mapping[Group, tuple[int, ...]] = {}
        self.full: frozenset[tuple[int, int]] = frozenset()
        #: The latest responder of each group, and when it was due.
        self.responders: dict[Group, tuple[int, float]] = {}
        #: The latest responder by members and pool. Queues with the same workers share it, which evens out the load.
        self._positions: dict[tuple[tuple[int, ...], int], int] = {}

    def is_shared(self, group: Group) -> bool:
        return len(self.members.get(group, ())) > 1

    def count_others(self, group: Group) -> int:
        """Return how many other workers are assumed to have a free slot."""
        return sum(each != self.worker_id for each in self._following(group, 0))

    def _following(self, group: Group, worker_id: int) -> Iterator[int]:
        members = self.members.get(group, ())
        start = bisect_right(members, worker_id)
        return (each for each in members[start:] + members[:start] if (each, group.pool) not in self.full)

    def notify(self, queue: str | None, now: float) -> list[Assignment]:
        """Apply a notification of new jobs. Return no assignments if the worker has the queue to itself."""
        groups = [each for each in self.groups.values() if each.queue == queue]
        if not any(map(self.is_shared, groups)):
            return []
        assignments, positions = [], {}
        for group in groups:
            responder: int | None = self.worker_id
            if self.is_shared(group):
                key = self.members.get(group, ()), group.pool
                responder = next(self._following(group, self._positions.get(key, 0)), None)
                positions[key] = responder or 0
            assignments.append(
                Assignment(group, self._assign(group, responder, now), now, jobs=int(responder == self.worker_id))
            )
        self._positions |= positions
        return assignments

    def receive(self, message: Message, now: float) -> list[Assignment]:
        """Apply a message from any worker, including this one."""
        kind, sender, subject, numbers = message
        group, number = self.groups.get(subject), numbers[0] if numbers else 0
        match kind:
            case Kind.MEMBERS:
                self.reset({**self.members, group: tuple(sorted(numbers))} if group else self.members)
            case Kind.GONE:
                self.reset({each: tuple(i for i in ids if i != sender) for each, ids in self.members.items()})
            case Kind.FULL:
                self.full |= {(sender, subject)}
            case Kind.FREE:
                self.full -= {(sender, subject)}
            case Kind.RESPOND if group and group in self.members:
                responder, seconds = next(self._following(group, sender), sender if number else None), number / 1000
                return [Assignment(group, self._assign(group, responder, now + seconds), now, timer_seconds=seconds)]
            case Kind.HELP if group and group in self.members:
                helpers = list(islice((each for each in self._following(group, sender) if each != sender), number))
                if self.worker_id not in helpers:
                    return [Assignment(group, State.STANDBY if helpers else State.COMPETING, now)]
                jobs = math.ceil((number - helpers.index(self.worker_id)) / len(helpers))
                return [Assignment(group, State.HELPING, now, jobs)]
        return []

    def reset(self, members: Mapping[Group, tuple[int, ...]]) -> None:
        """Start from the same state as a worker that has just joined."""
        self.members = {group: ids for group, ids in members.items() if self.worker_id in ids}
        self.full, self.responders, self._positions = frozenset(), {}, {}

    def _assign(self, group: Group, responder: int | None, at: float) -> State:
        self.responders[group] = responder or self.worker_id, at
        if responder is None:
            return State.COMPETING
        return State.RESPONDING if responder == self.worker_id else State.STANDBY
