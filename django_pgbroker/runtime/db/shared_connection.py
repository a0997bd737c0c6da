"""A connection that several threads take turns to use."""

import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager

import psycopg
from psycopg.errors import DataError, LockNotAvailable, QueryCanceled

from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.gateway import Gateway

type Borrow = Callable[[], AbstractContextManager[Gateway]]


class SharedConnection:
    """Connects when it is first used, and again after it was lost. ``timeout`` applies to each statement."""

    def __init__(self, alias: str, role: str, timeout: str = "5s") -> None:
        self.alias = alias
        self._role = role
        self._settings = {"statement_timeout": timeout, "lock_timeout": timeout}
        self._lock = threading.Lock()
        #: Held by an urgent borrower, so that new borrowers can't overtake it.
        self._turnstile = threading.Lock()
        self._stopped = threading.Event()
        self._gateway: Gateway | None = None

    @contextmanager
    def borrow(self, *, within: float | None = None) -> Iterator[Gateway]:
        """Use the connection exclusively. After ``within`` seconds, other threads' slow statements are abandoned."""
        with self._turnstile:
            while within is not None and not self._lock.acquire(timeout=within):
                within = min(within, 0.1)
                if gateway := self._gateway:
                    gateway.set_response_timeout(0)
        if within is None:
            self._lock.acquire()
        try:
            if self._stopped.is_set():
                raise psycopg.OperationalError("The connection was closed for a shutdown.")
            gateway = self._gateway if self._gateway and not self._gateway.connection.closed else self._connect()
            gateway.set_response_timeout(self._response_timeout)
            yield gateway
        except (DataError, LockNotAvailable, QueryCanceled):
            raise  # The connection is intact, and a full server may not give us another.
        except psycopg.Error:
            self._disconnect()
            raise
        finally:
            self._lock.release()
            if self._stopped.is_set():
                self.stop()

    def stop(self) -> None:
        """Disconnect for good. This doesn't wait for a borrower."""
        self._stopped.set()
        if self._lock.acquire(blocking=False):
            self._disconnect()
            self._lock.release()

    def _connect(self) -> Gateway:
        gateway = open_gateway(self.alias, self._role, **self._settings)
        self._response_timeout: float = gateway.connection.silence_seconds  # type: ignore[attr-defined]
        self._gateway = gateway
        return gateway

    def _disconnect(self) -> None:
        if self._gateway is not None:
            self._gateway.connection.close()
            self._gateway = None
