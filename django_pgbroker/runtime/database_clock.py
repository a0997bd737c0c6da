"""An estimate of the database's current time between queries, for deadlines and displayed times."""

import time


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
