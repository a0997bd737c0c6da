"""A paid model on loopback, which is sometimes overloaded or down, and can't read one page."""

import json
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple

BLOCK_SECONDS = 5


class Call(NamedTuple):
    at: float
    path: str
    data: object
    status: int


class ModelServer(ThreadingHTTPServer):
    request_queue_size = 100

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.calls = []
        self.broken_page = None
        self._lock = threading.Lock()
        self._blocked_until = 0.0
        self._failed = set()

    def record(self, path, data):
        with self._lock:
            now, status = time.monotonic(), 200
            if path == "read" and len(self.calls) % 700 == 300:
                self._blocked_until = now + BLOCK_SECONDS
            key = data if path == "read" else "embed"
            if key == self.broken_page:
                status = 422
            elif path == "read" and now < self._blocked_until:
                status = 429
            elif key not in self._failed and (path == "embed" or data % 50 == 0):
                self._failed.add(key)
                status = 503
            self.calls.append(Call(now, path, data, status))
            return status

    def list_calls(self, path, status=None):
        return [call for call in [*self.calls] if call.path == path and status in (None, call.status)]

    def handle_error(self, request, client_address):
        """A killed worker doesn't read its reply."""


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        path, data = self.path.strip("/"), json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        status = self.server.record(path, data)
        time.sleep(0.2 if status == 200 else 0)
        body = json.dumps(f"text {data}" if path == "read" else [[text] for text in data]).encode()
        self.send_response(status)
        if status == 429:
            self.send_header("Retry-After", str(BLOCK_SECONDS))
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass
