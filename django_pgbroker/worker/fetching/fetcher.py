"""Decide how many jobs to claim from each queue, and hand the claimed jobs to their pools.

A worker prefetches short jobs: it claims more than it has free slots for, and they wait in the pool's backlog.

Large arguments and results shorten the prefetch, so that a pool holds one job per slot and a few batches of bytes.
"""

import math
import random
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from operator import attrgetter

from django_pgbroker.domain.attempt_results import release
from django_pgbroker.domain.batches import BATCH_BYTES, SMALL_BYTES
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import Outcome
from django_pgbroker.store.claim import load_large_arguments
from django_pgbroker.store.transfers import DOWNLOAD_BYTES
from django_pgbroker.worker.claim_stats import ClaimStats
from django_pgbroker.worker.claims import InFlightJobs, release_waiting
from django_pgbroker.worker.cycle import PollResult
from django_pgbroker.worker.fetching.poller import ANY_NUMBER, Batch, Poll, QueuePoller
from django_pgbroker.worker.pools.base import Pool, Pools
from django_pgbroker.worker.session import Session
from django_pgbroker.worker.transfers import DownloadStopped

#: Prefetch this much handler time: hundreds of fast jobs, and no slow ones.
_PREFETCH_SECONDS = 0.1

#: A batch up to this size is not split, because the commit is most of its cost.
_SMALL_BATCH = 200

#: Under a limit or in a fair queue, the prefetch, backlog and stall times shrink by this factor. A job is then
#: prefetched only if it can start about as soon as a new poll could return it. So they shrink less after this many slow
#: poll cycles, or a busy server would get more, smaller claims.
_SHORT_FACTOR = 0.1
_CYCLE_SAMPLES = 3

#: Handlers that are shorter than this usually finish during the next poll cycle.
_EARLY_SECONDS = 0.003

#: A rate-limited job may wait this long behind such a handler. A later start could exceed its limit.
_MAX_LATE_SECONDS = 0.01

#: Jobs that would wait longer than this are released, because another worker may have a free slot.
_MAX_BACKLOG_SECONDS = 1.0

#: The weight of the newest measurement in the mean. It rises with the number of calls, to 1 at ``_RELIABLE_CALLS``.
_SMOOTHING = 0.3
_RELIABLE_CALLS = 100

#: The lower bound of handler time, which accounts for the worker's own overhead.
_MIN_SECONDS = 0.00001

#: A backlog that has not moved for this long is released, in time for another worker to start it within a second.
_STALL_SECONDS = 0.8

#: A pool that has finished no job for this long isn't working through a backlog of short jobs.
_SATURATED_SECONDS = 5.0


class Fetcher:
    """Share the free capacity of one pool among its queues, by weight or in strict order.

    ``prefetch_limit`` is the maximum number of jobs to claim beyond ``concurrency``.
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
        self._time_factor = 1.0
        #: How many of the latest jobs fit into a batch of bytes, by their arguments and by their results.
        self.max_by_arguments = self.max_by_results = ANY_NUMBER
        #: Whether the last poll found jobs whose arguments it had no room for.
        self.lacks_bytes = False

    @property
    def _max_jobs(self) -> int:
        return max(self.max_by_arguments, 1)

    @property
    def open_pollers(self) -> list[QueuePoller]:
        return [poller for poller in self.pollers if not poller.is_paused]

    @property
    def lacks_slots(self) -> bool:
        """Whether rate-limited jobs are waiting for a free slot."""
        return any(poller.limits.lacks_slots for poller in self.open_pollers)

    def can_claim_early(self, held: int) -> bool:
        """Return whether to claim rate-limited jobs for busy slots, which should be free when the poll returns."""
        is_short = (self._handler_seconds or math.inf) < _EARLY_SECONDS and self.target > 2 * self._concurrency
        has_chunks = any(poller.chunk > 1 for poller in self.pollers)
        return self.lacks_slots and is_short and not has_chunks and held <= self.early_capacity

    @property
    def early_capacity(self) -> int:
        """How many jobs an early poll claims: two per slot, or one if the pool can't check when they start."""
        is_process = any(poller.kind is ExecutorKind.PROCESS for poller in self.pollers)
        return self._concurrency if is_process else 2 * self._concurrency

    def resize(self, concurrency: int) -> None:
        self._concurrency = concurrency

    @property
    def target(self) -> int:
        """How many claims to hold: one per slot, plus the jobs that the slots can finish in ``_PREFETCH_SECONDS``.

        This uses handler time, not the worker's throughput, which would shrink batches when workers share CPUs.
        """
        seconds = _PREFETCH_SECONDS * self._time_factor
        by_bytes = 0 if self.lacks_bytes else min(self.max_by_arguments, self.max_by_results)
        return self._concurrency + min(self._prefetch_limit, by_bytes, int(self._jobs_per_second * seconds))

    @property
    def stall_seconds(self) -> float:
        """How long a backlog may stand still. Without prefetching, it only waits for a thread or process to start."""
        return _STALL_SECONDS * (self._time_factor if self.target > self._concurrency else 1)

    @property
    def _jobs_per_second(self) -> float:
        """The throughput of the slots if they were always busy."""
        return self._concurrency / self._handler_seconds if self._handler_seconds else 0.0

    def measure(self, calls: float, run_seconds: float) -> None:
        """Update the mean handler time from ``calls`` calls that took ``run_seconds`` in total."""
        newest = max(run_seconds / calls, _MIN_SECONDS)
        known = newest if self._handler_seconds is None else self._handler_seconds
        self._handler_seconds = known + max(_SMOOTHING, min(calls / _RELIABLE_CALLS, 1)) * (newest - known)

    def is_too_long(self, backlog_size: int) -> bool:
        """Return whether the last job of the backlog would start too late."""
        return backlog_size > max(self._concurrency, self._jobs_per_second * _MAX_BACKLOG_SECONDS * self._time_factor)

    def lasts(self, backlog_size: int, seconds: float) -> bool:
        """Return whether a backlog is known to keep every slot busy for this long."""
        return bool(self._jobs_per_second) and backlog_size >= max(self._concurrency, self._jobs_per_second * seconds)

    def forget_rate(self) -> None:
        """Stop prefetching until handler time has been measured again."""
        self._handler_seconds = None

    def has_room(self, held: int) -> bool:
        """Return whether a claim is worth a statement: a slot is free, or a quarter of the target is unfilled.

        Some jobs can only be claimed into a free slot. While a queue has such jobs, nothing is prefetched.
        """
        if held < self._concurrency or self.can_claim_early(held):
            return True
        needs_free_slot = any(poller.needs_free_slot for poller in self.open_pollers)
        return not needs_free_slot and self.target - held >= max(self.target // 4, 1)

    def seconds_to_next_poll(self, now: float) -> float:
        return max(0.0, min((poller.next_poll_at for poller in self.open_pollers), default=math.inf) - now)

    def plan(self, held: int, now: float, cycle_seconds: float = 0.0) -> list[Poll]:
        """Return the polls of this cycle, given that ``held`` slots are filled. ``now`` is monotonic.

        ``cycle_seconds`` is the duration of a poll cycle. Two batches must each last that long.
        """
        is_short = any(poller.limits.keeps_prefetch_short(now) for poller in self.pollers)
        self._time_factor = min(max(_SHORT_FACTOR, 2 * cycle_seconds / _PREFETCH_SECONDS), 1.0) if is_short else 1.0
        if not self.has_room(held):
            self._position = 0
            return []
        is_early = self.can_claim_early(held)
        free = self.early_capacity if is_early else max(self._concurrency - held, 0)
        # With two equal batches, the pool runs one while the server acknowledges and replaces the other.
        room = min(self.target - held, max(math.ceil(self.target / 2), free, _SMALL_BATCH))
        if self.lacks_slots:
            # The others would be locked and checked for nothing. One more shows whether such jobs are still waiting.
            room = min(room, free + 1)
        if self._is_strict:
            # Waiting for a permit would let a later queue go first.
            polls = [poller.poll(room, now, min(room, free), self._max_jobs) for poller in self._next_in_order(now)]
            return [poll._replace(needs_permit=False, is_early=is_early) for poll in polls]
        polls = self._share(room, free, now)
        return [poll._replace(is_early=True) for poll in polls] if is_early else polls

    def _next_in_order(self, now: float) -> list[QueuePoller]:
        """Return the next queue in strict order. Earlier queues are polled again first, even if they are not due."""
        pollers = self.open_pollers
        due = [position for position, poller in enumerate(pollers) if poller.needs_claim(now)]
        if not due:
            return []
        # Start a new round if an earlier queue is due again: it filled its batch, or it was woken.
        position = self._position if self._position <= due[0] else 0
        self._position = position + 1 if position < due[-1] else 0
        if position in due[:-1]:  # Claiming only a share would leave slots for the later queue.
            pollers[position].schedule.plan_claim(now)
        return [pollers[position]]

    def _share(self, room: int, free: int, now: float) -> list[Poll]:
        due = [poller for poller in self.open_pollers if poller.needs_claim(now)]
        if len(due) > 1 and any(poller.throttle for poller in due):  # Two queues must not claim for the same token.
            chosen = {poller.throttle: poller for poller in random.sample(due, len(due))}
            due = [poller for poller in due if not poller.throttle or chosen[poller.throttle] is poller]
        shares = share_by_weight(room, [poller.weight for poller in due])
        polls = []
        for poller, share in zip(due, shares, strict=True):
            if share:
                polls.append(poller.poll(share, now, min(share, free), self._max_jobs))
                free -= polls[-1].begin // poller.chunk
        return polls


def share_by_weight(room: int, weights: Sequence[int]) -> list[int]:
    """Split ``room`` in proportion to ``weights``. The remainder is drawn at random, so small weights get a share."""
    total = sum(weights)
    if room <= 0 or not total:
        return [0] * len(weights)
    exact = [room * weight / total for weight in weights]
    shares = [math.floor(share) for share in exact]
    for _ in range(room - sum(shares)):
        rests = [share - given for share, given in zip(exact, shares, strict=True)]
        # At least one is positive, because they sum to the number still to be assigned.
        [winner] = random.choices(range(len(weights)), [max(rest, 0.0) for rest in rests])  # noqa: S311 - no secret
        shares[winner] += 1
    return shares


class PoolFeeder:
    """A pool and its fetcher. Releases the pool's backlog when it stalls or grows too long."""

    def __init__(self, pool: Pool, fetcher: Fetcher) -> None:
        self.pool = pool
        self.fetcher = fetcher
        #: When a handler last finished, or the backlog was last empty.
        self._moved_at = time.monotonic()
        self._finished_at = -math.inf

    @property
    def is_full(self) -> bool:
        """Whether another job would have to wait. With short jobs, the slots are often empty during a poll cycle."""
        is_working = time.monotonic() - self._finished_at < _SATURATED_SECONDS
        has_backlog = any(each.last_batch is Batch.FULL and not each.is_empty for each in self.fetcher.open_pollers)
        return (is_working and has_backlog) or len(self.pool.running_ids()) >= self.pool.capacity

    def give(self, claims: Sequence[ClaimedJob]) -> None:
        """Hand jobs to the pool. The time that their poll took does not count towards a stall."""
        if not self.pool.backlog_size:
            self._moved_at = time.monotonic()
        self.pool.give(claims)

    def measure(self, results: Iterable[AttemptResult], in_flight: InFlightJobs) -> None:
        run_microseconds = [result.run_microseconds for result in results if result.outcome]
        self.measure_calls(len(run_microseconds), sum(run_microseconds), in_flight)

    def seconds_to_stall(self, now: float) -> float:
        """Return how much longer the backlog may stand still before it is released."""
        if not self.pool.backlog_size:
            return math.inf
        return self._moved_at + self.fetcher.stall_seconds - now

    def measure_calls(self, calls: float, run_microseconds: float, in_flight: InFlightJobs) -> None:
        now = time.monotonic()
        self.fetcher.resize(self.pool.capacity)  # Celery's worker resizes itself.
        if calls:
            self._finished_at = now
            self.fetcher.measure(calls, run_microseconds / 1_000_000)
        waiting = self.pool.backlog_size
        if calls or not waiting:
            self._moved_at = now
        has_stalled = self.seconds_to_stall(now) < 0
        if has_stalled:
            self.fetcher.forget_rate()
            self._moved_at = now
        if has_stalled or self.fetcher.is_too_long(waiting):
            release_waiting(self.pool, in_flight)


class Dispatcher:
    """Plan the polls for all pools, and give each claimed job to the pool that runs it."""

    def __init__(self, session: Session, pools: Pools, in_flight: InFlightJobs) -> None:
        options, directory = session.options, session.directory
        self._session = session
        self._in_flight = in_flight
        #: By fencing token, the latest start of each job that an early poll left waiting for a slot.
        self._start_by: dict[int, float] = {}
        #: The durations of the latest poll cycles.
        self.cycle_seconds = deque([0.0], maxlen=_CYCLE_SAMPLES)
        self._feeders: dict[ExecutorKind, PoolFeeder] = {}
        for kind in session.kinds:
            prefetch_limit = options.settings.prefetch_limit
            fetcher = Fetcher([], options.capacity_of(kind), prefetch_limit, is_strict=options.is_strict)
            self._feeders[kind] = PoolFeeder(pools[kind], fetcher)
        self._kinds: dict[tuple[int, int], ExecutorKind] = {}
        self.update_pollers()
        self._chunks = directory.chunks
        #: Fast path: with one pool and no chunked job types, every claim fills one slot of this feeder.
        self._only = next(iter(self._feeders.values())) if len(self._feeders) == 1 and not self._chunks else None

    def update_pollers(self) -> None:
        """Use the session's current pollers."""
        options, pollers = self._session.options, self._session.pollers
        for kind, feeder in self._feeders.items():
            own = [poller for poller in pollers if poller.kind is kind]
            feeder.fetcher.pollers = sorted(own, key=lambda poller: options.position_of(poller.name))
        self._kinds |= {
            (queue_id, type_id): options.kind_of(job_type, name)
            for queue_id, name in {poller.queue_id: poller.name for poller in pollers}.items()
            for type_id, job_type in self._session.directory.job_types.items()
        }

    def resize(self, concurrency: int) -> int:
        """Resize the first pool (threads, otherwise asyncio, otherwise processes). Return its capped capacity."""
        kind, feeder = next(iter(self._feeders.items()))
        capacity = min(concurrency, self._session.options.max_capacity_of(kind))
        feeder.pool.resize(capacity)
        feeder.fetcher.resize(capacity)
        return capacity

    def limit_next_claim(self) -> None:
        """Call this after a failed poll cycle. Its claim may have been too large for the network."""
        for feeder in self._feeders.values():
            feeder.fetcher.max_by_arguments = min(feeder.fetcher.max_by_arguments, DOWNLOAD_BYTES // SMALL_BYTES)

    def seconds_to_next_claim(self, now: float) -> float:
        """Return the time until the next poll of a pool that has room. The polls of a full pool can be overdue."""
        fetchers = [feeder.fetcher for feeder, held in self._count_held(()) if feeder.fetcher.has_room(held)]
        return min((fetcher.seconds_to_next_poll(now) for fetcher in fetchers), default=math.inf)

    def is_busy_for(self, seconds: float) -> bool:
        """Return whether some pools have jobs, and each of them can go this long without new ones."""
        active = [feeder for feeder, held in self._count_held(()) if held]
        return bool(active) and all(each.fetcher.lasts(each.pool.backlog_size, seconds) for each in active)

    def seconds_to_next_poll(self, now: float) -> float:
        return min(feeder.fetcher.seconds_to_next_poll(now) for feeder in self._feeders.values())

    def seconds_to_stall(self, now: float) -> float:
        return max(0.0, min(feeder.seconds_to_stall(now) for feeder in self._feeders.values()))

    def full_pools(self) -> list[ExecutorKind]:
        """Any thread can call this."""
        return [kind for kind, feeder in self._feeders.items() if feeder.is_full]

    def free_pools(self, found: Sequence[PollResult]) -> set[ExecutorKind]:
        return {feeder.pool.kind for feeder, held in self._count_held(found) if held < feeder.pool.capacity}

    def plan_checks(self, found: Sequence[PollResult], now: float) -> dict[QueuePoller, int]:
        """Return the pollers to check now, each with the number of slots that its pool has filled."""
        if not any(poller.needs_check(now) for poller in self._session.pollers):
            return {}
        pools = [(feeder.fetcher, held) for feeder, held in self._count_held(found) if feeder.fetcher.has_room(held)]
        pollers = {
            p: held for fetcher, held in pools for p in fetcher.open_pollers if p.needs_check(now, may_be_early=True)
        }
        return pollers if any(poller.needs_check(now) for poller in pollers) else {}

    def plan(self, found: Sequence[PollResult], now: float) -> list[Poll]:
        counts = self._count_held(found)
        return [poll for feeder, held in counts for poll in feeder.fetcher.plan(held, now, min(self.cycle_seconds))]

    def _count_held(self, found: Sequence[PollResult]) -> list[tuple[PoolFeeder, int]]:
        """Count the filled slots of each pool. A job of a chunked type fills a fraction of a slot."""
        if self._only:
            return [(self._only, len(self._in_flight) + sum(map(len, found)))]
        filled = dict.fromkeys(self._feeders, 0.0)
        for claim in self._in_flight.open_claims:
            filled[self._kind_of(claim)] += self._weigh(claim)
        for each in found:
            poller = each.poll.poller
            filled[poller.kind] += bool(len(each)) if poller.gathers_chunks else len(each) / poller.chunk
        return [(feeder, math.ceil(filled[kind])) for kind, feeder in self._feeders.items()]

    def _weigh(self, claim: ClaimedJob) -> float:
        if (chunk := self._chunks.get(claim.job_type_id)) is None:
            return 1
        if claim.follows and self._session.directory.job_types[claim.job_type_id].chunk_wait_seconds is not None:
            return claim.follows == claim.id  # A gathered chunk fills one slot, however many jobs it has.
        return min(max(1 / chunk, len(claim.arguments or "") / BATCH_BYTES), 1)

    def _kind_of(self, claim: ClaimedJob) -> ExecutorKind:
        return self._kinds[claim.queue_id, claim.job_type_id]

    def dispatch(
        self,
        results: Sequence[PollResult],
        stats: ClaimStats,
        hold_suspects: Callable[[QueuePoller, list[ClaimedJob]], list[ClaimedJob]],
    ) -> None:
        """Track the jobs of these polls as in flight, and give them to their pools."""
        now = time.monotonic()
        waiting = deque((found, self._session.directory.apply_timeouts(found.claims)) for found in results)
        for found, claims in waiting:  # All come first, because their leases must be renewed while arguments load.
            found.update_poller(now)
            stats.add(found.poll.poller.name, found.claims, now)
            self._in_flight.add(claims)
        try:
            while waiting:
                found, claims = waiting.popleft()
                loaded = self._load_arguments(found, claims)
                self.give(hold_suspects(found.poll.poller, loaded), is_early=found.poll.is_early)
        finally:
            for _, claims in waiting:
                self._in_flight.accept(map(release, claims))

    def _load_arguments(self, found: PollResult, claims: list[ClaimedJob]) -> list[ClaimedJob]:
        """Return the first of a poll's claims with their arguments, as far as there is room. Release the others.

        A free slot has room for one batch of bytes, and all jobs that aren't running share another.
        """
        feeder = self._feeders[found.poll.poller.kind]
        fetcher = feeder.fetcher
        if not found.has_large_arguments:
            if claims:
                fetcher.max_by_arguments, fetcher.lacks_bytes = ANY_NUMBER, False
            return claims
        # No job may be kept without the one that it follows. The leader of a gathered chunk is first already.
        if found.poll.poller.batches_sequences and any(claim.follows for claim in claims):
            claims = sorted(claims, key=attrgetter("id"))
        held = dict(self._count_held(()))[feeder] - len(claims) / found.poll.poller.chunk
        room = BATCH_BYTES
        if held >= feeder.pool.capacity:
            running = set().union(*(each.pool.running_ids() for each in self._feeders.values()))
            room -= self._in_flight.large_arguments.count_bytes(without=running)
        try:
            with self._session.gateway.pipelined_transaction():
                loaded = load_large_arguments(
                    self._session.gateway, claims, room, self._session.transfers.record_download
                )
        except DownloadStopped:
            loaded = []
        except BaseException:
            self._in_flight.accept(map(release, claims))
            raise
        self._in_flight.accept(map(release, claims[len(loaded) :]))
        self._in_flight.add_arguments(loaded)
        size = sum(len(claim.arguments or "") for claim in loaded)
        fetcher.lacks_bytes = size < BATCH_BYTES and len(loaded) < len(claims)
        if size and not fetcher.lacks_bytes:
            fetcher.max_by_arguments = BATCH_BYTES * len(loaded) // size
        return loaded

    def give(self, claims: Sequence[ClaimedJob], *, is_early: bool = False) -> None:
        """Hand over the claims of one poll, which all run in the same pool.

        The jobs of an early poll start very soon or are released, because a late start could exceed their rate limit.
        """
        if not claims:
            return
        feeder = self._feeders[self._kind_of(claims[0])]
        if is_early:
            busy = feeder.pool.backlog_size + len(feeder.pool.running_ids())
            free, room = max(feeder.pool.capacity - busy, 0), max(feeder.fetcher.early_capacity - busy, 0)
            self._in_flight.accept(map(release, claims[room:]))
            claims = claims[:room]
            held = {claim.lease_token for claim in self._in_flight.open_claims}
            self._start_by = {token: at for token, at in self._start_by.items() if token in held} | {
                claim.lease_token: time.monotonic() + _MAX_LATE_SECONDS for claim in claims[free:]
            }
        feeder.give(claims)

    def update_throttles(
        self, found: Sequence[PollResult], finished: Sequence[tuple[AttemptResult, ClaimedJob]], now: float
    ) -> None:
        """Call this after each poll cycle, so that the next one sees which tokens are left."""
        for result, claim in finished if self._session.options.throttles else ():
            if throttle := self._session.find_throttle(claim):
                throttle.settle(claim, has_started=result.outcome is not Outcome.RELEASED)
        for each in found:
            if throttle := each.poll.poller.throttle:
                throttle.pay(each.claims, now)

    def may_begin(self, claim: ClaimedJob) -> bool:
        """Return whether a job is on time for its rate limit, and its result has room. Called from any thread."""
        if self._in_flight.large_results.total_bytes >= BATCH_BYTES and self._has_result_per_slot(claim):
            return False
        if (throttle := self._session.find_throttle(claim)) and not throttle.is_paid(claim):
            return False
        start_by = self._start_by.get(claim.lease_token)
        return start_by is None or time.monotonic() <= start_by

    def _has_result_per_slot(self, claim: ClaimedJob) -> bool:
        kind, finished = self._kind_of(claim), self._in_flight.large_results.list_claims()
        return sum(self._kind_of(each) is kind for each in finished) >= self._feeders[kind].pool.capacity

    def measure(self, results: Sequence[AttemptResult]) -> None:
        large = self._in_flight.large_results
        size, count = large.total_bytes, len(large)
        for feeder in self._feeders.values() if results or size else ():
            feeder.fetcher.max_by_results = max(BATCH_BYTES - size, 0) * count // size if size else ANY_NUMBER
        if self._only:
            self._only.measure(results, self._in_flight)
            return
        calls, microseconds = dict.fromkeys(self._feeders, 0.0), dict.fromkeys(self._feeders, 0.0)
        for result in results:
            claim = self._in_flight.find(result.job_id)
            if claim and result.outcome:
                kind, weight = self._kind_of(claim), self._weigh(claim)
                calls[kind] += weight
                microseconds[kind] += weight * result.run_microseconds
        for kind, feeder in self._feeders.items():
            feeder.measure_calls(calls[kind], microseconds[kind], self._in_flight)
