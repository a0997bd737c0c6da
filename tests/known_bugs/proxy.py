"""A TCP proxy for PostgreSQL that can withhold the responses on chosen connections, without a FIN or a reset."""

import contextlib
import socket
import threading
import time
from collections.abc import Iterator
from typing import Any

from django.db import connections

from tests.maintenance.waiting import wait_until
from tests.ports import reserved_port
from tests.worker_processes.processes import database_of_this_run

_SIZE = 65_536

#: A connection is idle if its last message came from the server at least this long ago.
_QUIET_SECONDS = 0.1


#: psycopg sometimes ends a completed pipeline with a lone Flush message, which gets no response.
_FLUSH = b"H\x00\x00\x00\x04"


class ProxiedConnection:
    """One connection through the proxy. Its first packet contains the application name."""

    def __init__(self, client: socket.socket, server: socket.socket) -> None:
        self.ends = (client, server)
        self.begin = b""
        self.passes = threading.Event()
        self.passes.set()
        self.is_open = True
        self._answered_at: float | None = None

    @property
    def is_idle(self) -> bool:
        """Whether no statement is in flight."""
        return self._answered_at is not None and time.monotonic() - self._answered_at > _QUIET_SECONDS

    def note(self, *, is_response: bool) -> None:
        self._answered_at = time.monotonic() if is_response else None

    def close(self) -> None:
        self.is_open = False
        for end in self.ends:
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
            end.close()


class Proxy:
    """Listens on the loopback interface and forwards to the test database's server."""

    def __init__(self) -> None:
        self._reservation = contextlib.ExitStack()
        self.port = self._reservation.enter_context(reserved_port())
        self._listening = socket.create_server(("127.0.0.1", self.port))
        params = connections["default"].get_connection_params()
        self._host, self._server_port = params.get("host") or "localhost", int(params.get("port") or 5432)
        self.flows: list[ProxiedConnection] = []
        threading.Thread(target=self._accept, daemon=True).start()

    @property
    def database(self) -> dict[str, Any]:
        """A ``DATABASES`` entry for the test database that connects through the proxy."""
        return {
            **database_of_this_run(),
            "HOST": "127.0.0.1",
            "PORT": str(self.port),
            "OPTIONS": {"sslmode": "disable"},
        }

    def withhold_responses(self, role: str) -> list[ProxiedConnection]:
        """Wait until the connections for ``role`` are idle, then withhold the server's responses on them."""
        wait_until(lambda: self._find(role) and all(flow.is_idle for flow in self._find(role)), f"{role} is idle")
        held = self._find(role)
        for flow in held:
            flow.passes.clear()
        return held

    def _find(self, role: str) -> list[ProxiedConnection]:
        free = [flow for flow in self.flows if flow.is_open and flow.passes.is_set()]
        return [flow for flow in free if f"pgbroker {role}".encode() in flow.begin]

    def refuse(self) -> None:
        """Stop accepting new connections."""
        # A thread in accept() keeps the socket open until it is shut down.
        with contextlib.suppress(OSError):
            self._listening.shutdown(socket.SHUT_RDWR)
        self._listening.close()

    def close(self) -> None:
        self.refuse()
        for flow in self.flows:
            flow.passes.set()
            flow.close()
        self._reservation.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listening.accept()
                flow = ProxiedConnection(client, self._connect_to_server())
                self.flows.append(flow)
                for pump in (self._forward_requests, self._forward_responses):
                    threading.Thread(target=pump, args=(flow,), daemon=True).start()

    def _connect_to_server(self) -> socket.socket:
        if self._host.startswith("/"):
            server = socket.socket(socket.AF_UNIX)
            server.connect(f"{self._host}/.s.PGSQL.{self._server_port}")
            return server
        return socket.create_connection((self._host, self._server_port))

    def _forward_requests(self, flow: ProxiedConnection) -> None:
        client, server = flow.ends
        with contextlib.suppress(OSError):
            while data := client.recv(_SIZE):
                flow.begin = flow.begin or data
                if data != _FLUSH:
                    flow.note(is_response=False)
                server.sendall(data)
        flow.close()

    def _forward_responses(self, flow: ProxiedConnection) -> None:
        client, server = flow.ends
        with contextlib.suppress(OSError):
            while data := server.recv(_SIZE):
                flow.passes.wait()
                client.sendall(data)
                flow.note(is_response=True)
        flow.close()


@contextlib.contextmanager
def proxied() -> Iterator[Proxy]:
    """Run a proxy for the duration of the block."""
    proxy = Proxy()
    try:
        yield proxy
    finally:
        proxy.close()
