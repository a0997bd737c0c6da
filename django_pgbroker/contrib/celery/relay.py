"""Send and receive control commands, replies and events, in a thread.

They are never part of a caller's transaction. A message that nobody has subscribed to isn't stored.
"""

import atexit
import math
import os
import threading
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, wait
from functools import cache
from queue import Empty, SimpleQueue
from typing import Any
from uuid import uuid4

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.connections import BrokerConnectionError
from django_pgbroker.operations.databases import list_open_transactions
from django_pgbroker.runtime.clocks import read_uptime
from django_pgbroker.runtime.db.connections import describe_error
from django_pgbroker.runtime.db.listener import Background, worker_connections
from django_pgbroker.runtime.db.notifier import find_idle_seconds
from django_pgbroker.runtime.db.second_connections import WAIT_SECONDS
from django_pgbroker.store import celery_messages as store
from django_pgbroker.store.celery_messages import Broadcast, Subscription
from django_pgbroker.store.gateway import Gateway

#: Events are sent in batches at this interval. Without ``LISTEN``, subscribers also poll at it.
_TICK_SECONDS = 0.1

_RENEWAL_SECONDS = store.EXPIRY_SECONDS / 3
_PAUSE_AFTER_ERROR_SECONDS = 0.5
_FLUSH_SECONDS = 1.0

#: If the database doesn't respond, older events are dropped.
_MAX_UNSENT = 10_000

#: Receives a queue's name and a message's body, in the relay's thread.
type Receiver = Callable[[str, str], object]


class Relay:
    """The messages of one process. Every method is thread-safe."""

    def __init__(self) -> None:
        self._subscriber = f"pgbroker_{uuid4().hex}"
        self._subscriptions: dict[str, tuple[Subscription, Receiver]] = {}
        self._calls: SimpleQueue[tuple[Future[Any], Callable[[Gateway], Any]] | None] = SimpleQueue()
        self._unsent: deque[Broadcast] = deque(maxlen=_MAX_UNSENT)
        self._connection: Background | None = None
        self._own: Background | None = None
        self._is_notified = self._is_failing = False
        self._send_at = self._renew_at = 0.0
        self._close_at = math.inf
        threading.Thread(target=self._run, name="pgbroker-celery-relay", daemon=True).start()

    def send(self, message: Broadcast) -> int | None:
        """Send a message now, and return the number of processes that receive it.

        A caller with a transaction only waits briefly for the connection. The message then follows when there is one.
        """
        seconds = WAIT_SECONDS if list_open_transactions() else None
        return self._call(lambda gateway: store.send_messages(gateway, [message]), seconds)

    def post(self, message: Broadcast) -> None:
        """Send a message soon, without waiting. If that fails, it is dropped with a warning."""
        self._unsent.append(message)
        if len(self._unsent) == 1:
            self._calls.put(None)

    def subscribe(self, subscription: Subscription, receive: Receiver) -> None:
        def add(gateway: Gateway) -> None:
            store.add_subscriptions(gateway, self._subscriber, [subscription])
            self._subscriptions[subscription.queue] = (subscription, receive)

        self._call(add)

    def unsubscribe(self, queue: str) -> None:
        """Doesn't wait. If the row can't be deleted, it expires."""
        if self._subscriptions.pop(queue, None):
            self._calls.put((Future(), lambda gateway: store.remove_subscription(gateway, self._subscriber, queue)))

    def flush(self) -> None:
        """Before the process exits, end the subscriptions and give unsent messages a moment."""
        for queue in list(self._subscriptions):
            self.unsubscribe(queue)
        if self._unsent or self._close_at < math.inf or not self._calls.empty():
            self._calls.put((done := Future[None](), self._send_unsent))
            wait([done], _FLUSH_SECONDS)

    def _call[T](self, function: Callable[[Gateway], T], seconds: float | None = None) -> T | None:
        self._calls.put((future := Future[T](), function))
        if not wait([future], seconds).done:
            future.add_done_callback(lambda done: self._log_failure(done.exception()))
            return None
        try:
            return future.result()
        except psycopg.Error as error:
            raise BrokerConnectionError(f"Could not send Celery's message: {describe_error(error)}") from error

    def _notify(self, _payload: str | None) -> None:
        self._is_notified = True
        self._calls.put(None)

    # -------------------------------------------------------------------------------------------- the thread

    def _run(self) -> None:
        while True:
            try:
                call = self._calls.get(timeout=self._seconds_to_wait())
            except Empty:
                call = None
            if call:
                future, function = call
                try:
                    future.set_result(self._use_connection(function))
                except Exception as error:
                    future.set_exception(error)
            try:
                self._work(read_uptime())
            except Exception as error:
                self._log_failure(error)
                self._is_failing = self._is_notified = True
                self._unsent.clear()
                time.sleep(_PAUSE_AFTER_ERROR_SECONDS)

    def _log_failure(self, error: BaseException | None) -> None:
        if isinstance(error, Exception) and not self._is_failing:
            message = f"Celery's events and control commands are being dropped. Error: {describe_error(error)}"
            telemetry.warning("celery.relay_failed", message)

    @property
    def _is_listening(self) -> bool:
        return bool(self._connection and self._connection.listener and not self._connection.listener.is_pooled)

    def _seconds_to_wait(self) -> float | None:
        now = read_uptime()
        if not self._subscriptions:
            due_at = self._close_at
        else:
            due_at = self._renew_at if self._is_listening and not self._is_notified else now + _TICK_SECONDS
        due_at = min(due_at, self._send_at) if self._unsent else due_at
        return None if due_at == math.inf else max(due_at - now, 0.0)

    def _work(self, now: float) -> None:
        if self._unsent and now >= self._send_at:
            self._send_at = now + _TICK_SECONDS
            self._use_connection(self._send_unsent)
        if subscriptions := [each for each, _ in list(self._subscriptions.values())]:
            if now >= self._renew_at or self._is_failing:
                self._use_connection(lambda gateway: store.add_subscriptions(gateway, self._subscriber, subscriptions))
                self._renew_at, self._is_notified = now + _RENEWAL_SECONDS, True
            if self._is_notified or not self._is_listening:
                self._receive()
        elif now >= self._close_at:
            self._disconnect()

    def _send_unsent(self, gateway: Gateway) -> None:
        if messages := [self._unsent.popleft() for _ in range(len(self._unsent))]:
            store.send_messages(gateway, messages)

    def _receive(self) -> None:
        self._is_notified = False
        for queue, body in self._use_connection(lambda gateway: store.take_messages(gateway, self._subscriber)):
            if subscribed := self._subscriptions.get(queue):
                subscribed[1](queue, body)

    def _use_connection[T](self, function: Callable[[Gateway], T]) -> T:
        self._close_at = read_uptime() + find_idle_seconds()
        with self._connect().borrow() as gateway:
            result = function(gateway)
        self._is_failing = False
        return result

    def _connect(self) -> Background:
        """Use the connection of this process's worker while there is one."""
        settings = get_settings()
        if (connection := worker_connections.get(settings.database)) is None:
            connection = self._own = self._own or Background(settings, settings.database, "celery", "celery")
        elif self._own:
            self._disconnect()
        if connection is not self._connection and connection.listener:
            connection.listener.listen(self._subscriber, self._notify)
        self._connection = connection
        return connection

    def _disconnect(self) -> None:
        if self._own:
            self._own.close()
        self._own, self._connection, self._close_at = None, None, math.inf


def get_relay() -> Relay:
    """Return this process's relay. A fork gets its own."""
    return _start_relay(os.getpid())


@cache
def _start_relay(process_id: int) -> Relay:
    relay = Relay()
    atexit.register(lambda: relay.flush() if os.getpid() == process_id else None)
    return relay
