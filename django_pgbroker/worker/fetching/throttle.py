"""A rate limit of one worker. It claims a job only for a token, so the others stay available to any worker."""

import math
import random
import threading
from collections.abc import Iterable

from django_pgbroker.domain.records import ClaimedJob

#: A claim that is this late doesn't delay the next. A fast limit also claims this much time's worth of jobs at once.
_SLACK_SECONDS = 0.02


class Throttle:
    """A token bucket that starts full. The workers of several databases can share it. Times are monotonic seconds."""

    def __init__(self, per_second: float, burst: float = 1) -> None:
        self.limit = (per_second, burst)
        self.id = random.getrandbits(64)
        #: When the next token is available.
        self.ready_at = -math.inf
        self._interval = 1 / per_second
        self._saved_seconds = _SLACK_SECONDS + (burst - 1) * self._interval
        self._paid: set[tuple[int, int]] = set()
        self._lock = threading.Lock()

    def count_tokens(self, now: float) -> int:
        return max(math.floor(min(now - self.ready_at, self._saved_seconds) / self._interval) + 1, 0)

    def pay(self, claims: Iterable[ClaimedJob], now: float) -> None:
        """Take a token for each claim. If another database's worker was faster, some get none, and must not start."""
        with self._lock:
            for claim in list(claims)[: self.count_tokens(now)]:
                self.ready_at = max(self.ready_at, now - self._saved_seconds) + self._interval
                self._paid.add((claim.id, claim.lease_token))

    def is_paid(self, claim: ClaimedJob) -> bool:
        return (claim.id, claim.lease_token) in self._paid

    def settle(self, claim: ClaimedJob, *, has_started: bool) -> None:
        """Forget a finished claim. If its job didn't start, return its token."""
        with self._lock:
            if self.is_paid(claim) and not has_started:
                self.ready_at -= self._interval
            self._paid.discard((claim.id, claim.lease_token))
