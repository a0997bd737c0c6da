"""A loopback proxy that puts a network's delay between a database and its clients."""

import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from queue import SimpleQueue
from socketserver import BaseRequestHandler, ThreadingTCPServer
from urllib.parse import quote

from psycopg import ConnectionInfo

ROUND_TRIP_SECONDS = 0.02


@contextmanager
def distant(database: ConnectionInfo) -> Iterator[str]:
    """Yield a URL of the database through which each round trip takes ``ROUND_TRIP_SECONDS`` longer."""

    class Handler(BaseRequestHandler):
        def handle(self) -> None:
            with connect(database.host, database.port) as server:
                threading.Thread(target=forward, args=(server, self.request), daemon=True).start()
                forward(self.request, server)

    with ThreadingTCPServer(("127.0.0.1", 0), Handler) as proxy:
        proxy.daemon_threads = True
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        login = ":".join(quote(part, safe="") for part in (database.user, database.password) if part)
        try:
            yield f"postgresql://{login}@127.0.0.1:{proxy.server_address[1]}/{database.dbname}"
        finally:
            proxy.shutdown()


def connect(host: str, port: int) -> socket.socket:
    if not host.startswith("/"):
        return socket.create_connection((host, port))
    server = socket.socket(socket.AF_UNIX)
    server.connect(f"{host}/.s.PGSQL.{port}")
    return server


def forward(source: socket.socket, target: socket.socket) -> None:
    """Deliver each packet half a round trip after it arrived. As on a network, their delays overlap."""
    packets: SimpleQueue[tuple[float, bytes]] = SimpleQueue()

    def receive() -> None:
        with suppress(OSError):
            while data := source.recv(65536):
                packets.put((time.monotonic() + ROUND_TRIP_SECONDS / 2, data))
        packets.put((0, b""))

    threading.Thread(target=receive, daemon=True).start()
    with suppress(OSError):
        if target.family != socket.AF_UNIX:
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for due_at, data in iter(packets.get, (0, b"")):
            time.sleep(max(due_at - time.monotonic(), 0))
            target.sendall(data)
        target.shutdown(socket.SHUT_RDWR)
