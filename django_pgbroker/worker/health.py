"""Serve ``/livez``, ``/readyz`` and any other endpoints of ``--health-port``."""

import json
import socket
import sys
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer
from typing import Any, NamedTuple, Protocol

from django_pgbroker.worker.leases import LeaseKeeper

#: A main loop that has not iterated for this long is stuck. All of its waits are shorter.
LOOP_LIMIT_SECONDS = 60.0

#: Silent clients are disconnected after this long.
_CLIENT_SECONDS = 5.0


class Response(NamedTuple):
    status: HTTPStatus
    content_type: str
    body: bytes


#: Maps paths to functions that receive the query string.
type Routes = Mapping[str, Callable[[str], Response]]


def json_response(status: HTTPStatus, body: Mapping[str, Any]) -> Response:
    return Response(status, "application/json", json.dumps(body).encode() + b"\n")


class Health(Protocol):
    """The health of a process, for its probes. Each ``*_failure`` method returns the reason for a 503, or ``None``."""

    def liveness_failure(self) -> str | None: ...

    def readiness_failure(self) -> str | None: ...

    def describe(self) -> dict[str, Any]: ...


@dataclass
class HealthState:
    """A worker's health. Updated by the main thread and read by the server's threads."""

    name: str
    is_draining: Callable[[], bool]
    is_database_down: Callable[[], bool]
    has_unsaved_results: Callable[[], bool] = bool
    #: Returns why this process's maintenance tasks are not running, or ``None``.
    maintenance_failure: Callable[[], str | None] = lambda: None
    loop_limit_seconds: float = LOOP_LIMIT_SECONDS
    worker_id: int | None = None
    _keeper: LeaseKeeper | None = None
    _running_ids: Callable[[], set[int]] = set
    iterated_at: float = field(default_factory=time.monotonic)
    _cycle_at: float | None = None

    def attach(self, worker_id: int, keeper: LeaseKeeper, running_ids: Callable[[], set[int]]) -> None:
        self._keeper, self._running_ids, self.worker_id = keeper, running_ids, worker_id

    def record_iteration(self) -> None:
        self.iterated_at = time.monotonic()

    def record_cycle(self) -> None:
        self._cycle_at = time.monotonic()

    def liveness_failure(self) -> str | None:
        """Return why the process should be restarted, or ``None``."""
        # A restart would lose these results, and would not bring the database back.
        if self.is_database_down() and self.has_unsaved_results():
            return None
        silence = time.monotonic() - self.iterated_at
        if silence > self.loop_limit_seconds:
            return f"the main loop has been stalled for {silence:.0f}s"
        if self._keeper and self._keeper.is_renewal_overdue and self._running_ids():
            return "the leases of running jobs cannot be renewed"
        return None

    def readiness_failure(self) -> str | None:
        """Return why the worker is not taking jobs or running maintenance, or ``None``."""
        if self._keeper is None:
            return "not registered yet"
        if self.is_draining():
            return "draining"
        if self.is_database_down() or self._keeper.is_renewal_overdue:
            return "the database is unavailable"
        return self.liveness_failure() or self.maintenance_failure()

    def describe(self) -> dict[str, Any]:
        now = time.monotonic()
        return {
            "worker": self.name,
            "worker_id": self.worker_id,
            "running": len(self._running_ids()),
            "seconds_since_last_turn": None if self._cycle_at is None else round(now - self._cycle_at, 3),
            "seconds_since_last_renewal": round(self._keeper.seconds_since_renewal, 3) if self._keeper else None,
            "draining": self.is_draining(),
        }


class HealthServer:
    """An HTTP server in a daemon thread. Port 0 picks a free port. Raises ``OSError`` if it cannot bind."""

    def __init__(self, health: Health, host: str, port: int, routes: Routes | None = None) -> None:
        self._server = _Server((host, port), _make_handler(health, routes or {}))
        self._thread = threading.Thread(
            target=self._server.serve_forever, kwargs={"poll_interval": 0.2}, name="pgbroker-health", daemon=True
        )

    @property
    def port(self) -> int:
        return int(self._server.server_address[1])

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._server.shutdown()
        self._server.server_close()


def require_address(host: str, port: int) -> None:
    """Raise ``OSError`` if the address cannot be bound."""
    _Server((host, port), BaseHTTPRequestHandler).server_close()


class _Server(ThreadingHTTPServer):
    def __init__(self, address: tuple[str, int], handler: type[BaseHTTPRequestHandler]) -> None:
        self.address_family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        super().__init__(address, handler)

    def server_bind(self) -> None:
        """Skip the host name lookup, which can take seconds."""
        TCPServer.server_bind(self)
        self.server_name, self.server_port = self.server_address[:2]  # type: ignore[assignment]

    daemon_threads = True
    # With the default of 5, a burst of probes can wait for more than a second.
    request_queue_size = 64
    # Two workers on one port would answer each other's probes.
    allow_reuse_port = False

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignore clients that disconnect."""
        if not isinstance(sys.exception(), OSError):
            super().handle_error(request, client_address)


def _make_handler(health: Health, routes: Routes) -> type[BaseHTTPRequestHandler]:
    class Handler(BaseHTTPRequestHandler):
        timeout = _CLIENT_SECONDS
        server_version = "pgbroker"
        sys_version = ""

        def do_GET(self) -> None:
            path, _, query = self.path.partition("?")
            match path:
                case "/livez":
                    self._send_status(health.liveness_failure())
                case "/readyz":
                    self._send_status(health.readiness_failure())
                case _ if path in routes:
                    self._send(*routes[path](query))
                case _:
                    self._send_json(
                        HTTPStatus.NOT_FOUND, {"status": "not found", "paths": ["/livez", "/readyz", *routes]}
                    )

        do_HEAD = do_GET  # noqa: N815 - the names that http.server looks for

        def _send_status(self, reason: str | None) -> None:
            if reason is None:
                self._send_json(HTTPStatus.OK, {"status": "ok", **health.describe()})
            else:
                self._send_json(
                    HTTPStatus.SERVICE_UNAVAILABLE, {"status": "failing", "reason": reason, **health.describe()}
                )

        def _send_json(self, status: HTTPStatus, body: dict[str, Any]) -> None:
            self._send(*json_response(status, body))

        def _send(self, status: HTTPStatus, content_type: str, data: bytes) -> None:
            self.send_response(status)
            self.send_header("Content-Type", content_type)
            self.send_header("Content-Length", str(len(data)))
            self.send_header("Cache-Control", "no-store")
            self.end_headers()
            if self.command != "HEAD":
                self.wfile.write(data)

        def send_error(self, code: int, message: str | None = None, explain: str | None = None) -> None:
            """Send protocol errors as JSON too."""
            self.close_connection = True
            phrase = HTTPStatus(code).phrase.lower()
            self._send_json(HTTPStatus(code), {"status": phrase})

        def log_message(self, format: str, *args: Any) -> None:  # noqa: A002 - the name in http.server
            """Do not log probes."""

    return Handler
