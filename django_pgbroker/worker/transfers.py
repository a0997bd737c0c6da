"""Keep a worker responsive to its watchdog and to signals while its main loop moves large values piece by piece."""

import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field

import psycopg

from django_pgbroker.runtime.stopping import Stopping

#: The margin for overdue jobs covers shorter delays.
_SLOW_SECONDS = 2.0


@dataclass
class Transfers:
    """The main thread calls the methods, and the lease keeper reads ``seconds_since_delay``."""

    stopping: Stopping = field(default_factory=Stopping)
    on_progress: Callable[[], None] = lambda: None
    _cycle_started_at: float = field(default_factory=time.monotonic)
    _delayed_at: float | None = None

    @property
    def seconds_since_delay(self) -> float | None:
        """The time since a slow transfer last kept the worker from starting jobs and recording their outcomes."""
        return None if self._delayed_at is None else time.monotonic() - self._delayed_at

    def start_cycle(self) -> None:
        self._cycle_started_at = time.monotonic()

    def record_download(self) -> None:
        """A worker that is shutting down would release these jobs anyway."""
        self._record_piece(self.stopping.drain)

    def record_upload(self) -> None:
        """Only a second signal stops it, because its jobs would run again."""
        self._record_piece(self.stopping.abort)

    def _record_piece(self, stop: threading.Event) -> None:
        self.on_progress()
        if (now := time.monotonic()) - self._cycle_started_at >= _SLOW_SECONDS:
            self._delayed_at = now
            if stop.is_set():
                raise psycopg.OperationalError("Stopped a slow transfer, because the worker is exiting.")
