"""The job type that delivers one message through the real backend."""

import re
from collections.abc import Mapping
from contextlib import suppress
from smtplib import SMTP, SMTPDataError, SMTPRecipientsRefused, SMTPSenderRefused
from typing import Any

from django.conf import settings
from django.core import mail
from django.utils.encoding import force_bytes

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.arguments import Encrypted
from django_pgbroker.domain.directives import Discard
from django_pgbroker.domain.errors import InvalidArguments
from django_pgbroker.domain.names import MAIL_JOB_TYPE
from django_pgbroker.domain.payload import DEFAULT_LIMIT_BYTES
from django_pgbroker.domain.stops import JobStopped
from django_pgbroker.mail.backend import EmailBackend
from django_pgbroker.mail.messages import StoredMessage
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.direct_mail import make_direct
from django_pgbroker.runtime.redaction import remember_secrets

#: For a backend without a timeout, such as SMTP by default. A job's timeout can't interrupt a blocked socket.
SOCKET_TIMEOUT_SECONDS = 60.0

_LOGIN_REQUIRED = 530
#: As the reply to RCPT, this is temporary (RFC 5321, section 4.5.3.1.10).
_TOO_MANY_RECIPIENTS = 552

_ENHANCED_STATUS_CODE = re.compile(rb"[245]\.\d{1,3}\.\d{1,3}\b")
_LONG_WORD = re.compile(r"[^\W_]{6,}")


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
    """Send a message. Once the server has accepted it, the cursor has the remaining recipients and their codes."""
    if ctx.cursor == {}:
        return
    message = StoredMessage(email_content, unstored_attributes, ctx.cursor or ())
    _hide_tokens(message)
    backend = _create_backend(mailer)
    try:
        refused = _send(backend, message)
        # The message is sent, so neither a shutdown nor a database outage may fail the attempt.
        with suppress(Exception, JobStopped):
            ctx.save_cursor({address: code for address, (code, _) in refused.items()})
        if refused:
            raise SMTPRecipientsRefused(refused)
    except (SMTPSenderRefused, SMTPRecipientsRefused, SMTPDataError) as error:  # Other errors concern the connection.
        if isinstance(error, SMTPDataError):
            _keep_only_codes(error)
        if _is_permanent(error):
            raise Discard("The mail server rejected the message permanently.") from error
        raise
    finally:
        with suppress(Exception):  # A failed QUIT must not repeat a message that the server has accepted.
            backend.close()


def _create_backend(alias: str | None) -> Any:
    """The mailer may have become a direct one since the job was enqueued."""
    has_mailers = hasattr(mail, "mailers") and hasattr(settings, "MAILERS")
    return make_direct(mail.mailers[alias or "default"] if has_mailers else EmailBackend(), SOCKET_TIMEOUT_SECONDS)


def _send(backend: Any, message: StoredMessage) -> dict[str, tuple[int, bytes]]:
    """Return the recipients that an SMTP server has refused while it accepted others."""
    refused: dict[str, tuple[int, bytes]] = {}
    backend.open()
    if isinstance(getattr(backend, "connection", None), SMTP):
        backend.connection = _RecordingConnection(backend.connection, refused)
    if backend.send_messages([message]) == 0:
        raise Discard("The email backend did not send the message, and raised no error. Check its logs.")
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


def _is_permanent(error: SMTPSenderRefused | SMTPRecipientsRefused | SMTPDataError) -> bool:
    if isinstance(error, SMTPRecipientsRefused):
        codes, temporary = [code for code, _ in error.recipients.values()], {_LOGIN_REQUIRED, _TOO_MANY_RECIPIENTS}
    else:
        codes, temporary = [error.smtp_code], {_LOGIN_REQUIRED}
    return all(code >= 500 and code not in temporary for code in codes)


def _keep_only_codes(error: SMTPDataError) -> None:
    """The server has read the message, so the text of its reply can quote any part of it, in any encoding."""
    status = _ENHANCED_STATUS_CODE.match(force_bytes(error.smtp_error))
    error.smtp_error = status[0] if status else b""
    error.args = (error.smtp_code, error.smtp_error)


def _hide_tokens(message: StoredMessage) -> None:
    """Redaction knows only whole lines. An HTTP API's error has no code that could replace its text."""
    text = " ".join(map(str, [message.subject, message.body, *(body for body, _ in message.alternatives)]))
    remember_secrets({"tokens": [word for word in _LONG_WORD.findall(text) if not word.isalpha()]}, ["tokens"])


def _refuse_change(old: Mapping[str, Any], new: Mapping[str, Any]) -> None:
    """An edit could send a hidden message through another mailer, or show recipients who don't receive it."""
    for name, value in new.items():
        if not isinstance(value, Encrypted) and value != old.get(name):
            raise InvalidArguments(MAIL_JOB_TYPE, name, "An email cannot be changed. Send a new message instead.")
