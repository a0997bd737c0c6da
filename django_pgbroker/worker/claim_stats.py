"""How many jobs a worker claims, and how long the server takes to claim them."""

import math
import threading
from collections import Counter, deque
from collections.abc import Sequence
from copy import deepcopy

from django_pgbroker.domain.activity import Histogram
from django_pgbroker.domain.records import ClaimedJob

_RECENT_SECONDS = 300

#: With fewer claims, the 99th percentile is only the slowest one.
_MIN_CLAIMS = 100


class ClaimStats:
    """The main thread adds to the figures. Any thread can read them."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._jobs: Counter[str] = Counter()
        self._durations = Histogram()
        self._recent: deque[tuple[float, float]] = deque(maxlen=2000)

    def add(self, queue: str, claims: Sequence[ClaimedJob], now: float) -> None:
        """Record a poll. Only a poll that returns jobs has a duration."""
        with self._lock:
            self._jobs[queue] += len(claims)
            if claims:
                seconds = max(claims[-1].claim_seconds, 0)
                self._durations.add(int(seconds * 1000).bit_length(), 1, seconds * 1_000_000)
                self._recent.append((now, seconds))

    def totals(self) -> tuple[Counter[str], Histogram]:
        """Return the jobs claimed from each queue, and the durations of all claims."""
        with self._lock:
            return deepcopy((self._jobs, self._durations))

    def recent_p99(self, now: float) -> float | None:
        with self._lock:
            durations = sorted(seconds for at, seconds in self._recent if now - at < _RECENT_SECONDS)
        return durations[math.ceil(len(durations) * 0.99) - 1] if len(durations) >= _MIN_CLAIMS else None
