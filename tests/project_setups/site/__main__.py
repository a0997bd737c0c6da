"""Serve the site from one thread on a free port, and print the port."""

from wsgiref.simple_server import make_server

from django.core.wsgi import get_wsgi_application

with make_server("127.0.0.1", 0, get_wsgi_application()) as server:
    print(f"port {server.server_port}", flush=True)  # noqa: T201
    server.serve_forever()
