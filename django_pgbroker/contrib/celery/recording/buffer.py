"""The bounded buffer of the outcomes that wait for one database."""

import threading
from collections import deque

from django_pgbroker.domain.states import JobState
from django_pgbroker.operations.enqueue.insert import BATCH_CHARACTERS
from django_pgbroker.store.recorded_tasks import Batch, Counts, FinishedTask

MAX_ROWS = 20_000
MAX_CHARACTERS = 64 * 1024 * 1024

BATCH_ROWS = 2_000


class Buffer:
    """Any number of counts take the same space. Successes get half the space for rows, to leave some for failures."""

    def __init__(self) -> None:
        #: Hold it to change ``counts``.
        self.lock = threading.Lock()
        self.counts = Counts()
        self._rows: deque[FinishedTask] = deque()
        self._characters = 0

    def add_row(self, row: FinishedTask) -> bool:
        """Return ``False`` if there is no space."""
        share = 1 if row.result.next_state is JobState.DEAD else 0.5
        with self.lock:
            if len(self._rows) >= MAX_ROWS * share or self._characters + row.characters > MAX_CHARACTERS * share:
                return False
            self._rows.append(row)
            self._characters += row.characters
        return True

    def take(self) -> Batch | None:
        """Remove all counts and the oldest rows."""
        with self.lock:
            rows: list[FinishedTask] = []
            until = self._characters - BATCH_CHARACTERS
            while self._rows and len(rows) < BATCH_ROWS and self._characters > until:
                rows.append(self._rows.popleft())
                self._characters -= rows[-1].characters
            counts, self.counts = self.counts, Counts()
        return Batch(counts, rows) if rows or counts.names else None

    @property
    def has_full_batch(self) -> bool:
        return len(self._rows) >= BATCH_ROWS or self._characters >= BATCH_CHARACTERS
