"""Measure how long slow transfers of large values hold up the main loop, which neither starts nor records jobs then."""

import time

#: The margin for overdue jobs covers shorter transfers.
_SLOW_SECONDS = 2.0


class TransferClock:
    """The main thread calls ``begin()`` and ``end()``, and the lease keeper reads the total."""

    def __init__(self) -> None:
        #: The total of the finished transfers, and the start of the current one.
        self._reading: tuple[float, float | None] = (0.0, None)

    def begin(self) -> None:
        self._reading = self.total_seconds, time.monotonic()

    def end(self) -> None:
        self._reading = self.total_seconds, None

    @property
    def total_seconds(self) -> float:
        total, started_at = self._reading
        current = 0.0 if started_at is None else time.monotonic() - started_at
        return total + current if current >= _SLOW_SECONDS else total
