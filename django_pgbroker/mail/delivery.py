"""The job type that delivers one message through the real backend."""

from collections.abc import Mapping
from contextlib import suppress
from smtplib import (
    SMTP,
    SMTPAuthenticationError,
    SMTPDataError,
    SMTPRecipientsRefused,
    SMTPResponseException,
    SMTPSenderRefused,
)
from typing import Any

from django.conf import settings
from django.core import mail

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.arguments import Encrypted
from django_pgbroker.domain.directives import Discard, Retry
from django_pgbroker.domain.errors import InvalidArguments
from django_pgbroker.domain.names import MAIL_JOB_TYPE
from django_pgbroker.domain.payload import DEFAULT_LIMIT_BYTES
from django_pgbroker.mail.backend import EmailBackend
from django_pgbroker.mail.messages import StoredMessage
from django_pgbroker.registry import JobType, registry

#: For a backend without a timeout, such as SMTP by default. A job's timeout can't interrupt a blocked socket.
SOCKET_TIMEOUT_SECONDS = 60.0

_LOGIN_REQUIRED = 530
# These don't quote the username, because some providers use an API key for it.
_REFUSED_LOGIN = "The mail server refused the login. Check the username and password in your email settings."
_MISSING_LOGIN = "The mail server requires a login or TLS. Add them to your email settings."


def declare_job_type() -> None:
    registry.register(
        JobType(
            MAIL_JOB_TYPE,
            deliver,
            sensitive=["email_content"] if get_settings().encryption_keys else (),
            # A sent message can have a password reset link, or megabytes of attachments.
            keep="failures",
            payload_limit_bytes=DEFAULT_LIMIT_BYTES,
            check_change=_refuse_change,
        )
    )


def deliver(
    *, recipients: Any, mailer: str | None, email_content: Any, unstored_attributes: list[str], ctx: Any
) -> None:
    """Send a message. The cursor lists the remaining recipients if the server has accepted only some."""
    message = StoredMessage(email_content, unstored_attributes, ctx.cursor)
    try:
        if refused := _send(_create_backend(mailer), message):
            ctx.save_cursor(list(refused))
            raise SMTPRecipientsRefused(refused)
    except SMTPAuthenticationError as error:
        raise Retry(reason=_REFUSED_LOGIN) from error
    except (SMTPSenderRefused, SMTPRecipientsRefused, SMTPDataError) as error:  # Other errors concern the connection.
        codes = _list_codes(error)
        if _LOGIN_REQUIRED in codes:
            raise Retry(reason=_MISSING_LOGIN) from error
        if all(code >= 500 for code in codes):
            raise Discard("The mail server rejected the message permanently.") from error
        raise


def _create_backend(alias: str | None) -> Any:
    """The mailer may have become a direct one since the job was enqueued."""
    has_mailers = hasattr(mail, "mailers") and hasattr(settings, "MAILERS")
    backend: Any = mail.mailers[alias or "default"] if has_mailers else EmailBackend()
    if isinstance(backend, EmailBackend):
        backend = backend.create_real_backend()
    if getattr(backend, "timeout", SOCKET_TIMEOUT_SECONDS) is None:
        backend.timeout = SOCKET_TIMEOUT_SECONDS
    return backend


def _send(backend: Any, message: StoredMessage) -> dict[str, tuple[int, bytes]]:
    """Return the recipients that an SMTP server has refused while it accepted others."""
    refused: dict[str, tuple[int, bytes]] = {}
    try:
        backend.open()
        if isinstance(getattr(backend, "connection", None), SMTP):
            backend.connection = _RecordingConnection(backend.connection, refused)
        if backend.send_messages([message]) == 0:
            raise Discard("The email backend did not send the message, and raised no error. Check its logs.")
    finally:
        with suppress(Exception):  # A failed QUIT must not repeat a message that the server has accepted.
            backend.close()
    return refused


class _RecordingConnection:
    """Keeps the result of ``sendmail()``, which Django's SMTP backend ignores."""

    def __init__(self, connection: SMTP, refused: dict[str, tuple[int, bytes]]) -> None:
        self._connection = connection
        self._refused = refused

    def __getattr__(self, name: str) -> Any:
        return getattr(self._connection, name)

    def sendmail(self, *args: Any, **kwargs: Any) -> dict[str, tuple[int, bytes]]:
        refused = self._connection.sendmail(*args, **kwargs)
        self._refused.update(refused)
        return refused


def _list_codes(error: SMTPRecipientsRefused | SMTPResponseException) -> list[int]:
    if isinstance(error, SMTPRecipientsRefused):
        return [code for code, _ in error.recipients.values()]
    return [error.smtp_code]


def _refuse_change(old: Mapping[str, Any], new: Mapping[str, Any]) -> None:
    """An edit could send a hidden message through another mailer, or show recipients who don't receive it."""
    for name, value in new.items():
        if not isinstance(value, Encrypted) and value != old.get(name):
            raise InvalidArguments(MAIL_JOB_TYPE, name, "An email cannot be changed. Send a new message instead.")
