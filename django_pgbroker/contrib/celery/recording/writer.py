"""Write one database's buffer, with one transaction a second."""

import threading
import time
from collections import deque
from collections.abc import Callable
from uuid import uuid4

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.recording.buffer import Buffer
from django_pgbroker.runtime.connections import IDLE_SECONDS, describe_error, open_gateway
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
        self._key = uuid4()
        self._batches: deque[Batch] = deque()
        self._gateway: Gateway | None = None
        self._used_at = 0.0

    def run(self) -> None:
        is_failing = False
        while True:
            is_closing = self.closing.wait(0 if self.buffer.has_full_batch else INTERVAL_SECONDS)
            try:
                if not self.write() and is_closing:
                    return self.disconnect()
                is_failing = False
            except Exception as error:
                if not is_failing:
                    message = f"Could not record outcomes. Tasks keep running. Retrying. Error: {describe_error(error)}"
                    unexpected = None if isinstance(error, psycopg.Error) else error
                    telemetry.warning("celery.recording_failed", message, exc_info=unexpected)
                is_failing = True
                self.disconnect()
                time.sleep(INTERVAL_SECONDS)

    def write(self) -> bool:
        """Store the batch that failed, or else the next one. Return whether there was any."""
        if not self._batches:
            if (batch := self.buffer.take()) is None:
                if time.monotonic() - self._used_at > IDLE_SECONDS:
                    self.disconnect()
                return False
            self._batches.append(batch)
        while self._batches:
            try:
                self._store(self._batches[0])
            except psycopg.DataError as error:
                self._batches.extend(_split(self._batches.popleft(), error))
            else:
                self._batches.popleft()
        return True

    def _store(self, batch: Batch) -> None:
        self._used_at = time.monotonic()
        self._gateway = gateway = self._gateway or open_gateway(self._alias, f"recorder {self._node}")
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

    def disconnect(self) -> None:
        gateway, self._gateway = self._gateway, None
        if gateway:
            gateway.connection.close()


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
