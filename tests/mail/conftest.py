"""An SMTP server on loopback, and a project whose only change is the path of its email backend."""

import asyncio
import threading
from email import message_from_bytes, policy

import django
import pytest
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult

from django_pgbroker.domain.names import MAIL_BACKEND
from tests.ports import reserved_port
from tests.worker.handlers import gate
from tests.worker.workers import run_until_empty, start

__all__ = ["gate", "run_until_empty", "start"]

SMTP = "django.core.mail.backends.smtp.EmailBackend"


class Server:
    """Stores the accepted envelopes in ``received``, and all that reached ``DATA`` in ``attempts``."""

    def __init__(self, port):
        self.port = port
        self.received, self.attempts, self.logins = [], [], []
        #: The replies to the next messages, and to recipients.
        self.replies, self.refused = [], {}
        self.accepts_login = True
        self.is_responding = threading.Event()
        self.is_responding.set()
        self.is_quitting, self.may_quit = threading.Event(), threading.Event()
        self.may_quit.set()

    @property
    def messages(self):
        return [message_from_bytes(each.content, policy=policy.default) for each in self.received]

    @property
    def recipients(self):
        return [each.rcpt_tos for each in self.received]

    def authenticate(self, server, session, envelope, mechanism, data):
        self.logins.append((data.login.decode(), data.password.decode()))
        return AuthResult(success=self.accepts_login, handled=False)

    async def handle_RCPT(self, server, session, envelope, address, options):  # noqa: N802
        await asyncio.to_thread(self.is_responding.wait, 60)
        if address not in self.refused:
            envelope.rcpt_tos.append(address)
        return self.refused.get(address, "250 OK")

    async def handle_DATA(self, server, session, envelope):  # noqa: N802
        self.attempts.append(envelope)
        if self.replies:
            return self.replies.pop(0)
        self.received.append(envelope)
        return "250 OK"

    async def handle_QUIT(self, server, session, envelope):  # noqa: N802
        self.is_quitting.set()
        await asyncio.to_thread(self.may_quit.wait, 60)
        return "221 Bye"


@pytest.fixture
def server():
    with reserved_port() as port:
        server = Server(port)
        controller = Controller(
            server, "127.0.0.1", port, ready_timeout=60, server_hostname="localhost",
            authenticator=server.authenticate, auth_require_tls=False,
        )  # fmt: skip
        controller.start()
        yield server
        server.is_responding.set()
        server.may_quit.set()
        controller.stop()


@pytest.fixture(params=["MAILERS" if django.VERSION >= (6, 1) else "EMAIL_BACKEND"])
def use_backend(request, settings, server):
    """Return a function that sets the project's backend, in the style that its Django recommends."""

    def use_backend(path=MAIL_BACKEND, **options):
        if request.param == "MAILERS":
            options = options or {"host": "127.0.0.1", "port": server.port}
            settings.MAILERS = {"default": {"BACKEND": path, "OPTIONS": options}}
        else:
            settings.EMAIL_HOST, settings.EMAIL_PORT, settings.EMAIL_BACKEND = "127.0.0.1", server.port, path

    return use_backend


@pytest.fixture(autouse=True)
def project(broker_database, use_backend):
    use_backend()
