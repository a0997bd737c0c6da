"""The process that claims jobs and runs the maintenance tasks for a Celery worker.

It is a fork of that worker, so it has the project's settings, logging and job types however they were loaded.
"""

import sys
import threading
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from queue import SimpleQueue
from typing import Any, ClassVar

from django.db import Error, connections

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.conf.declarations import MAX_TIMEOUT_SECONDS
from django_pgbroker.contrib.celery import beat
from django_pgbroker.contrib.celery.connections import BrokerConnectionError, outlast_outage
from django_pgbroker.contrib.celery.consumer.link import (
    Command,
    Consuming,
    Draining,
    Link,
    OwnLimit,
    RateLimitChanged,
    Ready,
    Stopped,
)
from django_pgbroker.contrib.celery.consumer.pool import CeleryPool
from django_pgbroker.contrib.celery.consumer.tickets import Tickets
from django_pgbroker.contrib.celery.job_types import (
    TaskJobType,
    find_job_type,
    read_rate,
    register_remote_task,
)
from django_pgbroker.contrib.celery.names import job_type_name
from django_pgbroker.contrib.celery.queues import find_job_queue, log_renamed_queue
from django_pgbroker.contrib.celery.relay import get_relay
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.limits.rules import MAX_RATE, RateLimit
from django_pgbroker.domain.names import OUTBOX_QUEUE, find_route, is_built_in, is_delivery
from django_pgbroker.models import Worker as WorkerRow
from django_pgbroker.operations.limits.actions import reset_limit, set_limit
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.db.listener import worker_connections
from django_pgbroker.runtime.db.notifier import flush_notifications
from django_pgbroker.runtime.stopping import exit_after
from django_pgbroker.service.assembly import WorkerService
from django_pgbroker.store.celery_messages import Subscription
from django_pgbroker.tenancy import all_tenants
from django_pgbroker.worker.fetching.throttle import Throttle
from django_pgbroker.worker.options import MAX_SLOTS, QueueShare, WorkerOptions
from django_pgbroker.worker.shutdown import RECYCLED
from django_pgbroker.worker.worker import Worker

#: The threads for built-in jobs, such as bulk actions and outbox deliveries.
_THREADS = 4

#: How long the process may take to exit once it has given up its jobs.
_EXIT_SECONDS = 10.0


@dataclass(frozen=True)
class SidecarOptions(WorkerOptions):
    """Serve the tasks of Celery's queues. Also serve the built-in jobs, without which the admin wouldn't work."""

    is_celery: ClassVar[bool] = True

    task_queues: frozenset[str] = frozenset()
    task_types: frozenset[str] = frozenset()
    task_throttles: Mapping[str, Throttle] = field(default_factory=dict)

    @property
    def throttles(self) -> Mapping[str, Throttle]:
        return self.task_throttles

    @property
    def kinds(self) -> list[ExecutorKind]:
        return [ExecutorKind.PROCESS, ExecutorKind.THREAD]

    def job_type_names(self) -> list[str]:
        return [name for name in registry.names() if name in self.task_types or _is_own(name)]

    def kind_of(self, job_type: JobType, queue: str) -> ExecutorKind:
        return ExecutorKind.PROCESS if isinstance(job_type, TaskJobType) else ExecutorKind.THREAD

    def max_capacity_of(self, kind: ExecutorKind) -> int:
        return MAX_SLOTS

    def serves(self, job_type: JobType, queue: str) -> bool:
        return queue in self.task_queues if isinstance(job_type, TaskJobType) else queue == _find_queue(job_type.name)

    def list_weights(self, queues: Iterable[str]) -> dict[str, int]:
        """Leave out a queue that is only served for the built-in jobs, because its tasks still need a worker."""
        return {name: 1 for name in self.named_queues if name in self.task_queues or name == OUTBOX_QUEUE}


def _is_own(job_type: str) -> bool:
    return is_built_in(job_type) or job_type == beat.JOB_TYPE


def _find_queue(job_type: str) -> str:
    settings = get_settings()
    return OUTBOX_QUEUE if is_delivery(job_type) else find_route(job_type, settings.routes) or settings.default_queue


def make_options(
    node: str, alias: str, consuming: Consuming, kind: type[SidecarOptions] = SidecarOptions
) -> SidecarOptions:
    settings = get_settings()
    names = map(find_job_queue, consuming.queues)
    task_queues = frozenset(name for name in names if settings.database_of(name, alias) == alias)
    queues = task_queues | {_find_queue(name) for name in registry.names() if _is_own(name)}
    return kind(
        tuple(map(QueueShare, sorted(queues))),
        concurrency=_THREADS,
        child_processes=1,
        database=alias,
        name=node,
        # Celery decides how long a shutdown waits for tasks.
        settings=replace(settings, drain_seconds=MAX_TIMEOUT_SECONDS),
        task_queues=task_queues,
        task_types=frozenset(register_remote_task(name, *each).name for name, each in consuming.tasks.items()),
    )


class Sidecar:
    """Run a worker for each database, each with its link. ``control`` carries everything that isn't about one job."""

    def __init__(self, app: Any, node: str, tickets: Tickets, control: Link, *links: Link) -> None:
        self._tickets = tickets
        self._app = app
        self._node = node
        self._links = links
        self._control = control
        self._workers: dict[str, Worker] = {}
        self._statuses: SimpleQueue[int] = SimpleQueue()
        self._has_worker_exited = threading.Event()
        self._queues: frozenset[str] = frozenset()
        #: By task name and limit, so that a limit keeps its tokens while it doesn't change.
        self._throttles: dict[tuple[str, OwnLimit], Throttle] = {}

    def run(self) -> None:
        """The main function of the process. Its exit status is 0 if it stopped on request and lost no job."""
        for alias, link in zip(get_settings().databases, self._links, strict=True):
            options = make_options(self._node, alias, Consuming(frozenset(), {}))
            self._workers[alias] = Worker(options, make_process_pool=partial(CeleryPool, link, tickets=self._tickets))
            _start_thread(self._run_worker, self._workers[alias])
        _start_thread(self._read_control)
        _start_thread(self._subscribe)
        statuses = [self._statuses.get() for _ in self._workers]
        if not any(statuses):
            self._control.send(Stopped())
            self._has_worker_exited.wait()  # Its last events are still to come.
        exit_after(_EXIT_SECONDS, max(statuses))
        get_relay().flush()
        flush_notifications()
        sys.exit(max(statuses))

    def _run_worker(self, worker: Worker) -> None:
        status = 1
        try:
            status = WorkerService(worker).run()
        except Exception as error:
            telemetry.error("worker.start_failed", f"Can't consume from pgbroker://. {error}", exc_info=error)
        finally:
            for other in self._workers.values():
                (other.stopping.request_abort if status not in (0, RECYCLED) else other.stopping.request_finish)()
            self._statuses.put(status)

    def _subscribe(self) -> None:
        """Receive control commands, as soon as the worker has its connections."""
        while get_settings().database not in worker_connections:
            if self._has_worker_exited.wait(0.05):
                return
        queue = self._app.control.mailbox.get_queue(self._node)
        subscription = Subscription(queue.name, queue.exchange.name, "")
        while self._app.conf.worker_enable_remote_control and not self._has_worker_exited.is_set():
            try:
                get_relay().subscribe(subscription, lambda _, body: self._control.send(Command(body)))
                break
            except BrokerConnectionError as error:
                telemetry.warning("celery.relay_failed", f"{error} Retrying.")
                time.sleep(2)
        self._control.send(Ready())
        with suppress(Error):
            _warn_of_unserved_jobs()
        connections.close_all()

    def _read_control(self) -> None:
        try:
            while True:
                for message in self._control.receive():
                    self._handle(message)
        except EOFError:
            pass
        finally:
            self._has_worker_exited.set()
            self._handle(Draining())
            # Finished results and built-in jobs get this long, for example if the database is down.
            time.sleep(max(get_settings().drain_seconds, 1.0))
            for worker in self._workers.values():
                worker.stopping.request_abort()
            exit_after(_EXIT_SECONDS, 1)

    def _handle(self, message: Any) -> None:
        match message:
            case Consuming():
                self._throttles = {
                    each: self._throttles.get(each) or Throttle(*each[1]) for each in message.own_limits.items()
                }
                throttles = {job_type_name(name): each for (name, _), each in self._throttles.items()}
                for alias, worker in self._workers.items():
                    worker.change_options(replace(make_options(self._node, alias, message), task_throttles=throttles))
                added, self._queues = message.queues - self._queues, self._queues | message.queues
                for name in added:
                    log_renamed_queue(name)
            case RateLimitChanged():
                _store_rate_limit(*message)
            case Draining():
                for worker in self._workers.values():
                    worker.stopping.request_drain()
            case _:
                get_relay().post(message)


def _start_thread(function: Any, *args: object) -> None:
    threading.Thread(target=function, args=args, name="pgbroker-sidecar", daemon=True).start()


def _store_rate_limit(task_name: str, value: Any) -> None:
    """Set the limit for all workers, as an operator would. A declared limit can only be raised out of reach."""
    try:
        job_type, rate = find_job_type(task_name), read_rate(task_name, value)
        limit = rate or RateLimit(MAX_RATE, burst=MAX_RATE)
        change = partial(set_limit, rate=limit.limit, per=limit.per_seconds, burst=limit.burst)
        change = partial(reset_limit, kind="rate") if rate == job_type.rate_limit else change
        with all_tenants():
            for alias in get_settings().databases:
                outlast_outage(partial(change, job_type.name, actor="celery", using=alias))
    except (Error, PgbrokerError) as error:
        telemetry.error("celery.rate_limit_failed", f"The rate limit of {task_name!r} wasn't changed. {error}")
    connections.close_all()


def _warn_of_unserved_jobs() -> None:
    names = [each.name for each in registry.all() if not (isinstance(each, TaskJobType) or _is_own(each.name))]
    if names and not WorkerRow.objects.using(get_settings().database).running().filter(is_celery=False).exists():
        telemetry.warning(
            "celery.jobs_not_served",
            f"Celery's worker runs only Celery tasks, so jobs such as {names[0]!r} wait. Also run `manage.py "
            "pgbroker_worker`.",
        )
    if get_settings().middleware:
        telemetry.warning(
            "celery.middleware_not_used",
            "PGBROKER['MIDDLEWARE'] doesn't wrap the tasks of Celery's worker. Use Celery's signals for them.",
        )
