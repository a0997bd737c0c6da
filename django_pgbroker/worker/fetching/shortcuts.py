"""Predict when one small statement can replace a general poll.

The statements in ``store/shortcuts.sql`` check their own conditions, and claim nothing if the prediction was wrong. A
general poll follows such a *miss* at once, so it only costs time.
"""

import math
from enum import StrEnum

#: ``claim_only_job`` is used after this many wakes in a row have each found one ordinary job.
_SINGLE_WAKES = 3

#: It doesn't report the next scheduled job. So it requires that none is due in this time, and a general poll follows.
LOOKAHEAD_SECONDS = 1.0

#: ``claim_successors`` is used for this long after a general poll. Only those park jobs and move the keys' bounds.
SUCCESSOR_SECONDS = 0.5
_PAUSE_AFTER_MISS_SECONDS = 1.0


class Shortcut(StrEnum):
    """The values are the names of statements."""

    ONLY_JOB = "claim_only_job"
    SUCCESSORS = "claim_successors"


class Shortcuts:
    """The predictions for one queue poller. Times are monotonic seconds."""

    def __init__(self, wakes_left: int = _SINGLE_WAKES) -> None:
        self._wakes_left = wakes_left
        self._successors_from = self._successors_until = -math.inf

    @property
    def expects_one_job(self) -> bool:
        return not self._wakes_left

    def choose(self, now: float, *, is_woken: bool, admits: bool) -> Shortcut | None:
        if is_woken:
            self._successors_until = -math.inf
            return None if admits or self._wakes_left else Shortcut.ONLY_JOB
        return Shortcut.SUCCESSORS if now < self._successors_until else None

    def learn_wake(self, *, has_found_one: bool) -> None:
        self._wakes_left = max(self._wakes_left - 1, 0) if has_found_one else _SINGLE_WAKES

    def learn_successors(self, now: float, *, has_no_other_work: bool) -> bool:
        """Record a general poll, and return whether the next polls will claim only successors."""
        is_used = has_no_other_work and now >= self._successors_from
        self._successors_until = now + SUCCESSOR_SECONDS if is_used else -math.inf
        return is_used

    def learn_miss(self, now: float) -> None:
        self._wakes_left = _SINGLE_WAKES
        self._successors_from, self._successors_until = now + _PAUSE_AFTER_MISS_SECONDS, -math.inf
