"""The connections that a worker keeps: one for poll cycles, and one that all its other threads share."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.runtime.db.connections import is_out_of_connections, open_gateway
from django_pgbroker.runtime.db.listener import CHANNEL, POLLING_ADVICE, Background, worker_connections
from django_pgbroker.runtime.db.notifier import close_notifier, flush_notifications
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.worker.options import WorkerOptions

#: How long to use the poll connection after the server has refused the shared one, and how long to wait for it.
_FALLBACK_SECONDS = 1.0


class WorkerConnections(Background):
    """Nothing connects until ``open()``, so the connection budget can count an unused instance."""

    def __init__(self, options: WorkerOptions) -> None:
        timeout = f"{min(max(options.settings.heartbeat_seconds, 1), 10) * 1000:.0f}ms"
        super().__init__(options.settings, options.database, options.name, f"heartbeat {options.name}", timeout)
        self._options = options
        self._poll: Gateway | None = None
        #: The main thread holds the first, except in ``idle()``. The second keeps it from overtaking a borrower.
        self._polling, self._turnstile = threading.Lock(), threading.Lock()
        self._polling.acquire()
        self._refused_until = 0.0
        self.count = 1 + len({self.shared, self.listener} - {None})

    def open(self) -> Gateway:
        """Return a new connection for poll cycles."""
        name, alias = self._options.name, self._options.database
        # Statements take milliseconds. The second timeout releases the row locks of a process that freezes.
        self._poll = open_gateway(alias, f"worker {name}", statement_timeout="10s", transaction_timeout="20s")
        return self._poll

    @contextmanager
    def borrow(self, *, within: float | None = None) -> Iterator[Gateway]:
        """Use the shared connection. If it was lost and the server is full, use the poll connection between cycles."""
        with ExitStack() as stack:
            gateway = self._borrow_poll(stack) if time.monotonic() < self._refused_until else None
            try:
                gateway = gateway or stack.enter_context(self.shared.borrow(within=within))
            except psycopg.OperationalError as error:
                if not (is_out_of_connections(error) and (gateway := self._borrow_poll(stack))):
                    raise
                self._refused_until = time.monotonic() + _FALLBACK_SECONDS
            yield gateway

    def _borrow_poll(self, stack: ExitStack) -> Gateway | None:
        with self._turnstile:
            if not self._poll or self._poll.connection.closed or not self._polling.acquire(timeout=_FALLBACK_SECONDS):
                return None
        stack.callback(self._polling.release)
        return self._poll

    @contextmanager
    def idle(self) -> Iterator[None]:
        """Let other threads borrow the poll connection while the main thread waits."""
        self._polling.release()
        try:
            yield
        finally:
            with self._turnstile:
                self._polling.acquire()

    def start(self, on_notification: Callable[[str | None], None]) -> None:
        """Listen, and offer the shared connection to the rest of this process."""
        if self.listener:
            self.listener.listen(CHANNEL, on_notification)
        elif self._options.settings.listen:
            telemetry.info("listener.none", POLLING_ADVICE)
        worker_connections[self._options.database] = self
        close_notifier(1.0)  # A request may already have opened its connection.

    def close(self, timeout_seconds: float = 0.0) -> None:
        if worker_connections.get(self._options.database) is self:
            flush_notifications()
            worker_connections.pop(self._options.database, None)
        if self._poll:
            self._poll.connection.close()
        super().close(timeout_seconds)
