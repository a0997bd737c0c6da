"""Write one database's buffer, with one transaction a second."""

import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from uuid import uuid4

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.recording.buffer import Buffer
from django_pgbroker.runtime.db.connections import describe_error, open_gateway
from django_pgbroker.runtime.db.listener import worker_connections
from django_pgbroker.runtime.names import ageing_of
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.names import Names, add_names
from django_pgbroker.store.recorded_tasks import Batch, Counts, record_batch

INTERVAL_SECONDS = 1.0


class Writer(threading.Thread):
    """Retries a batch until it is stored. After ``closing`` is set, it exits as soon as the buffer is empty."""

    def __init__(self, alias: str, node: str, find_worker_id: Callable[[], int | None]) -> None:
        super().__init__(name="pgbroker-recorder", daemon=True)
        self.buffer = Buffer()
        self.closing = threading.Event()
        self._alias = alias
        self._node = node
        self._find_worker_id = find_worker_id
        self._failures = 0
        self._key = uuid4()
        self._batches: deque[Batch] = deque()

    def run(self) -> None:
        while True:
            is_closing = self.closing.wait(0 if self.buffer.has_full_batch else INTERVAL_SECONDS)
            try:
                if not self.write() and is_closing:
                    return
                self._failures = 0
            except Exception as error:
                if not self._failures:
                    message = f"Could not record outcomes. Tasks keep running. Retrying. Error: {describe_error(error)}"
                    unexpected = None if isinstance(error, psycopg.Error) else error
                    telemetry.warning("celery.recording_failed", message, exc_info=unexpected)
                self._failures += 1
                time.sleep(INTERVAL_SECONDS)

    def write(self) -> bool:
        """Store the batch that failed, or else the next one. Return whether there was any."""
        if not self._batches:
            if (batch := self.buffer.take()) is None:
                return False
            self._batches.append(batch)
        while self._batches:
            try:
                with self._connect() as gateway:
                    self._store(gateway, self._batches[0])
            except psycopg.DataError as error:
                self._batches.extend(_split(self._batches.popleft(), error))
            else:
                self._batches.popleft()
        return True

    @contextmanager
    def _connect(self) -> Iterator[Gateway]:
        """Use the worker's connection, except for every second retry: the batch may be too slow for its timeout."""
        if (shared := worker_connections.get(self._alias)) and self._failures % 2 == 0 and not self.closing.is_set():
            with shared.borrow() as gateway:
                yield gateway
        else:
            with (gateway := open_gateway(self._alias, f"recorder {self._node}")).connection:
                yield gateway

    def _store(self, gateway: Gateway, batch: Batch) -> None:
        specs = [row.job.spec for row in batch.rows]
        names = batch.counts.names | {(spec.queue, spec.job_type) for spec in specs}
        queues = {queue: ageing_of(queue, get_settings()) for queue, _ in names}
        add_names(gateway, Names(queues, {job_type for _, job_type in names}, {spec.tenant for spec in specs}))
        record_batch(gateway, batch, self._key, self._find_worker_id())
        if dropped := batch.counts.dropped.total():
            telemetry.warning("celery.records_dropped", "Some outcomes are missing from the history.", records=dropped)

    def count_unwritten(self) -> int:
        """Empty the buffer, because the process is about to exit."""
        return sum(batch.records for batch in [*self._batches.copy(), *iter(self.buffer.take, None)])


def _split(batch: Batch, error: psycopg.DataError) -> list[Batch]:
    """Find and drop the row that the database refuses, for example because of its encoding."""
    if half := len(batch.rows) // 2:
        return [Batch(batch.counts, batch.rows[:half]), Batch(Counts(), batch.rows[half:])]
    telemetry.warning("celery.recording_failed", f"The database refused an outcome: {type(error).__name__}.")
    for job, result, _, wait_microseconds, _ in batch.rows:
        names = (job.spec.queue, job.spec.job_type)
        batch.counts.add(names, result.outcome, result.next_state, wait_microseconds, result.run_microseconds)
        batch.counts.dropped[names] += 1
    return [Batch(batch.counts, [])] if batch.rows else []
