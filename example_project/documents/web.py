"""Choose a port for the demo's web server, start the server, and wait until it responds."""

import os
import re
import socket
import time
import urllib.error
import urllib.request
from collections.abc import Callable

from django.conf import settings

from example_project.documents.children import Child, ChildEnded, Children

HOST = "127.0.0.1"
START_SECONDS = 30
#: Port 0 lets the operating system choose a free port.
ANY = 0


class PortTaken(Exception):
    """The requested port is in use."""


def choose_port(preferred: int) -> int:
    """Return ``preferred``, or 0 for any free port if it is in use and PORT is not set.

    Raises:
        PortTaken: PORT is set to a port that is in use.
    """
    if is_free(preferred):
        return preferred
    if os.environ.get("PORT"):
        raise PortTaken(f"Port {preferred} is in use. Set PORT to another port, or unset it to use any free port.")
    return ANY


def is_free(port: int) -> bool:
    """Return whether a server could listen on this local port."""
    with socket.socket() as listener:
        # Set SO_REUSEADDR as the web server does, so that recently closed connections don't block the port.
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            listener.bind((HOST, port))
        except OSError:
            return False
    return True


def responds(address: str) -> bool:
    """Return whether a request to ``address`` succeeds."""
    try:
        with urllib.request.urlopen(address, timeout=5) as response:  # noqa: S310 (our own http address)
            return bool(response.status == 200)
    except (urllib.error.URLError, OSError):
        return False


def start_web_server(children: Children, pause: Callable[[], None]) -> str:
    """Start the web server, and return the admin's URL once it responds.

    Args:
        children: The child processes to add the server to.
        pause: Called between checks. It raises ChildEnded if a child has exited.

    Raises:
        ChildEnded: The server did not start.
        PortTaken: PORT is set to a port that is in use.
    """
    port = choose_port(settings.PORT)
    server = run_server(children, port)
    deadline = time.monotonic() + START_SECONDS
    while True:
        address = served_at(server.tail())
        if address and responds(f"{address}admin/"):
            return f"{address}admin/"
        if time.monotonic() > deadline:
            raise ChildEnded(f"The web server is not responding on port {port}. Last output:\n{server.tail()}")
        try:
            pause()
        except ChildEnded:
            # Another process may have taken the port between the check and the server's start.
            if not server.has_ended() or choose_port(port) == port:
                raise
            children.remove(server)
            port = ANY
            server = run_server(children, port)


def run_server(children: Children, port: int) -> Child:
    """Start ``runserver``, which prints the address that it listens on."""
    return children.start("web server", "runserver", "--noreload", f"{HOST}:{port}")


def served_at(output: str) -> str | None:
    """Return the address that the server has printed, or None if it is not listening yet."""
    found = re.search(rf"server at (http://{re.escape(HOST)}:\d+/)", output)
    return found and found.group(1)
