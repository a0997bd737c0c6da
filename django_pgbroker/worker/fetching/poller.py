"""Decide when to poll one queue next, and with which statements."""

import math
import random
from collections.abc import Iterable
from typing import NamedTuple

from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.records import ClaimedJob, PollStatus, Promotion
from django_pgbroker.runtime.clocks import BackoffTimer
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.claim import ANY_SUSPICION, NO_LOWER_BOUND, FairTurn
from django_pgbroker.store.claim_bounds import SkippedJobs
from django_pgbroker.store.waiting_jobs import NO_BUDGET
from django_pgbroker.worker.fetching.bounds import ClaimBounds, Reach, Start
from django_pgbroker.worker.fetching.limit_mode import LimitMode
from django_pgbroker.worker.fetching.shortcuts import LOOKAHEAD_SECONDS, SUCCESSOR_SECONDS, Shortcut, Shortcuts

#: Scheduled jobs are promoted at least this often.
_PROMOTE_SECONDS = 1.0

#: Jobs can commit late, so a promotion starts this far below the last one, and this often from the beginning.
_PROMOTE_MARGIN_SECONDS = 1.0
_PROMOTE_HEAD_SECONDS = 10.0

#: After a wake that found nothing, the random delay doubles within this range.
_FIRST_SPREAD_SECONDS = 0.001
_MAX_SPREAD_SECONDS = 0.25

#: A notification shortens the poll interval only to this. The next job will probably be notified too.
_NOTIFIED_SECONDS = 1.0

#: The cost of locking one job. Subtracted, so that a large batch does not count as slow.
_SECONDS_PER_JOB = 0.00002
_SECONDS_PER_PREFETCHED_JOB = 0.000006

#: While the head is slow, a rate limit's timer can stay due (see ``wake_parked_jobs``). Poll it at this interval.
_TIMER_SECONDS = 0.01

#: Claiming this many jobs from a backlog needs a permit, one of a few advisory locks that limit how many large claims
#: run at once. After each refusal, the delay doubles within this range.
_LARGE_BATCH = 100
_FIRST_REFUSED_SECONDS = 0.05
_MAX_REFUSED_SECONDS = 1.0

#: A backlog is claimed with ``claim_jobs`` instead of ``prefetch_jobs`` at least this often, and for this long after a
#: prefetch that didn't fill its batch.
_GENERAL_CLAIM_SECONDS = 1.0

#: A poll that takes this long to read through another pool's backlog gets at most this share of the time.
_SLOW_SEARCH_SECONDS = 0.02
_SEARCH_SHARE = 0.1


class Poll(NamedTuple):
    """One claim statement: claim ``batch`` jobs, of which ``begin`` start at once.

    ``promote_lower_bound`` is in epoch seconds, or ``None`` to promote nothing.
    Jobs that are subject to a limit are claimed only if the poll ``admits``.
    With ``is_prefetch``, the poll uses the cheaper ``prefetch_jobs``, which claims only ordinary jobs.
    """

    poller: "QueuePoller"
    batch: int
    begin: int
    start: Start
    promote_lower_bound: float | None
    is_woken: bool
    max_suspicion: int = ANY_SUSPICION
    suspect_room: str = "{}"
    admits: bool = False
    scan: int = 0
    fair_turn: FairTurn | None = None
    reads_status: bool = False
    skipped_type_ids: frozenset[int] = frozenset()
    needs_permit: bool = False
    is_prefetch: bool = False
    #: Whether ``begin`` counts slots that are still busy. See ``Fetcher.can_claim_early()``.
    is_early: bool = False
    #: If set, the status reports the next scheduled job from this time.
    due_lower_bound: float | None = None
    shortcut: Shortcut | None = None

    @property
    def lower_bound(self) -> float:
        return self.start.lower_bound

    @property
    def job_type_ids(self) -> str:
        """The poller's job types, with 0 in place of each skipped one, so that its ``versions`` still line up."""
        if not self.skipped_type_ids:
            return self.poller.job_type_ids
        known = map(int, self.poller.job_type_ids.strip("{}").split(","))
        return array_of_integers(0 if each in self.skipped_type_ids else each for each in known)

    @property
    def covers_queue(self) -> bool:
        """Whether the poll can find any due job: it looks for scheduled jobs and claims without a lower bound."""
        looks_for_due = self.promote_lower_bound is not None or self.due_lower_bound is not None
        return self.start.is_head and looks_for_due and not self.shortcut


class QueuePoller:
    """The polling state of one queue, for the job types of one pool. Times are monotonic seconds.

    ``job_type_ids`` and their ``versions`` are PostgreSQL array literals. ``retry_share`` limits the share of retries
    in a promotion while new jobs wait. ``chunk`` is the number of jobs per handler call. With
    ``batches_sequences``, the handler can take consecutive jobs of a sequence in one call.
    """

    def __init__(
        self,
        name: str,
        weight: int,
        queue_id: int,
        poll_min_seconds: float,
        poll_max_seconds: float,
        *,
        kind: ExecutorKind = ExecutorKind.THREAD,
        job_type_ids: str = "{}",
        versions: str = "{}",
        retry_share: float = NO_BUDGET,
        chunk: int = 1,
        is_fair: bool = False,
        batches_sequences: bool = False,
    ) -> None:
        self.name = name
        self.weight = weight
        self.queue_id = queue_id
        self.kind = kind
        self.job_type_ids = job_type_ids
        self.versions = versions
        self.retry_share = retry_share
        self.chunk = chunk
        self.batches_sequences = batches_sequences
        self.is_empty = False
        #: Whether an operator paused the queue on this worker.
        self.is_paused = False
        self.needs_free_slot = False
        self.next_poll_at = 0.0
        self.limits = LimitMode(is_fair=is_fair)
        self.bounds = ClaimBounds()
        self._shortcuts = Shortcuts()
        self._was_short = True
        self._prefetch_from = self._prefetch_until = -math.inf
        self._poll_min = poll_min_seconds
        self._poll_max = poll_max_seconds
        self._pause = poll_min_seconds
        self._polled_at = -math.inf
        self._is_idle = True
        self._is_woken = False
        self._may_have_older_jobs = False
        self._spread = 0.0
        self._refusals = BackoffTimer(_FIRST_REFUSED_SECONDS, _MAX_REFUSED_SECONDS)
        self._ignores_wakes = False
        self._next_due_at = 0.0
        #: The earliest due time announced since the last poll began. That poll's result may not include it.
        self._expected_at = math.inf
        self._promoted_at = 0.0
        self._promoted_to = NO_LOWER_BOUND
        self._promote_head_at = -math.inf

    def wake(self, now: float, *, is_notified: bool = False) -> None:
        """Poll soon: at once, or after a random delay if other workers keep claiming the jobs first."""
        # Draw once. The minimum of a draw per wake would be close to zero.
        if not self._ignores_wakes and (not self._is_woken or not self._spread):
            self.next_poll_at = min(self.next_poll_at, now + self._spread * random.random())  # noqa: S311 - no secret
        self._pause = min(self._pause, max(self._poll_min, _NOTIFIED_SECONDS)) if is_notified else self._poll_min
        self._is_woken = self._may_have_older_jobs = True

    def resume(self, now: float) -> None:
        self.is_paused = False
        self.next_poll_at = now
        self.wake(now)

    def expect(self, due_at: float) -> None:
        """Poll at ``due_at``, when a job becomes due."""
        self._expected_at = min(self._expected_at, due_at)
        self._next_due_at = min(self._next_due_at, due_at)
        if not self._ignores_wakes:
            self.next_poll_at = min(self.next_poll_at, due_at)

    def poll(self, room: int, now: float, begin: int | None = None) -> Poll:
        """Return a poll for ``room`` handler calls, of which ``begin`` (by default all) have a free slot."""
        batch = room * self.chunk
        begin = batch if begin is None else begin * self.chunk
        is_woken, may_have_older_jobs = self._is_woken, self._may_have_older_jobs
        self._is_woken = self._may_have_older_jobs = False
        self._expected_at = math.inf
        shortcut = self._shortcuts.choose(now, is_woken=is_woken, admits=self.limits.admits(now))
        if shortcut and begin and now < self._next_due_at and not (self.bounds.is_slow or self.limits.awaits_token):
            due_from = self._promoted_to - _PROMOTE_MARGIN_SECONDS
            return Poll(self, batch, begin, Start(), None, is_woken, due_lower_bound=due_from, shortcut=shortcut)
        start = self.bounds.choose(now, is_idle=self._is_idle, may_have_older_jobs=may_have_older_jobs)
        # After a wake, the status reports the next scheduled job. A promotion would delay the claim.
        only_checks_due = is_woken and self._was_short and now < self._next_due_at
        is_promotion_due = is_woken or now >= min(self._next_due_at, self._promoted_at + _PROMOTE_SECONDS)
        due_lower_bound = self._choose_promote_bound(now) if is_promotion_due else None
        admits, fair_turn, skipped = self.limits.admits(now), self.limits.next_turn(), self.limits.take_skipped_types()
        is_backlog = batch >= _LARGE_BATCH and not (admits or fair_turn or self._was_short)
        can_prefetch = self._prefetch_from <= now < self._prefetch_until and start.job_ids == "{}" and not start.search
        is_prefetch = is_backlog and begin == 0 and can_prefetch
        # If the last poll filled its batch, it left no job for the admission statement, so the status can be skipped.
        needs_status = bool(admits or fair_turn or self._was_short or is_promotion_due or is_backlog)
        return Poll(
            self,
            batch,
            begin,
            start,
            None if only_checks_due else due_lower_bound,
            is_woken,
            admits=admits,
            scan=batch if skipped else self.limits.scan(batch),
            fair_turn=fair_turn,
            skipped_type_ids=skipped,
            reads_status=needs_status and not is_prefetch,
            needs_permit=is_backlog,
            is_prefetch=is_prefetch,
            due_lower_bound=due_lower_bound if only_checks_due else None,
        )

    def _choose_promote_bound(self, now: float) -> float:
        # A sweep also finds overdue jobs.
        if now - self._promote_head_at < (math.inf if self.bounds.uses_sweeps else _PROMOTE_HEAD_SECONDS):
            return self._promoted_to - _PROMOTE_MARGIN_SECONDS
        self._promote_head_at = now
        return NO_LOWER_BOUND

    def learn(
        self,
        poll: Poll,
        claims: list[ClaimedJob],
        promotion: Promotion | None,
        now: float,
        status: PollStatus | None = None,
    ) -> None:
        """Schedule the next poll from the result of this one, and from the requests that arrived since it began."""
        self._ignores_wakes = False
        self._refusals.reset()
        found_nothing = not claims
        if promotion is not None:
            self._learn_promotion(poll, promotion, now)
            found_nothing = found_nothing and not promotion.moved
        elif status and poll.due_lower_bound is not None:
            self._learn_promotion(poll, Promotion(0, status.due_seconds), now)
            if self._next_due_at <= now and poll.due_lower_bound == NO_LOWER_BOUND:
                self._promote_head_at = -math.inf
        self._learn_bounds(poll, claims, status)
        if claims:
            self.needs_free_slot = claims[0].left_behind > 0
        if poll.is_woken and self._is_idle:
            self._spread = self._next_spread(found_nothing=found_nothing)
        self._is_idle = not claims
        self.is_empty = not claims and (poll.start.is_head or self.bounds.uses_sweeps)
        self._plan_next_poll(poll, len(claims), now)
        self._was_short = len(claims) < poll.batch
        if poll.is_prefetch and self._was_short:
            self.is_empty, self.next_poll_at, self._prefetch_from = False, now, now + _GENERAL_CLAIM_SECONDS
        if status is not None:
            self._prefetch_until = now + _GENERAL_CLAIM_SECONDS
            self._learn_status(poll, claims, status, now)
        self.expect(self._expected_at)
        if self._is_woken:
            self._is_woken = False  # wake() schedules a poll only for the first wake.
            self.wake(now, is_notified=True)  # Any other wake has already reset the interval.

    def plan_shortcuts(
        self, poll: Poll, found: int, status: PollStatus | None, now: float, *, has_only_successors: bool
    ) -> None:
        """Call this after ``learn()``, with the number of claimed jobs."""
        if poll.is_woken:
            self._shortcuts.learn_wake(has_found_one=found == 1 and not (status and status.limited))
        is_waiting = (
            self.next_poll_at <= now or self._is_woken or self.limits.awaits_token or not status or status.busy_keys
        )
        has_no_other_work = has_only_successors and not (is_waiting or self.batches_sequences or self.bounds.is_slow)
        if self._shortcuts.learn_successors(now, has_no_other_work=has_no_other_work):
            self._await_successors(now)

    def learn_shortcut(self, poll: Poll, claims: list[ClaimedJob], now: float, *, is_hit: bool) -> None:
        """Like ``learn()``, for a poll with a ``shortcut``."""
        if not is_hit:
            self._shortcuts.learn_miss(now)
            self._is_woken |= poll.is_woken
            self.is_empty, self.next_poll_at = False, now
        elif poll.shortcut is Shortcut.SUCCESSORS:
            self._await_successors(now)
        else:
            self.learn(poll, claims, None, now)
            self.expect(now + LOOKAHEAD_SECONDS)

    def _await_successors(self, now: float) -> None:
        """Set the timer for a general poll. The acknowledgement of a job with a key causes a poll before that."""
        self.next_poll_at = (
            now if self._is_woken else min(now + min(SUCCESSOR_SECONDS, self._poll_max), self._next_due_at)
        )

    def back_off(self, poll: Poll, promotion: Promotion | None, now: float) -> None:
        """Wait after a poll that got no permit. Wakes don't shorten the wait, because other workers are claiming."""
        if promotion is not None:
            self._learn_promotion(poll, promotion, now)
        self._ignores_wakes = True
        self.next_poll_at = now + self._refusals.next_seconds()

    def yield_to_backlog(self, pollers: Iterable["QueuePoller"], claim_seconds: float, now: float) -> None:
        """Wait after a slow poll that found nothing, if the queue is full of jobs for another of the ``pollers``."""
        is_wasted = self._is_idle and claim_seconds > _SLOW_SEARCH_SECONDS
        if is_wasted and any(other.queue_id == self.queue_id and not other._was_short for other in pollers):
            self._ignores_wakes = True
            self.next_poll_at = now + min(claim_seconds / _SEARCH_SHARE, self._poll_max)

    def learn_search(self, skipped: SkippedJobs) -> None:
        """Record the result of a poll's search below the lower bound."""
        self.bounds.learn_search(skipped)
        if skipped.has_overdue:
            self._promote_head_at, self._next_due_at = -math.inf, 0.0

    def _learn_bounds(self, poll: Poll, claims: list[ClaimedJob], status: PollStatus | None) -> None:
        if poll.skipped_type_ids:
            return
        if status and (status.limited or poll.fair_turn or not claims):
            # Jobs that were found but not claimed must stay above the bound.
            orders, found, seconds = status.first_orders or {}, max(status.limited, len(claims)), status.claim_seconds
        elif claims:
            orders, found = {"0": claims[-1].claim_order}, len(claims)
            seconds = min(claim.claim_seconds for claim in claims)
        else:
            return
        seconds -= found * (_SECONDS_PER_PREFETCHED_JOB if poll.is_prefetch else _SECONDS_PER_JOB)
        if status and status.without_slot and poll.start.is_head:
            seconds *= 2  # Use bounds sooner: without prefetching, every slot waits for each claim.
        self.bounds.learn(poll.start, Reach(orders, found, seconds, is_urgent=bool(claims) and claims[-1].priority > 0))

    def _learn_status(self, poll: Poll, claims: list[ClaimedJob], status: PollStatus, now: float) -> None:
        token_at = self.limits.learn(status, claims, now, has_skipped=bool(poll.skipped_type_ids))
        if token_at <= now and poll.admits and self.bounds.is_slow:
            token_at = now + _TIMER_SECONDS
        self.next_poll_at = min(self.next_poll_at, token_at)
        self.needs_free_slot = self.needs_free_slot or status.without_slot > 0
        is_wrong_poll = status.is_fair != bool(poll.fair_turn) or (status.limited and not poll.admits)
        # A fair claim doesn't fill its batch when a tenant has fewer jobs than its share.
        # Jobs without a slot are claimed as soon as one is free. Until then, needs_free_slot prevents polls.
        if is_wrong_poll or self.limits.is_parking or status.without_slot or (status.is_fair and claims):
            self.next_poll_at = now
        elif status.busy_keys:
            self._pause = self._poll_min
            self.next_poll_at = min(self.next_poll_at, now + self._poll_min)

    def _learn_promotion(self, poll: Poll, promotion: Promotion, now: float) -> None:
        self._promoted_at = now
        due_in = promotion.next_due_seconds
        self._next_due_at = (
            now if promotion.moved + promotion.postponed >= poll.batch else math.inf if due_in is None else now + due_in
        )
        if promotion.moved:
            self._may_have_older_jobs = True
            self._promoted_to = max(self._promoted_to, promotion.promoted_to or NO_LOWER_BOUND)

    def _next_spread(self, *, found_nothing: bool) -> float:
        if found_nothing:
            return min(max(self._spread * 2, _FIRST_SPREAD_SECONDS), _MAX_SPREAD_SECONDS)
        return self._spread / 2 if self._spread > _FIRST_SPREAD_SECONDS else 0.0

    def _plan_next_poll(self, poll: Poll, found: int, now: float) -> None:
        # Frequent polls pay only if jobs come without a notification, or faster than one per poll.
        if found and (not poll.is_woken or found * self._poll_min > now - self._polled_at):
            self._pause = self._poll_min
        self._polled_at = now
        if found >= poll.batch:
            self.next_poll_at = now
            return
        jitter = 0.75 + random.random() / 2  # noqa: S311 - against herds, not a secret
        self.next_poll_at = min(now + self._pause * jitter, self._next_due_at)
        self._pause = min(self._pause * 2, self._poll_max)
        if not poll.start.is_head:
            self.next_poll_at = min(self.next_poll_at, self.bounds.next_check_at)
