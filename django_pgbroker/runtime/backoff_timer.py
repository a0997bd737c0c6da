"""The delay between attempts to reconnect to the database."""

import random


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
