"""Timing helpers: the database's time between queries and in tests, a clock that skips suspensions, and backoff."""

import random
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime
from typing import ClassVar

from django_pgbroker.domain.validation import ProjectTime


def read_uptime() -> float:
    """Like ``time.monotonic()``, which a project's test can move. Use it for a time that outlives the caller's call."""
    return time.clock_gettime(time.CLOCK_MONOTONIC) if hasattr(time, "clock_gettime") else time.monotonic()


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


@dataclass(frozen=True)
class HeldTime:
    """The time at which ``run_jobs()`` keeps the queue's clock, so that a slow machine runs the same jobs.

    Attributes:
        began: ``timezone.now()`` when the call began.
    """

    at: datetime
    began: datetime

    #: It isn't a context variable, because a handler can enqueue from its own threads.
    current: ClassVar["HeldTime | None"] = None

    @contextmanager
    def hold(self) -> Iterator[None]:
        previous = HeldTime.current
        HeldTime.current = previous or self
        try:
            yield
        finally:
            HeldTime.current = previous

    @classmethod
    def adjust_start(cls, start: datetime) -> datetime:
        """``timezone.now()`` keeps running, and a job that a handler enqueues for that time must be due."""
        held = cls.current
        return min(start, held.at) if held and held.began <= start <= ProjectTime.now() else start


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
