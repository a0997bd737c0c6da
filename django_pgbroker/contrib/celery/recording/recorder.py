"""The process that records the outcomes of a Celery worker. It also runs its redrives and the maintenance tasks."""

import math
import os
import signal
import threading
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, ClassVar

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.conf.declarations import MAX_ATTEMPTS
from django_pgbroker.contrib.celery.brokers import TENANT_HEADER
from django_pgbroker.contrib.celery.consumer.link import Consuming, Link
from django_pgbroker.contrib.celery.consumer.sidecar import SidecarOptions, make_options
from django_pgbroker.contrib.celery.job_types import NO_RETRY_REASON, list_options
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.names import job_type_name
from django_pgbroker.contrib.celery.publishing import prepare_task
from django_pgbroker.contrib.celery.queues import find_job_queue, load_default_name
from django_pgbroker.contrib.celery.recording.outcomes import Record
from django_pgbroker.contrib.celery.recording.redrive import consumed_queues
from django_pgbroker.contrib.celery.recording.writer import Writer
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.typed.serialization import encode_result
from django_pgbroker.in_process.runner import DRAIN_SECONDS, STOP_SECONDS, InProcessWorkers
from django_pgbroker.registry import JobType
from django_pgbroker.runtime.db.network_timeouts import add_network_timeouts
from django_pgbroker.runtime.stopping import exit_after
from django_pgbroker.service.report import checking_schedules
from django_pgbroker.store.recorded_tasks import FinishedTask
from django_pgbroker.worker.options import WorkerOptions
from django_pgbroker.worker.worker import Worker

#: How long the process can outlive Celery's worker.
EXIT_SECONDS = STOP_SECONDS + 2

#: The pause between two reads. Waking up for each outcome would cost as much as an empty task.
_COLLECT_SECONDS = 0.02

#: Dropped rows are logged at most this often.
_LOG_SECONDS = 60

_JOB_OPTIONS = ("concurrency", "rate_limit", "breaker", "fair", "max_pending", "retry_share")


@dataclass(frozen=True)
class _Options(SidecarOptions):
    """The handler of a task only sends it to the broker, so everything runs in threads."""

    is_celery: ClassVar[bool] = False

    @property
    def kinds(self) -> list[ExecutorKind]:
        return [ExecutorKind.THREAD]

    def kind_of(self, job_type: JobType, queue: str) -> ExecutorKind:
        return ExecutorKind.THREAD


class _Workers(InProcessWorkers):
    """A worker for each database. No database error ends the process."""

    label = "recorder's worker"

    def __init__(self, app: Any, node: str) -> None:
        super().__init__()
        self._name = f"{node} (recorder)"
        self._tasks = {name: list_options(task) for name, task in app.tasks.items()}
        self._celery_process_id = os.getppid()

    def serve(self, queue: str, celery_queue: str) -> None:
        declared = get_settings().queues
        if declared is None or queue in declared:
            _warn_of_limits(queue)
            consumed_queues.add(celery_queue)
            for alias, worker in list(self._workers.items()):
                worker.change_options(self.choose_options(alias))

    def find_id(self, alias: str) -> int | None:
        return worker.health.worker_id if (worker := self._workers.get(alias)) else None

    def choose_options(self, alias: str) -> WorkerOptions:
        options = make_options(self._name, alias, Consuming(frozenset(consumed_queues), self._tasks), _Options)
        return replace(options, settings=replace(get_settings(), drain_seconds=DRAIN_SECONDS))

    @contextmanager
    def reporting(self, worker: Worker) -> Iterator[None]:
        load_default_name()
        worker.change_options(self.choose_options(worker.options.database))  # In case serve() has just missed it.
        with checking_schedules(worker.options.database):
            yield
        if worker.is_stopped_by_operator and os.getppid() == self._celery_process_id:
            os.kill(self._celery_process_id, signal.SIGTERM)


class Recorder:
    """Reads outcomes from ``link`` until Celery's worker exits. Only its other threads wait for a database."""

    def __init__(self, app: Any, node: str, queues: Iterable[str], link: Link) -> None:
        self._node = node
        self._first_queues = queues
        self._link = link
        self._workers = _Workers(app, node)
        self.writers: dict[str, Writer] = {}
        self._served: set[str] = set()
        self._logged_at = -math.inf

    def run(self) -> None:
        add_network_timeouts()
        for alias in get_settings().databases:
            self.writers[alias] = Writer(alias, self._node, partial(self._workers.find_id, alias))
            self.writers[alias].start()
        for queue in self._first_queues:
            self._route(queue)
        threading.Thread(target=self._workers.run, name="pgbroker-recorder", daemon=True).start()
        try:
            with suppress(EOFError):
                while True:
                    self._read()
        finally:
            self._close()

    def _read(self) -> None:
        items, has_rows = self._link.receive(), False
        for item in items:
            if isinstance(item, Counter):
                self._count_dropped(item)
            else:
                self.add(record := Record._make(item))
                has_rows = has_rows or record.message is not None
        if items and not has_rows:
            time.sleep(_COLLECT_SECONDS)

    def _route(self, celery_queue: str) -> tuple[str, str]:
        """``add_consumer`` can add a queue at any time."""
        if celery_queue not in self._served:
            self._served.add(celery_queue)
            self._workers.serve(find_job_queue(celery_queue), celery_queue)
        return (queue := find_job_queue(celery_queue)), get_settings().database_of(queue)

    def add(self, record: Record) -> None:
        queue, alias = self._route(record.queue)
        buffer = self.writers[alias].buffer
        if record.message is not None:
            try:
                if buffer.add_row(_make_row(record, record.message, queue, alias)):
                    return
                cause = "the buffer is full."
            except Exception as error:  # Any program can have sent the message.
                cause = f"its message can't be stored. {type(error).__name__}: {error}"
            self._count_dropped(Counter([(record.queue, record.task_name)]))
            if time.monotonic() > self._logged_at + _LOG_SECONDS:
                self._logged_at = time.monotonic()
                telemetry.warning("celery.recording_failed", f"A task gets no row, because {cause}", queue=queue)
        with buffer.lock:
            buffer.counts.add(
                (queue, job_type_name(record.task_name)), record.outcome, record.state,
                int(record.wait_seconds * 1e6), int(record.run_seconds * 1e6),
            )  # fmt: skip

    def _count_dropped(self, dropped: Counter[tuple[str, str]]) -> None:
        for (celery_queue, task_name), count in dropped.items():
            queue, alias = self._route(celery_queue)
            with (buffer := self.writers[alias].buffer).lock:
                buffer.counts.dropped[queue, job_type_name(task_name)] += count

    def _close(self) -> None:
        exit_after(EXIT_SECONDS, 1)
        deadline = time.monotonic() + STOP_SECONDS
        for writer in self.writers.values():
            writer.closing.set()
        self._workers.stop()
        for writer in self.writers.values():
            writer.join(max(deadline - time.monotonic(), 0))
        if dropped := sum(writer.count_unwritten() for writer in self.writers.values()):
            message = "The worker stopped before the database had stored all outcomes."
            telemetry.warning("celery.records_dropped", message, records=dropped)


def _warn_of_limits(queue: str) -> None:
    declared = (get_settings().queues or {}).get(queue)
    if names := [name for name in _JOB_OPTIONS if getattr(declared, name, None)]:
        message = f"These options in PGBROKER['QUEUES'] don't apply to tasks on another broker: {', '.join(names)}."
        telemetry.warning("celery.tasks_not_affected", message, queue=queue)


def _make_row(record: Record, message: TaskMessage, queue: str, alias: str) -> FinishedTask:
    """Store the message so that a redrive starts at once, with all its retries."""
    attempt = min(max(int(message.headers.get("retries") or 0), 0) + 1, MAX_ATTEMPTS)
    fresh = message._replace(headers={**message.headers, "retries": 0, "eta": None, "expires": None})
    job = prepare_task(fresh, alias, queue=queue, tenant=message.headers.get(TENANT_HEADER))
    outcome, text, reason = Outcome(record.outcome), None, None
    if record.error:
        reason = f"not retried: {NO_RETRY_REASON}" if outcome is Outcome.FAILED else record.error.message
    elif record.result is not None:
        try:
            text = encode_result(record.result, get_settings().result_limit_bytes)
        except PgbrokerError:
            reason = "result not stored"
    ran = int(record.run_seconds * 1e6)
    result = AttemptResult(0, 0, outcome, JobState(record.state), 0.0, ran, text, record.error, reason)
    return FinishedTask(job, result, attempt, int(record.wait_seconds * 1e6), time.monotonic() - record.run_seconds)
