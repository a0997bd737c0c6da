"""The one timer that the workers of a queue share for its next scheduled job.

No notification is sent when a job becomes due. If each worker that knows the time polled then, all but one would find
nothing. So the worker that learns of an earlier due time announces it, and the rotation chooses the timer's owner. When
the timer fires, it counts as a notification: the owner responds, and the others stand by.
"""

import math
from typing import NamedTuple

#: Jobs that become due within this time of each other share one timer.
_SHARED_SECONDS = 0.02


class Alarm(NamedTuple):
    """An announced due time, and whether this worker responds to it."""

    at: float
    is_own: bool


class Timer:
    """Only the earliest due time needs a timer, because the response to it finds the next one."""

    def __init__(self) -> None:
        self._alarm: Alarm | None = None
        #: The earliest due time that this worker has learned and may still have to announce.
        self._learned_at: float | None = None

    @property
    def responds_at(self) -> float:
        return self._alarm.at if self._alarm and self._alarm.is_own else math.inf

    def learn(self, due_at: float) -> None:
        self._learned_at = due_at if self._learned_at is None else min(self._learned_at, due_at)

    def take_announcement(self, now: float) -> float | None:
        """Return the due time to announce, if one is clearly earlier than the time that all workers know."""
        learned_at, self._learned_at = self._learned_at, None
        if learned_at is None:
            return None
        due_at = max(learned_at, now + _SHARED_SECONDS)
        known_at = self._alarm.at if self._alarm else math.inf
        return due_at if due_at < known_at - _SHARED_SECONDS else None

    def set(self, alarm: Alarm) -> bool:
        """Apply an announcement, and return whether it took effect. An owner keeps its earlier alarm."""
        if self.responds_at < alarm.at - _SHARED_SECONDS:
            return False
        self._alarm = alarm
        return True

    def take_due(self, now: float) -> Alarm | None:
        if self._alarm is None or self._alarm.at > now:
            return None
        alarm, self._alarm = self._alarm, None
        return alarm

    def forget_other_owners(self) -> None:
        """Call this when the members change. The owner may have left, so the time must be announced again."""
        if self._alarm and not self._alarm.is_own:
            self._alarm = None
