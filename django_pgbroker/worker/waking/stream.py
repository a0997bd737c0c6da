"""Recognize a *stream*: frequent notifications that each stand for several jobs.

A busy producer sends one notification for many jobs. The rotation already spreads those batches over the workers, so
counting and splitting each one again would only add queries. In a stream, a responder therefore claims without a check.
It takes up to a few times the usual batch. If it gets that many, this is a burst, which is shared as usual.
"""

import math

from django_pgbroker.worker.fetching.schedule import NOTIFIED_SECONDS, Share

#: Notifications form a stream if the mean time between them is shorter. The newest has this weight in the mean.
_MAX_GAP_SECONDS = 0.05
_SMOOTHING = 0.15

#: This multiple of the usual number of jobs counts as a burst.
_BURST_FACTOR = 3
_MAX_USUAL_JOBS = 100


class Stream:
    """The recent notifications of one queue, whichever worker they were for, and the jobs that this worker found."""

    def __init__(self) -> None:
        self._notified_at: float | None = None
        self._mean_gap = NOTIFIED_SECONDS
        self._usual_jobs = 0
        self._follows_at: float | None = None

    @property
    def is_flowing(self) -> bool:
        return self._usual_jobs > 1 and self._mean_gap < _MAX_GAP_SECONDS

    @property
    def share(self) -> Share:
        """The jobs to claim without counting them first."""
        return Share(_BURST_FACTOR * self._usual_jobs, total=None)

    @property
    def follows_at(self) -> float:
        return math.inf if self._follows_at is None else self._follows_at

    def is_notified(self, now: float) -> bool:
        """Return whether notifications are arriving, so that a new job probably has a responder."""
        return self._notified_at is not None and now - self._notified_at < NOTIFIED_SECONDS

    def learn_notification(self, at: float) -> None:
        """A timer that fires late counts from its due time, which can be before the last notification."""
        gap = NOTIFIED_SECONDS if self._notified_at is None else min(abs(at - self._notified_at), NOTIFIED_SECONDS)
        self._mean_gap += _SMOOTHING * (gap - self._mean_gap)
        self._notified_at, self._follows_at = at, None

    def learn_count(self, jobs: int) -> None:
        """Record how many jobs this worker's check found as the responder."""
        self._usual_jobs, self._follows_at = min(jobs, _MAX_USUAL_JOBS), None

    def learn_claim(self, found: int) -> None:
        """The usual size falls slowly, or the batch after a small one would count as a burst."""
        self._usual_jobs = max(found, self._usual_jobs * 3 // 4, 1)

    def follow(self, at: float) -> None:
        """Claim again at this time, unless the next notification comes first. Jobs keep arriving between the two."""
        self._follows_at = at

    def take_due(self, now: float) -> Share | None:
        if self.follows_at > now:
            return None
        self._follows_at = None
        return self.share
