"""Decide how many jobs to claim, and from which queues. Asked in every turn."""

import math
import random
import time
from collections.abc import Iterable, Sequence

from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.records import ClaimedJob, Verdict
from django_pgbroker.worker.claims import InFlightJobs, release_waiting
from django_pgbroker.worker.cycle import PollResult
from django_pgbroker.worker.fetching.poller import Poll, QueuePoller
from django_pgbroker.worker.options import MAX_CAPACITY
from django_pgbroker.worker.pools.base import Pool, Pools
from django_pgbroker.worker.session import Session

#: So much work waits in the process at most, by how long handlers take: fast ones get hundreds, slow ones none.
_PREFETCH_SECONDS = 0.1

#: What would wait for longer than this goes back: other workers may have a free slot.
_PATIENCE_SECONDS = 1.0

#: Weight of the newest measurement in the mean.
_SMOOTHING = 0.3

#: No handler counts as shorter; a worker does other things too.
_SHORTEST_SECONDS = 0.00001

#: A backlog in which nothing moves for this long is handed back: other workers may have a free place.
_STALL_SECONDS = 1.0


class Fetcher:
    """Shares the free room of one worker among its queues.

    Args:
        lanes: the queues.
        concurrency: handlers that run at once.
        prefetch_limit: the most jobs to claim beyond that.
        is_strict: the queues are served in their order; a later one gets what the earlier ones do not need.
    """

    def __init__(
        self, pollers: Sequence[QueuePoller], concurrency: int, prefetch_limit: int, *, is_strict: bool = False
    ) -> None:
        self.pollers = pollers
        self._concurrency = concurrency
        self._prefetch_limit = prefetch_limit
        self._is_strict = is_strict
        self._position = 0
        self._handler_seconds: float | None = None

    @property
    def open_pollers(self) -> list[QueuePoller]:
        """The queues that no operator asked this worker to leave."""
        return [poller for poller in self.pollers if not poller.is_paused]

    def resize(self, concurrency: int) -> None:
        """So many handlers run at once from now on."""
        self._concurrency = concurrency

    @property
    def target(self) -> int:
        """How many claims this process should hold: its slots, and what they finish within a tenth of a second.

        Not what the whole process finishes: where many share the processors, each would claim ever less at once.
        """
        return self._concurrency + min(self._prefetch_limit, int(self._jobs_per_second * _PREFETCH_SECONDS))

    @property
    def _jobs_per_second(self) -> float:
        """What the slots could finish if they were always busy."""
        return self._concurrency / self._handler_seconds if self._handler_seconds else 0.0

    def measure(self, calls: float, run_seconds: float) -> None:
        """Take in how long so many calls of handlers took together."""
        newest = max(run_seconds / calls, _SHORTEST_SECONDS)
        known = newest if self._handler_seconds is None else self._handler_seconds
        self._handler_seconds = known + _SMOOTHING * (newest - known)

    def is_too_long(self, backlog_size: int) -> bool:
        """Whether the last of so many waiting claims would begin too late."""
        return backlog_size > self._concurrency and backlog_size > self._jobs_per_second * _PATIENCE_SECONDS

    def forget_rate(self) -> None:
        """The backlog has stalled: claim for free slots alone until it is known again how long handlers take."""
        self._handler_seconds = None

    def has_room(self, held: int) -> bool:
        """Whether a claim is worth a statement: a slot is free, or a quarter of the target.

        A queue may have jobs that are only claimed into a free slot: then nothing is claimed until there is one.
        """
        if held < self._concurrency:
            return True
        needs_free_slot = any(poller.needs_free_slot for poller in self.open_pollers)
        return not needs_free_slot and self.target - held >= max(self.target // 4, 1)

    def seconds_to_next_poll(self, now: float) -> float:
        """How long until some queue is to be looked at; infinite where all are to be left."""
        return max(0.0, min((poller.next_poll_at for poller in self.open_pollers), default=math.inf) - now)

    def plan(self, held: int, now: float) -> list[Poll]:
        """The looks of this turn: the free room, shared among the queues that are due, or all of it for the next one.

        Args:
            held: slots that the claims of this process fill already.
            now: monotonic seconds.
        """
        if not self.has_room(held):
            self._position = 0
            return []
        room, free = self.target - held, max(self._concurrency - held, 0)
        if self._is_strict:
            return [poller.poll(room, now, begin=min(room, free)) for poller in self._next_in_order(now)]
        return self._share(room, free, now)

    def _next_in_order(self, now: float) -> list[QueuePoller]:
        """The queue to ask in strict order: only a round that found all earlier ones short comes to a later one.

        So an earlier queue is asked again before each look into a later one, whether or not it is due.
        """
        pollers = self.open_pollers
        due = [position for position, poller in enumerate(pollers) if poller.next_poll_at <= now]
        if not due:
            return []
        # an earlier queue that is due again gave all that was asked, or was woken: a new round
        position = self._position if self._position <= due[0] else 0
        self._position = position + 1 if position < due[-1] else 0
        return [pollers[position]]

    def _share(self, room: int, free: int, now: float) -> list[Poll]:
        due = [poller for poller in self.open_pollers if poller.next_poll_at <= now]
        shares = share_by_weight(room, [poller.weight for poller in due])
        polls = []
        for poller, share in zip(due, shares, strict=True):
            if share:
                polls.append(poller.poll(share, now, begin=min(share, free)))
                free -= min(share, free)
        return polls


def share_by_weight(room: int, weights: Sequence[int]) -> list[int]:
    """Split ``room`` in proportion to ``weights``; what does not divide is drawn, so that small shares come up."""
    total = sum(weights)
    if room <= 0 or not total:
        return [0] * len(weights)
    exact = [room * weight / total for weight in weights]
    shares = [math.floor(share) for share in exact]
    for _ in range(room - sum(shares)):
        rests = [share - given for share, given in zip(exact, shares, strict=True)]
        # Never all zero or below: the rests sum up to what is still to be given.
        [winner] = random.choices(range(len(weights)), [max(rest, 0.0) for rest in rests])  # noqa: S311 - no secret
        shares[winner] += 1
    return shares


class PoolFeeder:
    """One pool and what feeds it.

    Args:
        pool: where the handlers run.
        fetcher: of the lanes of this pool.
    """

    def __init__(self, pool: Pool, fetcher: Fetcher) -> None:
        self.pool = pool
        self.fetcher = fetcher
        self._measured_at = time.monotonic()

    def measure(self, verdicts: Iterable[Verdict], in_flight: InFlightJobs) -> None:
        """Learn how long handlers take; what waits for them for too long goes back."""
        run_microseconds = [verdict.run_microseconds for verdict in verdicts if verdict.outcome]
        self.measure_calls(len(run_microseconds), sum(run_microseconds), in_flight)

    def measure_calls(self, calls: float, run_microseconds: float, in_flight: InFlightJobs) -> None:
        """Learn from so many calls of handlers, and how long they took together."""
        now = time.monotonic()
        if calls:
            self._measured_at = now
            self.fetcher.measure(calls, run_microseconds / 1_000_000)
        waiting = self.pool.backlog_size
        has_stalled = waiting and now - self._measured_at > _STALL_SECONDS
        if has_stalled:
            self.fetcher.forget_rate()
        if has_stalled or self.fetcher.is_too_long(waiting):
            release_waiting(self.pool, in_flight)


class Dispatcher:
    """All stations of one worker.

    Args:
        stations: by the kind of their pool.
        kinds: of the pool that runs a job, by the ids of its queue and its type.
        chunks: by the ids of the types of which a handler takes several jobs at once: how many.
    """

    def __init__(self, session: Session, pools: Pools, in_flight: InFlightJobs) -> None:
        options, directory = session.options, session.directory
        self._in_flight = in_flight
        self._feeders: dict[ExecutorKind, PoolFeeder] = {}
        for kind in dict.fromkeys(poller.kind for poller in session.pollers):
            pollers = [poller for poller in session.pollers if poller.kind is kind]
            prefetch_limit = options.settings.prefetch_limit
            fetcher = Fetcher(pollers, options.capacity_of(kind), prefetch_limit, is_strict=options.is_strict)
            self._feeders[kind] = PoolFeeder(pools[kind], fetcher)
        self._kinds = {
            (queue_id, type_id): options.kind_of(job_type, name)
            for queue_id, name in directory.queues.items()
            for type_id, job_type in directory.job_types.items()
        }
        self._chunks = directory.chunks
        #: Fast path: with one pool and no chunked job types, every claim fills one slot of this feeder.
        self._only = next(iter(self._feeders.values())) if len(self._feeders) == 1 and not self._chunks else None

    def resize(self, concurrency: int) -> int:
        """Have the first pool run so many handlers at once: threads, where there are none tasks, else child processes.

        Returns:
            How many it runs, which may be fewer.
        """
        kind, feeder = next(iter(self._feeders.items()))
        capacity = min(concurrency, MAX_CAPACITY[kind])
        feeder.pool.resize(capacity)
        feeder.fetcher.resize(capacity)
        return capacity

    def has_room(self, found: Sequence[PollResult]) -> bool:
        """Whether a claim for some pool is worth a statement."""
        return any(feeder.fetcher.has_room(held) for feeder, held in self._count_held(found))

    def seconds_to_next_poll(self, now: float) -> float:
        """How long until some queue is to be looked at."""
        return min(feeder.fetcher.seconds_to_next_poll(now) for feeder in self._feeders.values())

    def plan(self, found: Sequence[PollResult], now: float) -> list[Poll]:
        """The looks of this turn."""
        counts = self._count_held(found)
        return [poll for feeder, held in counts for poll in feeder.fetcher.plan(held, now)]

    def _count_held(self, found: Sequence[PollResult]) -> list[tuple[PoolFeeder, int]]:
        """How many slots of each station are filled by claims whose verdict no turn has taken."""
        if self._only:
            return [(self._only, len(self._in_flight) + sum(map(len, found)))]
        filled = dict.fromkeys(self._feeders, 0.0)
        for claim in self._in_flight.open_claims:
            filled[self._kind_of(claim)] += self._weigh(claim)
        for each in found:
            filled[each.poll.poller.kind] += len(each) / each.poll.poller.chunk
        return [(feeder, math.ceil(filled[kind])) for kind, feeder in self._feeders.items()]

    def _weigh(self, claim: ClaimedJob) -> float:
        """Its share of a slot."""
        return 1 / self._chunks.get(claim.job_type_id, 1)

    def _kind_of(self, claim: ClaimedJob) -> ExecutorKind:
        return self._kinds[claim.queue_id, claim.job_type_id]

    def give(self, poller: QueuePoller, claims: Sequence[ClaimedJob]) -> None:
        """Hand the claims of one lane to its pool."""
        self._feeders[poller.kind].pool.give(claims)

    def measure(self, verdicts: Sequence[Verdict]) -> None:
        """Learn from verdicts that have just arrived how long handlers take."""
        if self._only:
            self._only.measure(verdicts, self._in_flight)
            return
        calls, microseconds = dict.fromkeys(self._feeders, 0.0), dict.fromkeys(self._feeders, 0.0)
        for verdict in verdicts:
            claim = self._in_flight.find(verdict.job_id)
            if claim and verdict.outcome:
                kind, weight = self._kind_of(claim), self._weigh(claim)
                calls[kind] += weight
                microseconds[kind] += weight * verdict.run_microseconds
        for kind, feeder in self._feeders.items():
            feeder.measure_calls(calls[kind], microseconds[kind], self._in_flight)
