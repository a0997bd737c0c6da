"""Keep a worker responsive to its watchdog and to signals while its main loop moves large values piece by piece."""

import time
from collections.abc import Callable
from dataclasses import dataclass, field

import psycopg

from django_pgbroker.runtime.stopping import Stopping

#: The margin for overdue jobs covers shorter delays.
_DELAY_SECONDS = 10.0

#: A shorter transfer is finished even if the worker should exit.
_STOP_SECONDS = 2.0


class DownloadStopped(Exception):
    """The worker is shutting down, so it would release the jobs anyway."""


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
        if self._record_piece() >= _STOP_SECONDS and self.stopping.drain.is_set():
            raise DownloadStopped

    def record_upload(self) -> None:
        """Only a second signal stops it, because its jobs would run again."""
        if self._record_piece() >= _STOP_SECONDS and self.stopping.abort.is_set():
            raise psycopg.OperationalError("Stopped sending results, because the worker must exit.")

    def _record_piece(self) -> float:
        """Return how long the poll cycle has taken so far."""
        self.on_progress()
        now = time.monotonic()
        if now - self._cycle_started_at >= _DELAY_SECONDS:
            self._delayed_at = now
        return now - self._cycle_started_at
