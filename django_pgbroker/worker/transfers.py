"""Decide when outcomes go in pieces, and keep the worker responsive to its watchdog and to signals between pieces."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import psycopg

from django_pgbroker.domain.payload import count_bytes
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.runtime.stopping import Stopping
from django_pgbroker.store.acknowledge import upload_large_results
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.transfers import UPLOAD_BYTES

#: The margin for overdue jobs covers shorter delays.
_DELAY_SECONDS = 10.0

#: A shorter transfer is finished even if the worker should exit.
_STOP_SECONDS = 2.0

#: Pieces cost round trips, so outcomes up to this size are first tried whole. The slowest network needs five seconds.
_WHOLE_BYTES = 4 * UPLOAD_BYTES

#: The same after a failed poll cycle, and in an exiting worker. This fits one piece even after escaping.
_REDUCED_BYTES = UPLOAD_BYTES // 4

#: After this long, the previous cycle's claims start without waiting for the upload to end.
_SLOW_UPLOAD_SECONDS = 0.25


class DownloadStopped(Exception):
    """The worker is shutting down, so it would release the jobs anyway."""


@dataclass
class Transfers:
    """The main thread calls the methods, and the lease keeper reads ``seconds_since_delay``."""

    stopping: Stopping = field(default_factory=Stopping)
    on_progress: Callable[[], None] = lambda: None
    #: Called between the pieces of a slow upload. It must not use the session.
    on_slow_upload: Callable[[], None] = lambda: None
    _cycle_started_at: float = field(default_factory=time.monotonic)
    _delayed_at: float | None = None
    _has_failed: bool = False

    @property
    def seconds_since_delay(self) -> float | None:
        """The time since a slow transfer last kept the worker from starting jobs and recording their outcomes."""
        return None if self._delayed_at is None else time.monotonic() - self._delayed_at

    def start_cycle(self) -> None:
        self._cycle_started_at = time.monotonic()

    def needs_pieces(self, results: Sequence[AttemptResult]) -> bool:
        texts = [each.result for each in results if each.result] + [each.reason for each in results if each.reason]
        texts += [each.error.message + (each.error.traceback or "") for each in results if each.error]
        is_reduced = self._has_failed or self.stopping.drain.is_set()
        return sum(map(count_bytes, texts)) > (_REDUCED_BYTES if is_reduced else _WHOLE_BYTES)

    def upload(self, gateway: Gateway, results: Sequence[AttemptResult]) -> int:
        """Call this first in a transaction. Return the number of pieces, or 0 if the results can be sent whole."""
        if not self.needs_pieces(results):
            return 0
        self._has_failed = False
        return upload_large_results(gateway, results, self.record_upload)

    def limit_next_upload(self) -> None:
        """Call this after a failed poll cycle. Its outcomes may have been too large for the network."""
        self._has_failed = True

    def record_download(self) -> None:
        if self._record_piece() >= _STOP_SECONDS and self.stopping.drain.is_set():
            raise DownloadStopped

    def record_upload(self) -> None:
        """Only a second signal stops it, because its jobs would run again."""
        seconds = self._record_piece()
        if seconds >= _SLOW_UPLOAD_SECONDS:
            self.on_slow_upload()
        if seconds >= _STOP_SECONDS and self.stopping.abort.is_set():
            raise psycopg.OperationalError("Stopped sending results, because the worker must exit.")

    def _record_piece(self) -> float:
        """Return how long the poll cycle has taken so far."""
        self.on_progress()
        now = time.monotonic()
        if now - self._cycle_started_at >= _DELAY_SECONDS:
            self._delayed_at = now
        return now - self._cycle_started_at
