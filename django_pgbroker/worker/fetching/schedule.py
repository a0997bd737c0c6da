"""Decide when to poll one queue. ``waking.schedule`` has the rules for a queue that several workers share.

A poll is a *claim*, or a much cheaper *check* that only counts the waiting jobs. The rules read no clock and run no
query. Times are monotonic seconds.
"""

import math
import random
from typing import NamedTuple

#: For this long after a notification, new jobs are assumed to be notified too, so frequent polls would gain nothing.
NOTIFIED_SECONDS = 1.0

#: Once this many more notifications were for other workers' jobs than for its own, a worker checks before it claims.
_EMPTY_WAKES = 3


class Share(NamedTuple):
    """Claim ``jobs``, and pass on the rest of ``total`` (``None``: not counted). ``is_late``: nobody responded."""

    jobs: int
    total: int | None = 0
    is_late: bool = False


class PollSchedule:
    """Claim when there are probably jobs. Otherwise check, at an interval that doubles up to ``max_seconds``."""

    def __init__(self, min_seconds: float, max_seconds: float) -> None:
        self.min_seconds, self.max_seconds, self.interval = min_seconds, max_seconds, min_seconds
        self.claim_at, self._check_at = 0.0, math.inf
        #: Whether jobs were announced since the last poll began, which may not have seen them.
        self.is_woken = False
        #: An empty check sets it above the threshold, so that one job of its own doesn't end the checks.
        self._empty_wakes = 0
        self._claimed_at = self._backs_off_until = -math.inf

    @property
    def next_poll_at(self) -> float:
        return max(min(self.claim_at, self._check_at), self._backs_off_until)

    @property
    def expects_one_job(self) -> bool:
        """Whether a claim of one job could replace the next check."""
        return False

    def needs_check(self, now: float, *, may_be_early: bool = False) -> bool:
        """Return whether a check is due. An early one lets all queues share a statement."""
        is_due = self.next_poll_at <= now or (may_be_early and self._check_at <= now + self.interval / 2)
        return is_due and self._backs_off_until <= now < self.claim_at

    def plan_claim(self, at: float) -> None:
        self.claim_at = min(self.claim_at, at)

    def set_claim(self, at: float) -> None:
        """Claim at exactly this time, even if jobs are notified before."""
        self.claim_at = self._backs_off_until = at

    def wake(self, now: float, *, is_notified: bool) -> None:
        if is_notified and self._empty_wakes >= _EMPTY_WAKES:
            self._check_at = now
        else:
            self.plan_claim(now)
        self.is_woken = True
        self.interval = max(self.min_seconds, min(self.interval, NOTIFIED_SECONDS if is_notified else 0))

    def expect(self, due_at: float) -> None:
        """Make sure that some worker polls when a job becomes due."""
        self.plan_claim(due_at)

    def expect_more(self, now: float) -> None:
        """Record that a claim of one job has left another behind."""
        self.plan_claim(now)

    def expect_share(self, share: Share, now: float) -> None:
        """Claim without a check."""
        self.set_claim(now)

    def learn_check(self, jobs: int, since: float, now: float, *, held: int, jitter: float) -> None:
        """Record that ``jobs`` are waiting, the oldest from ``since``, while the pool holds ``held`` jobs."""
        self._plan_check(now, jitter)
        if jobs:
            self.plan_claim(now)
        elif self.is_woken:
            self.is_woken, self._empty_wakes = False, _EMPTY_WAKES + 1

    def begin_claim(self, now: float, *, skips_check: bool = False) -> Share | None:
        """Return the share to claim, or ``None`` for all the jobs that fit."""
        self.is_woken, self._check_at = False, math.inf
        return None

    def learn_claim(
        self, share: Share | None, found: int, now: float, *, was_woken: bool, is_full: bool, must_repeat: bool
    ) -> None:
        """Record a claim. ``must_repeat`` means that another one may find more jobs, even if the batch was short."""
        # Frequent polls pay only if jobs come without a notification, or faster than one per poll.
        is_stream = found * self.min_seconds > now - self._claimed_at
        if is_stream or (found and not was_woken):
            self.interval = self.min_seconds
        if was_woken:
            self._empty_wakes = max(self._empty_wakes - 1, 0) if found else min(self._empty_wakes + 1, _EMPTY_WAKES)
        self._claimed_at = now
        self._plan_check(now, random.random())  # noqa: S311 - no secret
        self.end_claim(now if is_full or must_repeat else self._check_at if is_stream else math.inf, now)

    def end_claim(self, next_at: float, now: float) -> None:
        self.claim_at, self._backs_off_until = now if self.is_woken else next_at, -math.inf

    def _plan_check(self, now: float, jitter: float) -> None:
        self._check_at = now + self.interval * (0.75 + jitter / 2)
        self.interval = min(self.interval * 2, self.max_seconds)
