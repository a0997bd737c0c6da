"""Fixtures for the alert tests."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import django
import pytest

from tests.alerts.project import Backend, Site
from tests.maintenance.connections import gateway, other_gateway, rows
from tests.worker.handlers import declare, gate
from tests.worker.workers import run_until_empty, start

__all__ = ["declare", "gate", "gateway", "other_gateway", "rows", "run_until_empty", "start"]


@pytest.fixture
def site(settings, rows, gateway):
    settings.ADMINS = [("Ops", "ops@example.com")] if django.VERSION < (6,) else ["ops@example.com"]
    if django.VERSION < (6, 1):
        settings.EMAIL_BACKEND = "tests.alerts.project.Backend"
    else:
        settings.MAILERS = {"default": {"BACKEND": "tests.alerts.project.Backend"}}
    real_clock = rows.one("select pg_get_functiondef('pgbroker.clock'::regproc)")
    site = Site(settings, rows, gateway)
    site.configure()
    yield site
    Backend.before_send = None
    rows.run(real_clock)


class _Webhook(BaseHTTPRequestHandler):
    def do_POST(self):
        self.server.received.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.send_response(self.server.status)
        self.send_header("Location", self.path)
        if self.server.retry_after:
            self.send_header("Retry-After", self.server.retry_after)
        self.end_headers()

    def do_GET(self):
        self.send_response(200)
        self.end_headers()

    def log_message(self, *args):
        """Suppress request logging."""


@pytest.fixture
def webhook():
    """A chat server on loopback. It stores each body in ``received`` and responds with ``status``."""
    server = ThreadingHTTPServer(("127.0.0.1", 0), _Webhook)
    server.received, server.status, server.retry_after = [], 200, None
    server.url = f"http://127.0.0.1:{server.server_port}/services/s3cret"
    thread = threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True)
    thread.start()
    yield server
    server.shutdown()
    thread.join(60)
    server.server_close()
