"""Receive notifications with ``LISTEN``. They only reduce latency, because workers also poll."""

import select
import socket
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import AbstractContextManager, closing, suppress
from typing import Any

import psycopg
from psycopg.pq import PGnotify

from django_pgbroker import telemetry
from django_pgbroker.conf import Settings
from django_pgbroker.runtime.clocks import BackoffTimer
from django_pgbroker.runtime.db.connections import make_gateway, open_probe, require_primary
from django_pgbroker.runtime.db.pooled_gateway import pooler_of
from django_pgbroker.runtime.db.poolers import Pooler, detect_pooler, wait_for_server
from django_pgbroker.runtime.db.shared_connection import SharedConnection
from django_pgbroker.store.gateway import Gateway

#: The payload is a queue's name, a cancellation or ``BREAKERS_CHANGED``.
CHANNEL = "pgbroker_wake"

#: Precedes the ID of a running job whose worker must send a heartbeat, which returns a cancellation or a request for
#: the stack. Queue names can't contain a colon.
_CANCEL = "cancel:"

#: The payload for a change to a circuit breaker or a quarantine. Workers of earlier releases expect this text.
BREAKERS_CHANGED = "gates:"

POLLING_ADVICE = (
    "LISTEN is not available through a pooler, so this worker only polls. Set PGBROKER['LISTEN_DATABASE'] to a direct "
    "connection for lower latency."
)

#: How often to check an idle connection. A half-open connection never raises an error by itself.
_PROBE_SECONDS = 10.0

#: Each response to a borrower wakes the thread. After this many borrowers within this time, it pauses for as long,
#: because their statements receive the notifications too.
_BUSY_BORROWERS = 10
_BUSY_SECONDS = 0.03


def cancel_payload(job_id: int) -> str:
    """Return the payload that asks a worker to cancel a running job."""
    return f"{_CANCEL}{job_id}"


def read_cancel(payload: str | None) -> int | None:
    """Return the job ID in a cancellation payload, or ``None`` for any other payload."""
    number = payload.removeprefix(_CANCEL) if payload and payload.startswith(_CANCEL) else ""
    return int(number) if number.isascii() and number.isdigit() else None


class Listener(SharedConnection):
    """A shared connection with a thread that listens on it. It can be borrowed even if a pooler prevents listening."""

    def __init__(self, alias: str, name: str, timeout: str = "5s") -> None:
        super().__init__(alias, f"listener {name}", timeout)
        self.thread = threading.Thread(target=self._run, name="pgbroker-listener", daemon=True)
        self._receivers: dict[str, Callable[[str | None], None]] = {}
        #: The channels that the current connection has been set up for.
        self._channels: set[str] = set()
        self._waker: socket.socket | None = None
        self._backoff = BackoffTimer()
        self._is_lost = self._has_advised = False
        #: Whether the latest connection can't listen, because it shares its session.
        self.is_pooled = False
        self._tested_at = 0.0
        self._borrowed_at = deque([0.0], maxlen=_BUSY_BORROWERS)

    def borrow(self, *, within: float | None = None) -> AbstractContextManager[Gateway]:  # type: ignore[override]
        self._borrowed_at.append(time.monotonic())
        return super().borrow(within=within)

    def listen(self, channel: str, wake: Callable[[str | None], None]) -> None:
        """Call ``wake`` with each payload, and with ``None`` if some may have been missed. Borrowers call it too."""
        self._receivers = {**self._receivers, channel: wake}
        if self._waker is None:
            self._waker, self._wakeups = socket.socketpair()
            self.thread.start()
        self._wake_thread()

    def stop(self) -> None:
        super().stop()
        self._wake_thread()

    def _wake_thread(self) -> None:
        if self._waker:
            with suppress(OSError):
                self._waker.send(b".", socket.MSG_DONTWAIT)

    def _run(self) -> None:
        assert self._waker is not None
        with self._waker, self._wakeups:
            while not self._stopped.is_set():
                try:
                    self._listen()
                except Exception as error:
                    if not (self._is_lost or self.is_pooled or self._stopped.is_set()):
                        message = f"Lost the LISTEN connection. Polling until it is restored. Error: {error}"
                        telemetry.warning("listener.lost", message.strip())
                    self._is_lost = True
                    self._stopped.wait(self._backoff.next_seconds())

    def _listen(self) -> None:
        is_readable = True
        while not self._stopped.is_set():
            with super().borrow() as gateway:
                for channel in self._receivers:  # In order, so that each can rely on the earlier ones.
                    if channel not in self._channels:
                        self._subscribe(gateway, channel)
                pgconn = gateway.connection.pgconn
                pgconn.consume_input()
                while notify := pgconn.notifies():
                    self._receive(notify)
                if not is_readable:
                    require_primary(gateway.connection)
                fileno = pgconn.socket
            if pooler_of(gateway) is Pooler.UNKNOWN and time.monotonic() > self._tested_at + _PROBE_SECONDS:
                self._test_pooler_again()
                continue
            if time.monotonic() - self._borrowed_at[0] < _BUSY_SECONDS:
                self._stopped.wait(_BUSY_SECONDS)
            is_readable = self._wait(fileno)

    def _test_pooler_again(self) -> None:
        """Keep the connection, or a waiting client would take its place. Borrowers don't wait for the second one."""
        with suppress(psycopg.Error), closing(open_probe(self.alias)) as other:
            wait_for_server(other)
            with super().borrow() as gateway:
                if pooler_of(gateway) is Pooler.UNKNOWN:
                    connection: Any = gateway.connection
                    pooler = detect_pooler(connection, lambda: other)
                    self._gateway = self._prepare(make_gateway(connection, self.alias, pooler, self._settings))
        self._tested_at = time.monotonic()

    def _connect(self) -> Gateway:
        return self._prepare(super()._connect())

    def _prepare(self, gateway: Gateway) -> Gateway:
        self.is_pooled, self._tested_at = pooler_of(gateway).shares_sessions, time.monotonic()
        self._channels.clear()
        if not self.is_pooled:
            # Notifications can also arrive during a statement. psycopg's handling of those differs between versions.
            gateway.connection.pgconn.notify_handler = self._receive
        require_primary(gateway.connection)
        self._wake_thread()
        return gateway

    def _subscribe(self, gateway: Gateway, channel: str) -> None:
        if not self.is_pooled:
            gateway.connection.execute(f"listen {channel}", prepare=False)
            if self._is_lost or self._has_advised:
                telemetry.info("listener.back", "LISTEN connection restored.")
        elif not self._has_advised and CHANNEL in self._receivers:
            telemetry.info("listener.none", POLLING_ADVICE)
        self._is_lost, self._has_advised = False, self.is_pooled
        self._backoff.reset()
        self._channels.add(channel)
        self._receivers[channel](None)

    def _receive(self, notify: PGnotify) -> None:
        if wake := self._receivers.get(notify.relname.decode(errors="replace")):
            wake(notify.extra.decode(errors="replace"))

    def _wait(self, connection_fileno: int) -> bool:
        """Wait for data from the server or from another thread. Return ``False`` on timeout."""
        poll = select.poll()
        poll.register(connection_fileno, select.POLLIN)
        poll.register(self._wakeups, select.POLLIN)
        if self._wakeups.fileno() in (ready := dict(poll.poll(_PROBE_SECONDS * 1000))):
            self._wakeups.recv(1024)
        return bool(ready)


class Background:
    """A shared connection, which is also the listener unless ``LISTEN`` is off or has its own alias."""

    def __init__(self, settings: Settings, alias: str, name: str, role: str, timeout: str = "5s") -> None:
        listening = settings.listening_alias(alias) if settings.listen else None
        self.listener = Listener(listening, name, timeout) if listening else None
        self.shared = self.listener if self.listener and listening == alias else SharedConnection(alias, role, timeout)

    def borrow(self) -> AbstractContextManager[Gateway]:
        return self.shared.borrow()

    def close(self, timeout_seconds: float = 0.0) -> None:
        self.shared.stop()
        if self.listener:
            self.listener.stop()
            if self.listener.thread.is_alive():
                self.listener.thread.join(timeout_seconds)


#: By alias, the connections of a worker in this process. Other threads use them instead of opening their own.
worker_connections: dict[str, Background] = {}
