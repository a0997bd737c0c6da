"""Find the job that crashes workers, by running half as many suspects together after each crash.

A suspect is a job that was running when its worker crashed, and its suspicion is the number of such crashes.
"""

import time
from collections import Counter
from collections.abc import Iterator
from itertools import accumulate

from django_pgbroker import telemetry
from django_pgbroker.domain.attempt_results import release
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.claim import ANY_SUSPICION
from django_pgbroker.store.leases import renew_leases
from django_pgbroker.worker.fetching.poller import Poll, QueuePoller
from django_pgbroker.worker.pools.base import Pools
from django_pgbroker.worker.session import Session
from django_pgbroker.worker.state import WorkerState

#: How long to wait for the other jobs before a suspect can run alone. It doubles each time that this was too short.
_FIRST_WAIT_SECONDS = 10.0


def group_sizes(capacity: int) -> list[int]:
    """Return how many jobs with a suspicion of at least 1, 2, and so on may run together in a pool.

    A job whose suspicion is beyond the end of the list runs alone in the worker.

    >>> group_sizes(100)
    [100, 50, 25, 12, 6, 3]
    """
    sizes = [capacity, max(capacity // 2, 1)]
    while (half := sizes[-1] // 2) > 1:
        sizes.append(half)
    return sizes


class Suspects:
    """Limit how many suspects a worker holds, and decide when they start. Main thread only."""

    def __init__(self, session: Session, state: WorkerState, pools: Pools) -> None:
        self._session = session
        self._in_flight = state.in_flight
        self._stops = state.stops
        self._pools = pools
        #: The pool and chunk size of each suspect in flight, by fencing token.
        self._held: dict[int, tuple[ExecutorKind, int]] = {}
        #: The suspects that have not started, in one list per poll.
        self._waiting: list[list[ClaimedJob]] = []
        self._isolated: ClaimedJob | None = None
        self._isolated_at = 0.0
        self._wait_seconds = _FIRST_WAIT_SECONDS
        #: The jobs that outlasted the last wait. No suspect can run alone here until they have finished.
        self._long_jobs: list[ClaimedJob] = []
        #: The free room of a pool without suspects, as an array literal, by capacity. Cached because every poll needs
        #: it.
        self._full_rooms: dict[int, str] = {}

    @property
    def is_exclusive(self) -> bool:
        """Whether the worker must claim nothing else."""
        return self._isolated is not None

    def restrict(self, poll: Poll) -> Poll:
        """Return the poll, limited to the suspects that there is room for."""
        if self._held or self._long_jobs:
            room = self._room(poll.poller)
            return poll._replace(max_suspicion=self._max_suspicion(room), suspect_room=array_of_integers(room))
        capacity = self._capacity(poll.poller)
        if capacity not in self._full_rooms:
            self._full_rooms[capacity] = array_of_integers(group_sizes(capacity))
        return poll._replace(suspect_room=self._full_rooms[capacity])

    def _capacity(self, poller: QueuePoller) -> int:
        return self._pools[poller.kind].capacity * poller.chunk

    def _room(self, poller: QueuePoller) -> list[int]:
        """Return how many more jobs with a suspicion of 1, 2, and so on fit into the poller's pool."""
        pool = (poller.kind, poller.chunk)
        held = Counter(
            each.suspicion for each in self._in_flight.open_claims if self._held.get(each.lease_token) == pool
        )
        free = (
            max(size - sum(count for suspicion, count in held.items() if suspicion >= minimum), 0)
            for minimum, size in enumerate(group_sizes(self._capacity(poller)), start=1)
        )
        return list(accumulate(free, min))

    def _max_suspicion(self, room: list[int]) -> int:
        if 0 in room:
            return room.index(0)
        return len(room) if self._long_jobs else ANY_SUSPICION

    def hold(self, poller: QueuePoller, claims: list[ClaimedJob]) -> list[ClaimedJob]:
        """Keep the suspects among the in-flight claims of one poll, and return the ordinary claims.

        The polls of one cycle are all offered the same room. Suspects that no longer fit are released.
        """
        suspects = [claim for claim in claims if claim.suspicion]
        if not suspects:
            return claims
        room, suspicion = self._room(poller), suspects[0].suspicion
        if self.is_exclusive or suspicion > self._max_suspicion(room):
            kept = []
        elif suspicion > len(room):
            kept = suspects[:1]
            self._isolate(kept[0])
        else:
            kept = suspects[: room[suspicion - 1]]
        if kept:
            self._waiting.append(kept)
            self._held.update((claim.lease_token, (poller.kind, poller.chunk)) for claim in kept)
        self._in_flight.accept(map(release, suspects[len(kept) :]))
        return [claim for claim in claims if not claim.suspicion]

    def _isolate(self, claim: ClaimedJob) -> None:
        self._isolated, self._isolated_at = claim, time.monotonic()
        message = "This job was running during several worker crashes. It will run alone in this worker."
        about = self._session.directory.identify(claim)
        telemetry.warning("job.isolated", message, about=about, crashes=claim.suspicion)

    def take_startable(self, undispatched: int) -> Iterator[list[ClaimedJob]]:
        """Yield the suspects that can start, after recording their start so that a crash is attributed to them."""
        while self._waiting:
            claims = self._waiting[0]
            is_isolated = claims[0] is self._isolated
            if is_isolated and len(self._in_flight) + undispatched > 1:
                self._limit_wait(claims[0])
                return
            lease_seconds = self._session.options.settings.lease_seconds
            report = renew_leases(self._session.gateway, claims, {claim.id for claim in claims}, lease_seconds)
            del self._waiting[0]
            refused = report.busy | report.stale | report.cancelled
            self._in_flight.accept(release(claim) for claim in claims if claim.id in refused)
            if is_isolated:
                self._wait_seconds = _FIRST_WAIT_SECONDS
            yield [claim for claim in claims if claim.id not in refused]

    def _limit_wait(self, claim: ClaimedJob) -> None:
        if self._stops.find(claim.lease_token) or self._in_flight.is_lost(claim.lease_token):
            self.release_waiting()
        elif time.monotonic() - self._isolated_at > self._wait_seconds:
            self._wait_seconds *= 2
            self._long_jobs = [each for each in self._in_flight.claims if each is not claim]
            self.release_waiting()

    def release_waiting(self) -> None:
        """Release the suspects that have not started."""
        waiting, self._waiting = self._waiting, []
        self._in_flight.accept(release(claim) for claims in waiting for claim in claims)

    def make_room(self) -> bool:
        """Stop tracking the jobs that have finished. Return whether the worker can now claim more suspects."""
        if not (self._held or self._long_jobs):
            return False
        withheld = self._in_flight.withheld_ids
        tokens = {claim.lease_token for claim in self._in_flight.claims if claim.id not in withheld}
        before = (len(self._held), bool(self._long_jobs))
        self._held = {token: pool for token, pool in self._held.items() if token in tokens}
        self._long_jobs = [claim for claim in self._long_jobs if claim.lease_token in tokens]
        if self._isolated and self._isolated.lease_token not in tokens:
            self._isolated = None
        return (len(self._held), bool(self._long_jobs)) != before
