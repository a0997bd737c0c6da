"""Decide when to poll a queue that several workers share, and for how many jobs. A chunk counts as one job."""

import math
import random
from collections.abc import Callable
from enum import IntEnum, auto
from typing import NamedTuple

from django_pgbroker.worker.fetching.schedule import NOTIFIED_SECONDS, PollSchedule, Share

#: A job is left to the worker that should claim it for this long.
GRACE_SECONDS = 0.2

#: Every worker with room checks this long after a notification or a due time, in case the responder has failed. It may
#: then wait for ``GRACE_SECONDS`` for helpers that have failed too, so the sum must stay below a second.
STANDBY_SECONDS = (0.55, 0.7)

#: Jobs that become due within this time of each other share one timer.
_TIMER_SECONDS = 0.02

#: Notifications form a stream if the mean time between them is shorter. The newest has this weight in the mean.
_STREAM_SECONDS = 0.05
_SMOOTHING = 0.15

#: In a stream, this multiple of the usual number of jobs counts as a burst, which is shared.
_BURST_FACTOR = 3
_MAX_USUAL_JOBS = 100


class State(IntEnum):
    """A worker's role in a queue. Up to ``RESPONDING``, each role includes the work of those before it."""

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


class Requests(NamedTuple):
    """The number of jobs to pass on, the seconds until a timer is needed, and whether a responder has failed."""

    jobs: int
    timer_seconds: float | None
    is_late: bool
    #: Whether a job was left behind, for which the next worker has to respond.
    needs_responder: bool


class SharedSchedule(PollSchedule):
    """At ``claim_at``, which is for backlogs and limits, it still claims all the jobs that fit.

    ``count_others`` returns how many other workers have a free slot.
    """

    def __init__(self, alone: PollSchedule, count_others: Callable[[], int]) -> None:
        super().__init__(alone.min_seconds, alone.max_seconds)
        self.claim_at, self.interval, self.is_woken = alone.claim_at, alone.interval, alone.is_woken
        self.state = State.RESPONDING if alone.is_woken else State.STANDBY
        self._count_others = count_others
        self._standby_seconds = random.uniform(*STANDBY_SECONDS)  # noqa: S311 - no secret
        self._notified_at, self._mean_gap = -math.inf, NOTIFIED_SECONDS
        #: The share to claim next, what the last one left for the other workers, and when.
        self._share = self._left = Share(0)
        self._left_at = math.inf
        self._needs_responder = False
        #: For a stream: how many jobs the last response found, and when to claim again.
        self._usual_jobs, self._follows_at = 0, math.inf
        #: The next due time: as this worker has learned it, as all workers know it, and again if this worker responds.
        self._due_at = self._timer_at = self.responds_at = math.inf

    @property
    def is_assigned(self) -> bool:
        """Whether the other workers rely on this one to poll."""
        return self.state >= State.HELPING

    @property
    def expects_one_job(self) -> bool:
        return self.state is State.RESPONDING and self._share.jobs == 1

    @property
    def next_poll_at(self) -> float:
        at = min(self.claim_at, self._check_at, self.responds_at, self._follows_at)
        return max(at if self.state is State.STANDBY else -math.inf, self._backs_off_until)

    def needs_check(self, now: float, *, may_be_early: bool = False) -> bool:
        return self.state is not State.CLAIMING and super().needs_check(now, may_be_early=may_be_early)

    # -------------------------------------------------------------------------------------------- events

    def wake(self, now: float, *, is_notified: bool) -> None:
        """Respond to at least one new job.

        A producer of many jobs sends one notification for several. The rotation already spreads such a stream over the
        workers, so splitting each batch again would only add claims.
        """
        is_stream = is_notified and self._usual_jobs > 1 and self.state is State.STANDBY
        self.assign(State.RESPONDING, now, self._share.jobs + 1)
        if is_stream and self._mean_gap < _STREAM_SECONDS:
            self.state, self._share = State.CLAIMING, Share(_BURST_FACTOR * self._usual_jobs, None)

    def assign(self, state: State, now: float, jobs: int = 0) -> None:
        """Record a notification that gives this worker a role."""
        self._mean_gap += _SMOOTHING * (min(abs(now - self._notified_at), NOTIFIED_SECONDS) - self._mean_gap)
        self._notified_at, self._follows_at = now, math.inf
        self._stand_by(now)
        if state is not State.STANDBY:
            self.state = min(max(state, self.state), State.RESPONDING)
            self._share, self.is_woken = Share(max(jobs, self._share.jobs)), True

    def expect(self, due_at: float) -> None:
        self._due_at = min(self._due_at, due_at)
        self._stand_by(due_at)

    def expect_more(self, now: float) -> None:
        """Don't check for it here: the job that is about to start could block or kill this worker first."""
        self._needs_responder = True

    def expect_share(self, share: Share, now: float) -> None:
        if self.state is State.STANDBY:
            self.state, self._share = State.CLAIMING, share

    def set_timer(self, due_at: float, now: float, *, is_own: bool) -> None:
        """Replace the queue's timer. Its responder finds any later due time again, so it keeps an earlier timer."""
        self.advance(now)
        if self.responds_at < due_at - _TIMER_SECONDS:
            return
        self._timer_at, self.responds_at = due_at, due_at if is_own else math.inf
        self._stand_by(due_at)

    def advance(self, now: float) -> None:
        """Fire the timers that are due."""
        if self._timer_at <= now:
            self.assign(State.RESPONDING if self.responds_at <= now else State.STANDBY, self._timer_at)
            self._timer_at = self.responds_at = math.inf
        if self._follows_at <= now:
            self._follows_at = math.inf
            self.expect_share(Share(_BURST_FACTOR * self._usual_jobs, None), now)

    def regroup(self, now: float) -> None:
        """Record that workers have joined or left. One that has left may have had the timer, or a job to claim."""
        self._timer_at = self.responds_at
        self._stand_by(now)

    def clear_role(self) -> None:
        self.state, self._share, self.is_woken = State.STANDBY, Share(0), False

    def _stand_by(self, since: float) -> None:
        self._check_at = min(self._check_at, since + self._standby_seconds)

    # -------------------------------------------------------------------------------------------- polls

    def learn_check(self, jobs: int, since: float, now: float, *, held: int, jitter: float) -> None:
        state, assigned = self.state, self._share.jobs
        self.clear_role()
        self._plan_check(now, jitter)
        if state is State.RESPONDING:
            self._usual_jobs, self._follows_at = min(jobs, _MAX_USUAL_JOBS), math.inf
        if not jobs or since > self._left_at:
            self._left_at = math.inf
        if not jobs:
            return
        if now >= self._left_at + GRACE_SECONDS:  # No helper has claimed the jobs that this worker left.
            self._left_at, self.claim_at = math.inf, now
        elif state is State.STANDBY and self._is_notified(now) and now - since < GRACE_SECONDS:
            self._stand_by(since)
        elif state is State.HELPING:
            self.expect_share(Share(min(assigned, jobs)), now)
            self._left_at = min(self._left_at, now) if jobs > assigned else math.inf
        else:
            even = math.ceil((jobs + held) / (1 + self._count_others())) - held
            self.expect_share(Share(min(max(even, assigned, 1), jobs), jobs, state is State.STANDBY), now)
        self._check_at = min(self._check_at, self._left_at + GRACE_SECONDS)

    def begin_claim(self, now: float, *, skips_check: bool = False) -> Share | None:
        share = self._share if self.claim_at > now and (skips_check or self.state is State.CLAIMING) else None
        self.clear_role()
        if not share and self._check_at <= now:
            self._plan_check(now, random.random())  # noqa: S311 - no secret
            if self._is_notified(now):  # Unlike the check that it replaces, this claim may skip scheduled jobs.
                self._stand_by(now)
        return share

    def learn_claim(
        self, share: Share | None, found: int, now: float, *, was_woken: bool, is_full: bool, must_repeat: bool
    ) -> None:
        if share is None:
            self.end_claim(now if is_full or must_repeat else math.inf, now)
        elif share.total is None:
            self._usual_jobs = max(found, self._usual_jobs * 3 // 4, 1)
            if is_full or must_repeat:
                self.assign(State.RESPONDING, now)
            elif found > 1:  # Follow the stream until the next notification, which is for another worker.
                self._follows_at = now + self.min_seconds
        elif found < share.jobs and must_repeat and self.state is State.STANDBY:
            self.expect_share(Share(share.jobs - found, share.total - found, share.is_late), now)
        elif found:
            # Jobs are only passed on after a full batch, because a limit may block all the others.
            left = max(share.total - found, 0) if is_full else 0
            self._left = Share(left, is_late=share.is_late and self._is_notified(now))
            if is_full and found < share.jobs:
                self.plan_claim(now)
            if share.is_late and not self._is_notified(now):  # More jobs may come without a notification.
                self.interval = self.min_seconds
                self._check_at = min(self._check_at, now + self.interval)

    def end_claim(self, next_at: float, now: float) -> None:
        self.claim_at, self._backs_off_until = next_at, -math.inf

    def take_requests(self, now: float) -> Requests | None:
        """Return what to tell the other workers, which the caller must do now."""
        (jobs, _, is_late), self._left, seconds = self._left, Share(0), None
        if jobs:
            self._left_at = min(self._left_at, now)
            self._check_at = min(self._check_at, self._left_at + GRACE_SECONDS)
        if self.claim_at > now and not self.is_assigned:  # Otherwise the next poll may still change the due time.
            due_at, self._due_at = max(self._due_at, now + _TIMER_SECONDS), math.inf
            if due_at < self._timer_at - _TIMER_SECONDS:
                self.set_timer(due_at, now, is_own=True)  # The message moves it to the next worker.
                seconds = due_at - now
        requests, self._needs_responder = Requests(jobs, seconds, is_late, self._needs_responder), False
        return requests if any(requests) else None

    def _is_notified(self, now: float) -> bool:
        return now - self._notified_at < NOTIFIED_SECONDS
