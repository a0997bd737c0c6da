"""A webhook receiver that verifies signatures with the reference library."""

import threading
from base64 import b64encode
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from standardwebhooks import Webhook

SECRET = "whsec_" + b64encode(bytes(range(32))).decode()
PATH = "/hooks/hunter2?token=hunter2"


class Request(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.payload = Webhook(SECRET).verify(body, dict(self.headers))
        self.server.payloads.append(self.payload)
        self.server.ids.append(self.headers["webhook-id"])
        self.server.clients.add(self.client_address)
        assert self.path == PATH
        with suppress(OSError):
            self.server.respond(self)

    def reply(self, status=200, headers=None):
        self.send_response_only(status)
        for name, value in {"Content-Length": "0", **(headers or {})}.items():
            self.send_header(name, value)
        self.end_headers()


class Endpoint(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, tls):
        super().__init__(("127.0.0.1", 0), Request)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.options = {"url": f"http{'s' if tls else ''}://127.0.0.1:{self.server_port}{PATH}", "secret": SECRET}
        self.payloads, self.ids, self.clients = [], [], set()
        self.respond = Request.reply


@contextmanager
def serve(tls=None):
    with Endpoint(tls) as endpoint:
        threading.Thread(target=endpoint.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield endpoint
        finally:
            endpoint.shutdown()
