"""A clock that does not count the time during which this process could not run."""

import threading
import time


class AwakeClock:
    """Count monotonic seconds, but at most ``longest_step`` between two readings.

    One thread must read it more often than that. A longer gap then means that the process was suspended, or that a call
    into C held the GIL.
    """

    def __init__(self, longest_step: float) -> None:
        self._longest_step = longest_step
        self._lock = threading.Lock()
        self._read_at = time.monotonic()
        self._seconds = 0.0

    def __call__(self) -> float:
        with self._lock:
            now = time.monotonic()
            self._seconds += min(now - self._read_at, self._longest_step)
            self._read_at = now
            return self._seconds
