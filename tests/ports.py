"""Loopback ports for servers that a test starts later, or stops and starts again."""

import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def reserved_port() -> Iterator[int]:
    """Yield a port that refuses connections until a server binds it with ``SO_REUSEADDR``.

    On Linux the port stays bound, so the kernel can't assign it to a parallel test. Other systems don't let the server
    share a bound port, so there it is released at once.
    """
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        port = holder.getsockname()[1]
        if sys.platform != "linux":
            holder.close()
        yield port
