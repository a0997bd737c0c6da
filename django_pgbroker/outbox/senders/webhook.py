"""POST messages in the Standard Webhooks format."""

import hmac
import socket
import ssl
import time
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from threading import Event, Timer

from django_pgbroker.domain.directives import Discard
from django_pgbroker.domain.errors import DeliveryFailed, MessageRejected
from django_pgbroker.outbox.message import Message, encode_body
from django_pgbroker.outbox.senders.base import SequentialSender
from django_pgbroker.runtime.private_requests import call_privately

_MAX_RESPONSE_BYTES = 65_536

#: Other 4xx statuses can come from a wrong secret or a bad deploy, so a retry may succeed.
_PERMANENT = (HTTPStatus.REQUEST_ENTITY_TOO_LARGE, HTTPStatus.UNPROCESSABLE_ENTITY)

#: The 4xx statuses that don't depend on the message.
_ENDPOINT_FAILURES = (401, 405, 407, 408, 410, 421, 429)


class _FinalResponse(HTTPResponse):
    """Skip informational responses such as 103 Early Hints. http.client only skips 100."""

    def begin(self) -> None:
        super().begin()
        while HTTPStatus.SWITCHING_PROTOCOLS < self.status < HTTPStatus.OK:
            self.headers = None  # type: ignore[assignment]
            super().begin()


class WebhookSender(SequentialSender):
    def open(self) -> None:
        address, timeout = self.destination.address, self.destination.timeout
        self._target = (address.path or "/") + (f"?{address.query}" if address.query else "")
        self._connection = (
            HTTPSConnection(address.netloc, timeout=timeout, context=ssl.create_default_context())
            if address.scheme == "https"
            else HTTPConnection(address.netloc, timeout=timeout)
        )
        self._connection.response_class = _FinalResponse
        self.cleanup.callback(self._connection.close)

    def send_one(self, message: Message) -> None:
        is_reused, post = self._connection.sock is not None, partial(self._post, message)
        try:
            response = call_privately(post)
        except (ConnectionError, ssl.SSLError):
            if not is_reused:
                raise
            response = call_privately(post)  # The server has closed the idle connection.
        problem = f"The endpoint returned HTTP {response.status}."
        if response.status in _PERMANENT:
            raise Discard(problem)
        if 300 <= response.status < 400:
            problem += " Redirects aren't followed. Set 'url' to the final URL."
        if not 200 <= response.status < 300:
            is_rejection = 400 <= response.status < 500 and response.status not in _ENDPOINT_FAILURES
            kind = MessageRejected if is_rejection else DeliveryFailed
            raise kind(problem, {"Retry-After": response.getheader("Retry-After", "")})

    def _post(self, message: Message) -> HTTPResponse:
        body, connection, is_reusable = encode_body(message.payload), self._connection, False
        try:
            if connection.sock is None:
                connection.connect()
            with _deadline(connection.sock, self.destination.timeout):
                # A server can refuse a large body, and disconnect before it is sent.
                with suppress(ConnectionError, ssl.SSLEOFError):
                    connection.request("POST", self._target, body, self._headers(message, body))
                # Only the status counts. The body is read so that the connection can be reused.
                with connection.getresponse() as response, suppress(OSError, HTTPException):
                    response.read(_MAX_RESPONSE_BYTES)
                    is_reusable = response.isclosed() and response.status >= 200
        except ConnectionError:
            raise
        except HTTPException as error:
            # Its text quotes the response, which can repeat part of the URL.
            raise DeliveryFailed(f"The response is not valid HTTP ({type(error).__name__}).") from None
        finally:
            if not is_reusable:
                connection.close()
        return response

    def _headers(self, message: Message, body: bytes) -> dict[str, str]:
        timestamp = str(int(time.time()))
        signed = f"{message.message_id}.{timestamp}.".encode() + body
        signature = b64encode(hmac.digest(self.destination.signing_key, signed, "sha256")).decode()
        return {
            "Content-Type": "application/json",
            "User-Agent": "django-pgbroker",
            "webhook-id": message.message_id,
            "webhook-timestamp": timestamp,
            "webhook-signature": f"v1,{signature}",
        }


@contextmanager
def _deadline(sock: socket.socket, seconds: float) -> Iterator[None]:
    """Limit the total time of a request. A socket's own timeout starts again with every byte."""
    expired = Event()

    def interrupt() -> None:
        expired.set()
        with suppress(OSError):
            # SSLSocket.shutdown() would also turn encryption off for a concurrent write.
            socket.socket.shutdown(sock, socket.SHUT_RDWR)

    timer = Timer(seconds, interrupt)
    timer.daemon = True
    timer.start()
    try:
        yield
    except (OSError, HTTPException) as error:
        if expired.is_set() or isinstance(error, TimeoutError):
            raise DeliveryFailed(f"The endpoint did not respond within {seconds:g}s.") from None
        raise
    finally:
        timer.cancel()
