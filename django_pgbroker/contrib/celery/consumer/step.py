"""The bootstep that connects a Celery worker to its sidecar.

The worker's main process forks for as long as it runs, so it gets no thread and no database connection from here.
"""

import gc
import os
import select
import signal
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from types import SimpleNamespace
from typing import Any

from celery import bootsteps, signals
from celery.exceptions import WorkerShutdown, WorkerTerminate
from celery.worker import control as commands
from celery.worker import state as worker_state
from kombu.utils.compat import detect_environment

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.app import is_pgbroker_url, use_app
from django_pgbroker.contrib.celery.consumer import link as messages
from django_pgbroker.contrib.celery.consumer.delivery import Delivery
from django_pgbroker.contrib.celery.consumer.forking import fork
from django_pgbroker.contrib.celery.consumer.link import Link
from django_pgbroker.contrib.celery.consumer.rate_limits import RateLimits
from django_pgbroker.contrib.celery.consumer.sidecar import Sidecar
from django_pgbroker.contrib.celery.consumer.slots import start_tasks_in_slots
from django_pgbroker.contrib.celery.consumer.tickets import Tickets
from django_pgbroker.contrib.celery.internals import count_slots
from django_pgbroker.contrib.celery.job_types import list_options
from django_pgbroker.contrib.celery.queues import find_job_queue, load_default_name
from django_pgbroker.contrib.celery.receivers import connect_receivers, describe_failure
from django_pgbroker.contrib.celery.transport import Transport
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.runtime.db.forks import close_pools
from django_pgbroker.runtime.db.network_timeouts import add_network_timeouts
from django_pgbroker.runtime.stopping import exit_after
from django_pgbroker.service.checks import check_database
from django_pgbroker.worker.platforms import refuse_windows

#: The most tasks that a worker with ``worker_prefetch_multiplier = 0`` holds.
_MAX_HELD = 10_000

_POLL_SECONDS = 0.5

#: How long a warm shutdown waits for child processes to accept the tasks that they were sent.
_ACCEPT_SECONDS = 10.0

#: The least time between two checks. The requests for them pile up while the main process is busy.
_CHECK_SECONDS = 1.0

type Callback = Callable[[Any], object]


def add_step(worker: Any) -> None:
    worker.pgbroker_rate_limits = RateLimits(worker)  # Before any bootstep can change them.
    worker.app.steps["worker"].add(JobConsumer)


def check_platform() -> None:
    refuse_windows()
    if detect_environment() == "eventlet":
        raise ConfigurationError("pgbroker:// doesn't support the pool eventlet. Use --pool gevent.")
    if get_settings().inline:
        raise ConfigurationError("PGBROKER['INLINE'] runs tasks without a worker. Remove it to start one.")


def check_declared(queue: str) -> None:
    if (declared := get_settings().queues) is not None and queue not in declared:
        raise ConfigurationError(f"Unknown queue {queue!r}. Add it to PGBROKER['QUEUES'], or don't consume it.")


class JobConsumer(bootsteps.StartStopStep):  # type: ignore[misc]
    """Receives the tasks and control commands of a worker. If the sidecar dies, the worker stops."""

    label = "pgbroker"

    def __init__(self, worker: Any, **_: Any) -> None:
        self._worker = worker
        #: The channel and the callback of each queue that the worker consumes.
        self._queues: dict[str, tuple[Any, Callback]] = {}
        self._command_receiver: Callable[[str], Any] | None = None
        self._commands: deque[str] = deque()
        self._deliveries: dict[str, Delivery] = {}
        self._offers: deque[tuple[Link, messages.Offer]] = deque()
        #: The tags of the tasks that wait inside Celery without taking a slot, as for a batch.
        self._waiting: set[str] = set()
        self._links: list[Link] = []
        self._consuming: messages.Consuming | None = None
        self._capacity = 0
        self._unready = self._restarts = 0
        self._checked_at = 0.0
        self._must_collect = False
        #: If handling one message raises, the others are handled after the consumer has restarted.
        self._received: deque[tuple[Link, object]] = deque()
        self._is_closing = self._has_sidecar_stopped = self._is_flushed_by_loop = False

    # -------------------------------------------------------------------------------------------- the bootstep

    def include(self, worker: Any) -> bool:
        """Start before every other step and stop after them, so that leases are renewed until the pool has stopped."""
        if not is_pgbroker_url(worker.app.conf.broker_read_url):
            return False
        check_platform()
        add_network_timeouts()
        load_default_name(worker.app)
        for alias in get_settings().databases:
            check_database(alias)
        close_pools()
        worker.steps.insert(0, self)
        return True

    def start(self, worker: Any) -> None:
        """Fork the sidecar, and wait until it has reached the database."""
        use_app(worker.app)
        connect_receivers()
        start_tasks_in_slots(worker.pool)
        self._tickets = Tickets()
        signals.task_received.connect(self._follow)
        signals.task_revoked.connect(self._on_revoked)
        self.control_queue = worker.app.control.mailbox.get_queue(worker.hostname).name
        self._rate_limits: RateLimits = worker.pgbroker_rate_limits
        self._rate_limits.declare_raised()
        worker.consumer.disable_rate_limits = True  # Tasks wait for them in the database.

        ours, theirs = zip(*(Link.pair() for _ in range(1 + len(get_settings().databases))), strict=True)
        self._links, self._control, self._unready = list(ours), ours[0], len(ours)
        os.register_at_fork(after_in_child=self._forget_links)
        with self._rate_limits.as_declared():
            self._process = fork(
                worker, "sidecar", list(theirs), partial(Sidecar, worker.app, worker.hostname, self._tickets)
            )
        Transport.worker = self
        while self._unready:
            worker_state.maybe_shutdown()
            self.poll(_POLL_SECONDS)

    def register_with_event_loop(self, worker: Any, hub: Any) -> None:
        self._recover_after_restart()
        for link in self._links:
            hub.add_reader(link.fileno(), self._read, link)
            if worker.pool.uses_semaphore:  # The pool prefork, which reports its tasks in this loop.
                hub.on_tick.add(self._flush_links)
                self._is_flushed_by_loop = True

    def _flush_links(self) -> None:
        if len(self._offers) <= messages.MAX_OFFERS / 3:
            for link in self._links:
                link.flush()

    def close(self, worker: Any) -> None:
        """Celery's event loop has ended, but its tasks can run for much longer, and can still be cancelled."""
        is_prefork, self._is_closing, self._is_flushed_by_loop = self._is_flushed_by_loop, True, False
        self._answer_offers()
        self._flush_links()
        self._control.send(messages.Draining())
        # Celery is about to forget the tasks that no child has accepted yet, although the children would run them.
        deadline = time.monotonic() + (_ACCEPT_SECONDS if is_prefork and not worker_state.should_terminate else 0)
        with suppress(Exception, WorkerTerminate):  # The tasks then count as lost.
            while time.monotonic() < deadline and any(not each.request.time_start for each in self._list_started()):
                worker.hub.run_once()
        self._reader = threading.Thread(target=self._read_until_exit, name="pgbroker-shutdown", daemon=True)
        self._reader.start()

    def stop(self, worker: Any) -> None:
        """The pool has stopped."""
        started = [each for each in self._list_started() if not each.is_unsent]
        self._deliveries.clear()
        Transport.worker = None
        for link in self._links[1:]:
            link.send(messages.Closed({each.claim.lease_token for each in started if each.link is link}))
        self._control.finish_sending()
        self._process.join()
        self._reader.join()
        self._forget_links()

    terminate = stop

    @property
    def _is_stopping(self) -> bool:
        """After the signal for a cold shutdown, the event loop can read more messages before ``close()`` is called."""
        return self._is_closing or bool(worker_state.should_terminate)

    def _list_started(self) -> list[Delivery]:
        return [each for each in list(self._deliveries.values()) if each.may_have_started]

    def _forget_links(self) -> None:
        """Also called in every fork, because the sidecar only sees the worker exit once all copies are closed."""
        links, self._links, self._deliveries = self._links, [], {}
        for link in links:
            link.close()
        if links:
            Transport.worker = None

    # -------------------------------------------------------------------------------------------- for the transport

    def owns(self, transport: Any) -> bool:
        """Return whether a transport is the one that the worker receives its tasks on."""
        connection = self._worker.consumer.connection
        return connection is not None and connection.transport is transport

    def consume(self, queue: str, channel: Any, callback: Callback) -> None:
        check_declared(find_job_queue(queue))
        self._recover_after_restart()
        self._queues[queue] = (channel, callback)
        self._worker.consumer.call_soon(self._update)

    def consume_commands(self, receiver: Callable[[str], object]) -> None:
        self._command_receiver = receiver
        self._worker.consumer.call_soon(self._run_commands)

    def cancel(self, queue: str) -> None:
        if self._queues.pop(queue, None):
            self._worker.consumer.call_soon(self._update)

    def settle(self, tag: str, *, is_rejected: bool, requeue: bool = False) -> None:
        if delivery := self._deliveries.get(tag):
            delivery.settle(is_rejected, requeue)

    def post(self, message: object) -> None:
        """Send an event or a reply through the sidecar."""
        self._control.send(message)

    def poll(self, timeout: float | None) -> bool:
        """Wait for messages and handle them, if there is no event loop. Return ``False`` on timeout."""
        readable, _, _ = select.select(self._links, [], [], timeout)
        for link in readable:
            self._read(link)
        return bool(readable)

    # -------------------------------------------------------------------------------------------- from the sidecar

    def _read(self, link: Link) -> None:
        try:
            self._received.extend((link, message) for message in link.receive())
        except EOFError:
            self._give_up()
            raise WorkerTerminate from None
        self._handle_received()
        self._answer_offers()

    def _handle_received(self) -> None:
        while self._received:
            link, message = self._received.popleft()
            match message:
                case messages.Deliver():
                    self._deliver(link, message)
                case messages.Offer():
                    self._offers.append((link, message))
                case messages.Terminate():
                    self._terminate(link, message)
                case messages.Command():
                    self._commands.append(message.body)
                    self._run_commands()
                case messages.Resize() if not self._is_stopping:
                    self._resize(message.concurrency)
                case messages.Check():
                    link.send(message)
                    self._check_deliveries()
                case messages.Ready():
                    self._unready -= 1
                case messages.Stopped():
                    self._has_sidecar_stopped = True
                    if not self._is_closing:
                        raise WorkerShutdown(0)

    def _answer_offers(self, *, may_accept: bool = True) -> None:
        while self._offers:
            if not (may_accept and self._is_flushed_by_loop and time.monotonic() < self._offers[0][1].expires_at):
                link, offer = self._offers.pop()  # Each goes to the front of the backlog, so this keeps their order.
                link.send(messages.OfferResult(offer.task.claim.lease_token, is_accepted=False))
            elif len(self._deliveries) < self._capacity:
                link, offer = self._offers.popleft()
                link.put(messages.OfferResult(offer.task.claim.lease_token, is_accepted=True))
                self._deliver(link, offer.task)
            else:
                return

    def _run_commands(self) -> None:
        """Commands can arrive before Celery listens for them."""
        while self._commands and self._command_receiver and not self._is_stopping:
            command = self._command_receiver(self._commands.popleft())
            if changed := self._rate_limits.note_command(command):
                self._control.send(changed)
            self._update()

    def _read_until_exit(self) -> None:
        with suppress(WorkerTerminate):
            while True:
                self.poll(None)

    def _give_up(self) -> None:
        """Nothing renews the leases any more, so other workers are about to get these jobs."""
        if self._has_sidecar_stopped or (self._is_closing and not self._deliveries):
            return
        self._worker.exitcode = 1
        telemetry.error("celery.sidecar_exited", "The process that claims jobs has exited. Stopping the worker.")
        stop = messages.Terminate(0, signal.SIGKILL, is_revoked=False)
        if not all([each.terminate(self._worker.pool, stop) for each in list(self._deliveries.values())]):  # noqa: C419
            exit_after(get_settings().lease_seconds / 2, 1)

    def _deliver(self, link: Link, task: messages.Deliver) -> None:
        delivery = Delivery(link, task, self._finish)
        self._deliveries[delivery.tag] = delivery
        # The sidecar may not know of a new limit yet, and the project's code can set one at any time.
        if is_outdated := task.own_limit != self._rate_limits.find_own(task.message.task_name):
            self._update()
        if self._is_stopping or not self._queues or is_outdated:
            delivery.finish(messages.Finished.of(Outcome.RELEASED, JobState.PENDING))
            return
        if task.is_revoked:
            worker_state.revoked.add(task.message.task_id)
        # PGBROKER's routes can put a task in another queue than Celery's.
        channel, callback = self._queues.get(task.message.queue) or next(iter(self._queues.values()))
        try:
            delivery.hand_over(channel, callback)
        except Exception as error:  # Celery would exit, and the next worker would get the same message.
            if delivery.may_have_started and delivery.tag in self._deliveries:
                raise
            delivery.finish(describe_failure(error)._replace(is_reported=False))
        if delivery.tag in self._deliveries and not self._has_slot(delivery):
            self._waiting.add(delivery.tag)
            self._update_capacity()

    def _recover_after_restart(self) -> None:
        """When its consumer restarts, Celery drops the tasks that haven't started, for the broker to deliver again."""
        restarts, self._restarts = self._restarts, self._worker.consumer.restart_count
        for delivery in list(self._deliveries.values()) if restarts != self._restarts else ():
            delivery.recover()
            if delivery.tag in self._waiting:
                delivery.drop_references()
                self._must_collect = True

    def _check_deliveries(self) -> None:
        if self._is_stopping or time.monotonic() - self._checked_at < _CHECK_SECONDS:
            return
        if self._consuming and any(self._rate_limits.find_own(n) != v for n, v in self._consuming.own_limits.items()):
            self._update()
        if self._must_collect:
            self._must_collect = False
            gc.collect()
        for delivery in list(self._deliveries.values()):
            if delivery.is_message_freed:
                delivery.finish(messages.Finished.of(Outcome.RELEASED, JobState.PENDING))
            elif delivery.tag not in self._waiting or delivery.may_have_started:
                delivery.check(self._worker.semaphore)
        self._checked_at = time.monotonic()

    def _has_slot(self, delivery: Delivery) -> bool:
        return delivery.request is not None and delivery.request in worker_state.reserved_requests

    def _terminate(self, link: Link, message: messages.Terminate) -> None:
        for delivery in list(self._deliveries.values()):
            if delivery.link is link and delivery.claim.lease_token == message.lease_token:
                delivery.terminate(self._worker.pool, message)

    def _resize(self, concurrency: int) -> None:
        worker = self._worker
        state, more = SimpleNamespace(consumer=worker.consumer), concurrency - count_slots(worker.pool)
        try:
            if worker.autoscaler:
                commands.autoscale(state, concurrency, min(concurrency, worker.autoscaler.min_concurrency))
            elif more:
                (commands.pool_grow if more > 0 else commands.pool_shrink)(state, abs(more))
        except (AttributeError, ValueError) as error:  # A pool of threads can't, and neither can busy processes.
            telemetry.warning("worker.command_received", f"Celery's pool could not change its concurrency: {error}")
        self._update_capacity()

    # -------------------------------------------------------------------------------------------- to the sidecar

    def _finish(self, delivery: Delivery, finished: messages.Finished) -> None:
        if self._deliveries.pop(delivery.tag, None):
            self._waiting.discard(delivery.tag)
            self._update_capacity()
            (delivery.link.put if self._is_flushed_by_loop else delivery.link.send)(finished)
            if self._is_flushed_by_loop:
                self._answer_offers(may_accept=finished.result.outcome is Outcome.COMPLETED)

    def _update(self) -> None:
        """Pass on what a control command, or the start of the worker, may have changed."""
        consumer, tasks = self._worker.consumer, self._worker.app.tasks
        self._update_capacity()
        options = {}
        for name in consumer.strategies.keys() & tasks.keys():
            repeats, _, keep = list_options(tasks[name])
            options[name] = (repeats, self._rate_limits.find_declared(name), keep)
        consuming = messages.Consuming(frozenset(self._queues), options, self._rate_limits.list_own())
        if consuming != self._consuming and not self._is_closing:
            self._consuming = consuming
            self._control.send(consuming)

    def _update_capacity(self) -> None:
        worker = self._worker
        if self._is_closing:
            return
        slots = worker.autoscaler.max_concurrency if worker.autoscaler else count_slots(worker.pool)
        capacity = max(min(slots + len(self._waiting), worker.consumer.qos.value or _MAX_HELD), slots, 1)
        if capacity != self._capacity:
            self._capacity = capacity
            for link in self._links[1:]:
                link.send(messages.Capacity(capacity, takes_offers=worker.pool.uses_semaphore))

    # -------------------------------------------------------------------------------------------- Celery's signals

    def _follow(self, request: Any, **_: Any) -> None:
        if self._deliveries and (delivery := self._deliveries.get(request.message.delivery_tag)):
            delivery.follow(request)

    def _on_revoked(self, request: Any, terminated: bool, expired: bool, **_: Any) -> None:
        if delivery := self._deliveries.get((request.properties or {}).get("delivery_tag", "")):
            reason = "expired" if expired else "terminated" if terminated else "revoked"
            delivery.finish(messages.Finished.of(Outcome.CANCELLED, JobState.CANCELLED, reason=reason))
