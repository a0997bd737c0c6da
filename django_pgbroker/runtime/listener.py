"""Receive notifications with ``LISTEN``. They only reduce latency, because workers also poll."""

import os
import select
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import psycopg
from psycopg.pq import PGnotify

from django_pgbroker import telemetry
from django_pgbroker.conf import Settings
from django_pgbroker.runtime.clocks import BackoffTimer
from django_pgbroker.runtime.connections import open_gateway, require_primary
from django_pgbroker.runtime.pooled_gateway import pooler_of
from django_pgbroker.runtime.poolers import Pooler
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

#: With the client's grace period, a check can take twice this long. So a dead connection is found in about 20 seconds.
_PROBE_TIMEOUT = "5s"


def cancel_payload(job_id: int) -> str:
    """Return the payload that asks a worker to cancel a running job."""
    return f"{_CANCEL}{job_id}"


def read_cancel(payload: str | None) -> int | None:
    """Return the job ID in a cancellation payload, or ``None`` for any other payload."""
    number = payload.removeprefix(_CANCEL) if payload and payload.startswith(_CANCEL) else ""
    return int(number) if number.isascii() and number.isdigit() else None


class Listener(threading.Thread):
    """A thread that listens on its own connection and reconnects after any error.

    Other threads can ``borrow()`` the connection for short statements, even if a pooler keeps it from listening.

    Args:
        name: Shown in ``pg_stat_activity``.
        wake: Called with each payload, and with ``None`` after connecting, when notifications may have been missed. It
            is also called in the threads that borrow the connection.
    """

    def __init__(self, alias: str, name: str, wake: Callable[[str | None], None], channel: str = CHANNEL) -> None:
        super().__init__(name="pgbroker-listener", daemon=True)
        self.alias = alias
        self._label = f"listener {name}"
        self._wake = wake
        self._channel = channel
        self._stopped = threading.Event()
        self._stop_reader, self._stop_writer = os.pipe()
        self._backoff = BackoffTimer()
        self._is_lost = False
        #: Whether the latest connection can't listen, because it shares its session.
        self.is_pooled = False
        self._connected_at = 0.0
        self._lock = threading.Lock()
        self._gateway: Gateway | None = None

    def stop(self) -> None:
        """Stop the thread immediately, unless it is connecting."""
        if not self._stopped.is_set():
            # Write before setting the flag. Afterwards, the thread may close the pipe and its descriptor may be reused.
            os.write(self._stop_writer, b".")
            self._stopped.set()

    @contextmanager
    def borrow(self) -> Iterator[Gateway]:
        """Use the connection exclusively. It is opened if necessary, and closed after a database error."""
        with self._lock:
            if self._stopped.is_set():
                raise psycopg.OperationalError("The listener has stopped.")
            try:
                yield self._gateway or self._connect()
            except psycopg.Error:
                self._disconnect()
                raise

    def run(self) -> None:
        try:
            while not self._stopped.is_set():
                self._listen_until_error()
        finally:
            with self._lock:
                self._disconnect()
            os.close(self._stop_reader)
            os.close(self._stop_writer)

    def _listen_until_error(self) -> None:
        try:
            self._listen()
        except Exception as error:
            if not (self._is_lost or self.is_pooled or self._stopped.is_set()):
                telemetry.warning(
                    "listener.lost", f"Lost the LISTEN connection. Polling until it is restored. Error: {error}".strip()
                )
            self._is_lost = True
            self._stopped.wait(self._backoff.next_seconds())

    def _listen(self) -> None:
        is_readable = True
        while not self._stopped.is_set():
            with self.borrow() as gateway:
                pgconn = gateway.connection.pgconn
                pgconn.consume_input()
                while notify := pgconn.notifies():
                    self._receive(notify)
                if not is_readable:
                    require_primary(gateway.connection)
                if pooler_of(gateway) is Pooler.UNKNOWN and time.monotonic() > self._connected_at + _PROBE_SECONDS:
                    self._disconnect()  # Test the pooler again.
                    continue
                fileno = pgconn.socket
            is_readable = self._wait(fileno)

    def _connect(self) -> Gateway:
        self._gateway = open_gateway(self.alias, self._label, statement_timeout=_PROBE_TIMEOUT)
        connection, was_pooled = self._gateway.connection, self.is_pooled
        self.is_pooled, self._connected_at = pooler_of(self._gateway).shares_sessions, time.monotonic()
        # Notifications can also arrive during a statement. psycopg's own handling of those differs between versions.
        connection.pgconn.notify_handler = self._receive
        require_primary(connection)
        if not self.is_pooled:
            connection.execute(f"listen {self._channel}", prepare=False)
        elif not was_pooled and self._channel == CHANNEL:
            telemetry.info("listener.none", POLLING_ADVICE)
        self._backoff.reset()
        if (self._is_lost or was_pooled) and not self.is_pooled:
            telemetry.info("listener.back", "LISTEN connection restored.")
        self._is_lost = False
        self._wake(None)
        return self._gateway

    def _disconnect(self) -> None:
        if self._gateway is not None:
            self._gateway.connection.close()
            self._gateway = None

    def _receive(self, notify: PGnotify) -> None:
        self._wake(notify.extra.decode(errors="replace"))

    def _wait(self, connection_fileno: int) -> bool:
        """Wait for data from the server or a stop request. Return ``False`` on timeout."""
        poll = select.poll()
        poll.register(connection_fileno, select.POLLIN)
        poll.register(self._stop_reader, select.POLLIN)
        return bool(poll.poll(_PROBE_SECONDS * 1000))


def make_listener(settings: Settings, alias: str, name: str, wake: Callable[[str | None], None]) -> Listener | None:
    """Return an unstarted listener for a database, or ``None`` if ``LISTEN`` is disabled or unavailable."""
    if not settings.listen:
        return None
    listening_alias = settings.listening_alias(alias)
    if listening_alias is None:
        telemetry.info("listener.none", POLLING_ADVICE)
        return None
    return Listener(listening_alias, name, wake)
