"""Timing helpers: the database's time between queries, a clock that skips suspensions, and reconnection backoff."""

import random
import threading
import time


class AwakeClock:
    """A monotonic clock that advances by at most ``max_step`` seconds between two readings.

    One thread must read it more often than that. A longer gap then means that the process was suspended, or that a call
    into C held the GIL.
    """

    def __init__(self, max_step: float) -> None:
        self._max_step = max_step
        self._lock = threading.Lock()
        self._read_at = time.monotonic()
        self._seconds = 0.0

    def __call__(self) -> float:
        with self._lock:
            now = time.monotonic()
            self._seconds += min(now - self._read_at, self._max_step)
            self._read_at = now
            return self._seconds


class DatabaseClock:
    """Advances the last time read from the database with the monotonic clock. The local wall clock is never used."""

    def __init__(self) -> None:
        self._offset: float | None = None

    def learn(self, epoch_seconds: float) -> None:
        """Record a time that the database has just returned."""
        self._offset = epoch_seconds - time.monotonic()

    def now(self) -> float | None:
        """Return the Unix time, or ``None`` before the first reading."""
        return None if self._offset is None else self._offset + time.monotonic()

    def seconds_until(self, epoch_seconds: float) -> float | None:
        """Return the seconds until a Unix time. The result is negative if the time has passed."""
        now = self.now()
        return None if now is None else epoch_seconds - now


class BackoffTimer:
    """Exponential backoff with jitter, so that processes don't all reconnect at once."""

    def __init__(self, first_seconds: float = 0.1, cap_seconds: float = 5.0) -> None:
        self._first = first_seconds
        self._cap = cap_seconds
        self._next = first_seconds

    def next_seconds(self) -> float:
        """Return the next delay, a random value between half and all of the current step."""
        seconds = self._next
        self._next = min(self._next * 2, self._cap)
        return seconds * (0.5 + random.random() / 2)  # noqa: S311 - jitter, not a secret

    def reset(self) -> None:
        self._next = self._first
