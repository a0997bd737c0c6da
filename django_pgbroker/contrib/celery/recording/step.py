"""The bootstep that passes the outcomes of a Celery worker to its recorder. It never uses the database."""

import os
import select
import signal
import threading
import time
from collections import Counter
from functools import lru_cache, partial
from typing import Any

from celery import bootsteps, signals
from celery.exceptions import NotRegistered

from django_pgbroker import telemetry
from django_pgbroker.contrib.celery.attempts import Attempt
from django_pgbroker.contrib.celery.brokers import find_broker
from django_pgbroker.contrib.celery.consumer.forking import fork
from django_pgbroker.contrib.celery.consumer.link import Link
from django_pgbroker.contrib.celery.consumer.step import check_declared, check_platform
from django_pgbroker.contrib.celery.queues import find_job_queue
from django_pgbroker.contrib.celery.receivers import connect_receivers
from django_pgbroker.contrib.celery.recording.outcomes import Record, copy_message, make_record
from django_pgbroker.contrib.celery.recording.recorder import EXIT_SECONDS, Recorder
from django_pgbroker.domain.attempt_results import record_error
from django_pgbroker.domain.states import JobState, Outcome

#: How long the worker waits, once, for a recorder that has stopped reading.
_STALL_SECONDS = 1.0


def add_step(worker: Any) -> None:
    worker.app.steps["worker"].add(RecordOutcomes)


class RecordOutcomes(bootsteps.StartStopStep):  # type: ignore[misc]
    label = "pgbroker recorder"

    def __init__(self, worker: Any, **_: Any) -> None:
        self._app = worker.app
        self._link: Link | None = None
        self._process: Any = None
        self._has_lost_recorder = False
        self._sending = threading.RLock()
        #: By queue and task name, the records that the recorder didn't take.
        self._dropped: Counter[tuple[str, str]] = Counter()
        self._find_bound_queue = lru_cache(maxsize=1024)(self._look_up_queue)

    def include(self, worker: Any) -> bool:
        """Fork before the pool has threads, and stop after its last task."""
        check_platform()
        self._queues = list(filter(find_broker, self._app.amqp.queues.consume_from))
        for queue in self._queues:
            check_declared(find_job_queue(queue, self._app))
        worker.steps.insert(0, self)
        return True

    def start(self, worker: Any) -> None:
        self._link, theirs = Link.pair()
        self._link.setblocking(False)
        os.register_at_fork(after_in_child=self._forget_link)
        self._process = fork(worker, "recorder", [theirs], partial(Recorder, self._app, worker.hostname, self._queues))
        connect_receivers()
        signals.task_received.connect(self._on_received)
        signals.task_revoked.connect(self._on_revoked)
        signals.task_unknown.connect(self._on_unknown)
        signals.task_rejected.connect(self._on_rejected)

    def stop(self, worker: Any) -> None:
        with self._sending:
            self._send()
            self._forget_link()
        if dropped := self._dropped.total():
            telemetry.warning("celery.records_dropped", "The recorder didn't receive some outcomes.", records=dropped)
        if self._has_lost_recorder:
            worker.exitcode = 1
        if self._process:
            self._process.join(EXIT_SECONDS + 1)
            if self._process.is_alive():  # Python would wait for it forever.
                os.kill(self._process.pid, signal.SIGKILL)

    terminate = stop

    def _forget_link(self) -> None:
        """Also called in every fork, because the recorder only sees the worker exit once all copies are closed."""
        link, self._link = self._link, None
        if link:
            link.close()

    def _find_queue(self, delivery_info: Any) -> str | None:
        """Return the queue of a message, if it is recorded."""
        return self._find_bound_queue(delivery_info.get("exchange"), delivery_info.get("routing_key") or "")

    def _look_up_queue(self, exchange: str | None, routing_key: str) -> str | None:
        """A delivery doesn't name its queue. If no binding has its exact key, use the first of its exchange."""
        matches = {
            binding.routing_key: name
            for name, queue in self._app.amqp.queues.consume_from.items()
            for binding in (queue, *queue.bindings)
            if exchange and binding.exchange and binding.exchange.name == exchange
        }
        name = matches.get(routing_key) or next(iter(matches.values()), routing_key)
        return name if find_broker(name) else None

    def _on_received(self, request: Any, **_: Any) -> None:
        if queue := self._find_queue(request.delivery_info):
            now = time.time()
            Attempt(request, lambda finished: self._report(make_record(request, queue, now, finished)))

    def _on_revoked(self, sender: Any, request: Any, expired: bool, **_: Any) -> None:
        if queue := self._find_queue(request.delivery_info or {}):
            state = JobState.EXPIRED if expired else JobState.CANCELLED
            self._report(Record(queue, sender.name, Outcome.RELEASED, state))

    def _on_unknown(self, message: Any, name: str, **_: Any) -> None:
        self._on_rejected(message, NotRegistered(name))

    def _on_rejected(self, message: Any, exc: Exception | None, **_: Any) -> None:
        """Celery discards these messages. Without an exception, it isn't a task."""
        if exc is not None and (queue := self._find_queue(message.delivery_info)):
            record = Record(queue, str(message.headers.get("task")), Outcome.FAILED, JobState.DEAD)
            self._report(record._replace(message=copy_message(queue, message), error=record_error(exc)))

    def _report(self, record: Record) -> None:
        with self._sending:
            if not self._send(tuple(record)):
                self._dropped[record.queue, record.task_name] += 1

    def _send(self, *records: object) -> bool:
        """Send at once, so that a killed worker loses nothing. Return ``False`` if the recorder is stalled or dead."""
        if (link := self._link) is None:
            return False
        if is_sent := _flush(link, 0):
            link.send(*([self._dropped.copy()] if self._dropped else []), *records)
            _flush(link, _STALL_SECONDS)
        if link.is_broken:
            telemetry.error("celery.sidecar_exited", "The recorder has exited. Stopping the worker.")
            self._forget_link()
            self._has_lost_recorder = True
            os.kill(os.getpid(), signal.SIGTERM)
            return False
        if is_sent:
            self._dropped.clear()
        return is_sent


def _flush(link: Link, wait_seconds: float) -> bool:
    """Send the rest for as long as the recorder keeps reading. Return whether nothing is left."""
    while link.is_full and select.select([], [link], [], wait_seconds)[1]:
        link.flush()
        wait_seconds = _STALL_SECONDS
    return not link.is_full
