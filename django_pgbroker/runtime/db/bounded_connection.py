"""A psycopg connection with a client-side timeout."""

import selectors
import time
from typing import Any, Self

import psycopg
from psycopg.abc import RV, PQGen

#: A wait shorter than this was ended by the socket, not by psycopg's poll interval of 0.1 seconds.
_SHORT_WAIT_SECONDS = 0.05


class BoundedConnection(psycopg.Connection[tuple[Any, ...]]):
    """Disconnects if the server doesn't respond in time.

    PostgreSQL's timeouts are enforced by the server, and TCP keepalives are answered by its kernel. Neither helps if
    the server process is stopped or a proxy drops the traffic: the socket stays open and no response arrives.
    """

    #: The longest wait for data during a statement. ``None`` waits forever. A change also applies to a current wait.
    silence_seconds: float | None = 15.0

    _original: object = None

    @classmethod
    def take_over(cls, original: psycopg.Connection[Any]) -> Self:
        """Continue the session of another connection, in autocommit mode and with psycopg's default adapters."""
        connection = cls(original.pgconn)
        # Keep a reference, because psycopg warns if an open connection is garbage collected.
        connection._original = original
        connection.commit()
        connection.autocommit = True
        return connection

    def wait(self, gen: PQGen[RV], *args: Any, **kwargs: Any) -> RV:
        """Like psycopg's method, but close the connection and raise ``OperationalError`` on timeout."""
        return super().wait(self._bound(gen), *args, **kwargs)

    def _bound(self, gen: PQGen[RV]) -> PQGen[RV]:
        try:
            events = next(gen)
            received_at = time.monotonic()
            while True:
                # psycopg resumes this ten times a second, even if nothing is ready.
                ready = yield events
                if ready and (time.monotonic() - received_at < _SHORT_WAIT_SECONDS or self._is_ready(events)):
                    received_at = time.monotonic()
                else:
                    self._check_silence(time.monotonic() - received_at)
                events = gen.send(ready)
        except StopIteration as end:
            value: RV = end.value
            return value

    def has_input(self, seconds: float) -> bool:
        """Wait until the server sends something. Return ``False`` on timeout."""
        return self._is_ready(selectors.EVENT_READ, seconds)

    def _is_ready(self, events: int, seconds: float = 0) -> bool:
        """Check the socket directly: the C extension of psycopg 3.2.2 also reports a poll timeout as ready."""
        with selectors.DefaultSelector() as selector:
            selector.register(self.pgconn.socket, events)
            return bool(selector.select(seconds))

    def _check_silence(self, seconds: float) -> None:
        if self.silence_seconds is not None and seconds > self.silence_seconds:
            self.pgconn.finish()
            raise psycopg.OperationalError(f"Disconnected because the server did not respond for {seconds:.0f}s.")
