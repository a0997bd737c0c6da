"""Choose the statements for each claim from one queue. Its ``PollSchedule`` decides when to poll."""

import math
from collections.abc import Iterable
from dataclasses import KW_ONLY, InitVar, dataclass
from enum import Enum, auto
from typing import NamedTuple

from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.records import ClaimedJob, PollStatus, Promotion
from django_pgbroker.runtime.clocks import BackoffTimer
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.claim import ANY_SUSPICION, NO_LOWER_BOUND, FairTurn
from django_pgbroker.store.claim_bounds import SkippedJobs
from django_pgbroker.store.waiting_jobs import NO_BUDGET
from django_pgbroker.store.waking import MAX_COUNTED, QueueCheck
from django_pgbroker.worker.fetching.bounds import ClaimBounds, Reach, Start
from django_pgbroker.worker.fetching.limit_mode import LimitMode
from django_pgbroker.worker.fetching.schedule import PollSchedule, Share
from django_pgbroker.worker.fetching.shortcuts import LOOKAHEAD_SECONDS, SUCCESSOR_SECONDS, Shortcut, Shortcuts
from django_pgbroker.worker.fetching.throttle import Throttle

#: Scheduled jobs are promoted at least this often.
_PROMOTE_SECONDS = 1.0

#: Jobs can commit late, so a promotion starts this far below the last one, and this often from the beginning.
_PROMOTE_MARGIN_SECONDS = 1.0
_PROMOTE_HEAD_SECONDS = 10.0

#: A slower check is followed by a claim, which finds out whether the queue needs a lower bound.
_SLOW_CHECK_SECONDS = 0.01

#: Stands for more jobs than a check counts.
_BACKLOG = 10**9

#: No limit on the number of jobs in a claim.
ANY_NUMBER = 10**9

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
    skipped_type_ids: frozenset[int] = frozenset()
    needs_permit: bool = False
    is_prefetch: bool = False
    #: Whether ``begin`` counts slots that are still busy. See ``Fetcher.can_claim_early()``.
    is_early: bool = False
    #: A shortcut looks for scheduled jobs from this time.
    due_lower_bound: float | None = None
    shortcut: Shortcut | None = None
    #: If set, the poll leaves jobs for other workers, and promotes ``spare`` more than it claims.
    share: Share | None = None
    spare: int = 0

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
    def takes_first(self) -> bool:
        """Whether a shortcut may take the first of two jobs, because that is all of this responder's share."""
        return self.share is not None and self.batch == 1

    @property
    def covers_queue(self) -> bool:
        """Whether the poll can find any due job: it looks for scheduled jobs and claims without a lower bound."""
        return self.start.is_head and self.promote_lower_bound is not None and not self.share


class Batch(Enum):
    """How much of its batch the last claim filled."""

    EMPTY = auto()
    SHORT = auto()
    FULL = auto()


@dataclass
class Promotions:
    """When a queue's scheduled jobs must be promoted, and from which lower bound. ``reached`` is an epoch time."""

    due_at: float = 0.0
    checked_at: float = 0.0
    head_at: float = -math.inf
    reached: float = NO_LOWER_BOUND
    #: The earliest due time that was announced since the last poll began. That poll's result may not include it.
    expected_at: float = math.inf

    def expect(self, due_at: float) -> None:
        self.due_at, self.expected_at = min(self.due_at, due_at), min(self.expected_at, due_at)

    def choose_bound(self, now: float, *, may_read_head: bool) -> float:
        if now - self.head_at < (_PROMOTE_HEAD_SECONDS if may_read_head else math.inf):
            return self.reached - _PROMOTE_MARGIN_SECONDS
        self.head_at = now
        return NO_LOWER_BOUND

    def learn(self, due_seconds: float | None, now: float) -> None:
        self.checked_at, self.due_at = (
            now,
            min(self.expected_at, math.inf if due_seconds is None else now + due_seconds),
        )

    def expect_overdue(self) -> None:
        self.head_at, self.due_at = -math.inf, 0.0


@dataclass(eq=False)
class QueuePoller:
    """The claims from one queue, for the job types of one pool. Times are monotonic seconds.

    ``job_type_ids`` and their ``versions`` are PostgreSQL array literals. ``retry_share`` limits the share of retries
    in a promotion while new jobs wait. ``chunk`` is the number of jobs per handler call. With
    ``chunk_wait_seconds``, a poll gathers one call. With ``batches_sequences``, the handler can take consecutive jobs
    of a sequence in one call. With a ``throttle``, a poll waits for a token, and claims one job for each.
    """

    name: str
    weight: int
    queue_id: int
    poll_min_seconds: InitVar[float]
    poll_max_seconds: InitVar[float]
    _: KW_ONLY
    kind: ExecutorKind = ExecutorKind.THREAD
    job_type_ids: str = "{}"
    versions: str = "{}"
    retry_share: float = NO_BUDGET
    chunk: int = 1
    chunk_wait_seconds: float | None = None
    is_fair: InitVar[bool] = False
    batches_sequences: bool = False
    throttle: Throttle | None = None

    def __post_init__(self, poll_min_seconds: float, poll_max_seconds: float, is_fair: bool) -> None:
        self.schedule = PollSchedule(poll_min_seconds, poll_max_seconds)
        self.limits = LimitMode(is_fair=is_fair)
        self.bounds = ClaimBounds()
        self._promotions = Promotions()
        self.shortcuts = Shortcuts()
        self._refusals = BackoffTimer(_FIRST_REFUSED_SECONDS, _MAX_REFUSED_SECONDS)
        self.last_batch = Batch.EMPTY
        self._prefetch_from = self._prefetch_until = -math.inf
        self._may_have_older_jobs = self.is_empty = self.needs_free_slot = False
        #: Whether an operator paused the queue on this worker.
        self.is_paused = False

    @property
    def next_poll_at(self) -> float:
        return max(self.schedule.next_poll_at, self.throttle.ready_at if self.throttle else -math.inf)

    @property
    def gathers_chunks(self) -> bool:
        return self.chunk_wait_seconds is not None

    def wake(self, now: float, *, is_notified: bool = False) -> None:
        self.schedule.wake(now, is_notified=is_notified)

    def resume(self, now: float) -> None:
        self.is_paused = False
        self.schedule.set_claim(now)
        self.wake(now)

    def expect(self, due_at: float) -> None:
        """Record that a job becomes due at this time."""
        self._promotions.expect(due_at)
        self.schedule.expect(due_at)

    def needs_check(self, now: float, *, may_be_early: bool = False) -> bool:
        """Return whether the next poll is a check. If the head is slow, a bounded claim replaces it."""
        if self.throttle and now < self.throttle.ready_at:
            return False
        is_due = self.schedule.needs_check(now, may_be_early=may_be_early)
        return is_due and not (self.bounds.is_slow or self._can_skip_check(now))

    def needs_claim(self, now: float) -> bool:
        return self.next_poll_at <= now and not self.needs_check(now)

    def _can_skip_check(self, now: float) -> bool:
        """Return whether a responder can skip its check, because ``claim_only_job`` will probably succeed."""
        is_single = self.schedule.expects_one_job and self.shortcuts.expects_one_job and not self.limits.admits(now)
        return is_single and self._allows_shortcut(now + LOOKAHEAD_SECONDS)

    def _allows_shortcut(self, until: float) -> bool:
        return until < self._promotions.due_at and not (self.bounds.is_slow or self.limits.awaits_token)

    def poll(self, room: int, now: float, begin: int | None = None, max_jobs: int = ANY_NUMBER) -> Poll:
        """Return a claim for up to ``room`` handler calls, of which ``begin`` (by default all) have a free slot."""
        if self.throttle:
            room = min(room, max(self.throttle.count_tokens(now), 1))
        if self.gathers_chunks:
            room = 1
        promotions, admits = self._promotions, self.limits.admits(now)
        skips_check = self._can_skip_check(now) and begin != 0
        is_woken = self.schedule.is_woken
        may_have_older_jobs = is_woken or self._may_have_older_jobs
        self._may_have_older_jobs = False
        promotions.expected_at = math.inf
        share = self.schedule.begin_claim(now, skips_check=skips_check)
        batch = min(room, share.jobs if share else room) * self.chunk
        batch = min(batch, max_jobs)
        begin = batch if begin is None else min(begin * self.chunk, batch)
        poll = Poll(self, batch, begin, Start(), None, is_woken, share=share, spare=room * self.chunk - batch)
        shortcut = None if share and not skips_check else self.shortcuts.choose(now, is_woken=is_woken, admits=admits)
        if shortcut and begin and self._allows_shortcut(now):
            return poll._replace(due_lower_bound=promotions.reached - _PROMOTE_MARGIN_SECONDS, shortcut=shortcut)
        start = self.bounds.choose(now, is_idle=self.last_batch is Batch.EMPTY, may_have_older_jobs=may_have_older_jobs)
        is_promotion_due = is_woken or now >= min(promotions.due_at, promotions.checked_at + _PROMOTE_SECONDS)
        # A sweep also finds overdue jobs.
        bound = promotions.choose_bound(now, may_read_head=not self.bounds.uses_sweeps) if is_promotion_due else None
        fair_turn, skipped = self.limits.next_turn(), self.limits.take_skipped_types()
        is_backlog = self.last_batch is Batch.FULL and batch >= _LARGE_BATCH and not (admits or fair_turn or share)
        can_prefetch = self._prefetch_from <= now < self._prefetch_until and start.job_ids == "{}" and not start.search
        is_prefetch = is_backlog and begin == 0 and can_prefetch
        return poll._replace(
            start=start,
            promote_lower_bound=bound,
            admits=admits,
            scan=batch if skipped else self.limits.scan(batch, now, gathers_chunks=self.gathers_chunks),
            fair_turn=fair_turn,
            skipped_type_ids=skipped,
            needs_permit=is_backlog,
            is_prefetch=is_prefetch,
        )

    def learn_check(self, check: QueueCheck, now: float, *, held: int = 0, jitter: float = 0.5) -> None:
        """Record the result of a check. The keyword arguments are those of ``PollSchedule.learn_check()``."""
        token_at = math.inf if check.token_seconds is None else now + check.token_seconds
        count = max(check.pending + check.due, token_at <= now)
        self._promotions.expected_at = math.inf
        self._promotions.learn(check.due_seconds, now)
        due_at = min(self._promotions.due_at, token_at if token_at > now else math.inf)
        if check.due:
            self._promotions.expect_overdue()
        if token_at <= now or (count and self.limits.has_seen_limited_jobs):
            self.limits.expect_limited_jobs(now)
        if self.schedule.expects_one_job:
            self.shortcuts.learn_wake(has_found_one=check.pending == count == 1)
        self.bounds.learn_check(check.seconds)
        self.is_empty = not count
        # A job behind a backlog of other types has no known age, and may be old.
        is_hidden = check.pending and check.waited_seconds is None
        since = -math.inf if is_hidden else min(now - (check.waited_seconds or 0.0), token_at)
        jobs = _BACKLOG if count >= MAX_COUNTED else math.ceil(count / self.chunk)
        self.schedule.learn_check(jobs, since, now, held=held, jitter=jitter)
        self.schedule.expect(due_at)
        if not count:
            self.last_batch = Batch.EMPTY
            if check.seconds > _SLOW_CHECK_SECONDS:
                self.schedule.plan_claim(now)

    def learn(
        self,
        poll: Poll,
        claims: list[ClaimedJob],
        promotion: Promotion | None,
        now: float,
        status: PollStatus | None = None,
    ) -> None:
        """Record the result of a claim, and schedule the next poll."""
        schedule, promotions = self.schedule, self._promotions
        self._refusals.reset()
        if promotion is not None:
            self._learn_promotion(poll, promotion, now)
        self._learn_bounds(poll, claims, status)
        if claims:
            self.needs_free_slot = claims[0].left_behind > 0
        is_full = len(claims) >= poll.batch
        self.last_batch = Batch.FULL if is_full and not poll.share else Batch.SHORT if claims else Batch.EMPTY
        self.is_empty = not claims and (poll.start.is_head or self.bounds.uses_sweeps)
        must_repeat, token_at = self._learn_status(poll, claims, status, now) if status else (False, math.inf)
        must_repeat |= promotions.due_at <= now
        if poll.is_prefetch and not is_full:
            self.is_empty, must_repeat, self._prefetch_from = False, True, now + _GENERAL_CLAIM_SECONDS
        found = math.ceil(len(claims) / self.chunk) if poll.share else len(claims)
        schedule.learn_claim(poll.share, found, now, was_woken=poll.is_woken, is_full=is_full, must_repeat=must_repeat)
        if promotions.due_at > now:
            schedule.expect(promotions.due_at)
        # The worker that got the last token also waits for the next, which is more exact than a shared timer.
        (schedule.plan_claim if claims else schedule.expect)(token_at)
        if status and status.busy_keys:
            schedule.plan_claim(now + schedule.min_seconds)
        if not poll.start.is_head:
            schedule.plan_claim(self.bounds.next_check_at)

    def plan_shortcuts(
        self, poll: Poll, found: int, status: PollStatus | None, now: float, *, has_only_successors: bool
    ) -> None:
        """Call this after ``learn()``, with the number of claimed jobs."""
        if poll.is_woken:
            self.shortcuts.learn_wake(has_found_one=found == 1 and not (status and status.limited))
        is_waiting = self.next_poll_at <= now or self.limits.awaits_token or not status or status.busy_keys
        has_no_other_work = has_only_successors and not (is_waiting or self.batches_sequences or self.bounds.is_slow)
        if self.shortcuts.learn_successors(now, has_no_other_work=has_no_other_work):
            self._await_successors(now)

    def learn_shortcut(self, poll: Poll, claims: list[ClaimedJob], now: float, *, is_hit: bool) -> None:
        """Like ``learn()``, for a poll with a ``shortcut``."""
        if not is_hit:
            self.shortcuts.learn_miss(now)
            self.is_empty = False
            if poll.is_woken:
                self.wake(now, is_notified=True)
            if not poll.share:
                self.schedule.plan_claim(now)
        elif poll.shortcut is Shortcut.SUCCESSORS:
            self._await_successors(now)
        else:
            self.learn(poll, [claims[0]._replace(left_behind=0)], None, now)
            if claims[0].left_behind:
                self.schedule.expect_more(now)
            if not poll.share:  # Otherwise a standby check comes sooner.
                self.expect(now + LOOKAHEAD_SECONDS)

    def _await_successors(self, now: float) -> None:
        """Set the timer for a general poll. The acknowledgement of a job with a key causes a poll before that."""
        self.schedule.end_claim(
            min(now + SUCCESSOR_SECONDS, now + self.schedule.max_seconds, self._promotions.due_at), now
        )

    def back_off(self, poll: Poll, promotion: Promotion | None, now: float) -> None:
        """Wait after a poll that got no permit. Wakes don't shorten the wait, because other workers are claiming."""
        if promotion is not None:
            self._learn_promotion(poll, promotion, now)
        self.schedule.set_claim(now + self._refusals.next_seconds())

    def yield_to_backlog(self, pollers: Iterable["QueuePoller"], claim_seconds: float, now: float) -> None:
        """Wait after a slow poll that found nothing, if the queue is full of jobs for another of the ``pollers``."""
        is_wasted = self.last_batch is Batch.EMPTY and claim_seconds > _SLOW_SEARCH_SECONDS
        if is_wasted and any(other.queue_id == self.queue_id and other.last_batch is Batch.FULL for other in pollers):
            self.schedule.set_claim(now + min(claim_seconds / _SEARCH_SHARE, self.schedule.max_seconds))

    def learn_search(self, skipped: SkippedJobs) -> None:
        """Record the result of a poll's search below the lower bound."""
        self.bounds.learn_search(skipped)
        if skipped.has_overdue:
            self._promotions.expect_overdue()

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

    def _learn_status(self, poll: Poll, claims: list[ClaimedJob], status: PollStatus, now: float) -> tuple[bool, float]:
        """Return whether to claim again although the batch was short, and when a rate limit has its next token."""
        self._prefetch_until = now + _GENERAL_CLAIM_SECONDS
        token_at = self.limits.learn(status, claims, now, has_skipped=bool(poll.skipped_type_ids))
        if token_at <= now and poll.admits and self.bounds.is_slow:
            token_at = now + _TIMER_SECONDS
        self.needs_free_slot = self.needs_free_slot or status.without_slot > 0
        is_wrong_poll = status.is_fair != bool(poll.fair_turn) or (status.limited and not poll.admits)
        # A fair claim doesn't fill its batch when a tenant has fewer jobs than its share, nor does a partial chunk.
        # Jobs without a slot are claimed as soon as one is free. Until then, needs_free_slot prevents polls.
        is_short = claims and (status.is_fair or self.gathers_chunks)
        has_more = is_wrong_poll or self.limits.is_parking or status.without_slot or is_short
        return bool(has_more), token_at

    def _learn_promotion(self, poll: Poll, promotion: Promotion, now: float) -> None:
        has_more = promotion.moved + promotion.postponed >= poll.batch + poll.spare
        self._promotions.learn(0.0 if has_more else promotion.next_due_seconds, now)
        if promotion.moved:
            self._may_have_older_jobs = True
            self._promotions.reached = max(self._promotions.reached, promotion.promoted_to or NO_LOWER_BOUND)
