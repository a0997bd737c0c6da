"""Suspend ``tcp_user_timeout`` during ``executemany()`` and ``copy()``.

These keep sending while the server works. Linux would also apply the timeout to a healthy server that is too busy to
read. The server reads any other statement completely before it runs it.
"""

import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

import psycopg


class BulkCursor:
    """A mixin for psycopg's cursors."""

    def executemany(self: Any, *args: Any, **options: Any) -> Any:
        with _without_timeout(self.connection):
            return super().executemany(*args, **options)  # type: ignore[misc]

    @contextmanager
    def copy(self: Any, *args: Any, **options: Any) -> Iterator[Any]:
        with _without_timeout(self.connection), super().copy(*args, **options) as copy:  # type: ignore[misc]
            yield copy


@contextmanager
def _without_timeout(connection: psycopg.Connection[Any]) -> Iterator[None]:
    previous = _replace_timeout(connection, 0)
    try:
        yield
    finally:
        _replace_timeout(connection, previous)


def _replace_timeout(connection: psycopg.Connection[Any], milliseconds: int) -> int:
    """Return the previous value. Other systems, Unix sockets and closed connections have none."""
    if option := getattr(socket, "TCP_USER_TIMEOUT", None):
        with suppress(OSError, psycopg.Error), socket.socket(fileno=socket.dup(connection.fileno())) as own:
            previous = own.getsockopt(socket.IPPROTO_TCP, option)
            own.setsockopt(socket.IPPROTO_TCP, option, milliseconds)
            return previous
    return 0
