"""Send a report by email or to a webhook, in a thread of its own."""

import hashlib
import json
import math
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from http.client import HTTPException
from typing import Any
from urllib.error import HTTPError, URLError
from urllib.request import HTTPRedirectHandler, Request, build_opener

from django.conf import settings as django_settings
from django.core import mail
from django.db import connections
from django.views.decorators.debug import sensitive_variables

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.alerts.rules import AlertKind
from django_pgbroker.domain.alerts.settings import AlertSettings
from django_pgbroker.domain.errors import DeliveryFailed
from django_pgbroker.domain.failures.retry_after import find_retry_after
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.text import bounded_str
from django_pgbroker.operations.alerts.descriptions import Report
from django_pgbroker.operations.alerts.formats import format_chat, format_email, format_subject
from django_pgbroker.runtime.direct_mail import make_direct
from django_pgbroker.runtime.django_internals import are_tests_running
from django_pgbroker.runtime.private_requests import call_privately
from django_pgbroker.runtime.sent_messages import SentMessage, is_recording, record
from django_pgbroker.tenancy import Scoped, scope_of_job

#: The timeout of each network operation, and of a whole delivery, which must end before the channel's pause does.
SOCKET_TIMEOUT_SECONDS = 15.0
DELIVERY_TIMEOUT_SECONDS = 45.0

#: Jobs that are enqueued in a report about this ID are marked so that their failure is never reported.
_FAILED_REPORT = "pgbroker.error-report"


class Channel(ABC):
    #: Identifies the channel in the database.
    name: str
    #: Identifies the channel in logs and in the output of commands.
    label: str

    @abstractmethod
    def send(self, report: Report) -> None:
        """Raise an exception unless the report was accepted. Its message is logged."""


class EmailChannel(Channel):
    name = label = "email"

    def __init__(self, recipients: Sequence[str], mailer: str | None) -> None:
        self._recipients = recipients
        self._mailer = mailer

    def send(self, report: Report) -> None:
        subject = f"{django_settings.EMAIL_SUBJECT_PREFIX}{format_subject(report)}"
        message = mail.EmailMessage(subject, format_email(report), django_settings.SERVER_EMAIL, self._recipients)
        backend = make_direct(self._create_backend(), SOCKET_TIMEOUT_SECONDS)
        # Backends that enqueue the message may return None or a list.
        if backend.send_messages([message]) == 0:
            raise DeliveryFailed("The email backend did not accept the message.")

    def _create_backend(self) -> Any:
        if hasattr(mail, "mailers") and (self._mailer is None or hasattr(django_settings, "MAILERS")):
            return mail.mailers[self._mailer or "default"]
        return mail.get_connection(self._mailer)


class _NoRedirects(HTTPRedirectHandler):
    """A redirect would repeat the request as a GET without the message, and look like a success."""

    def redirect_request(self, *_args: Any, **_kwargs: Any) -> None:
        return None


class WebhookChannel(Channel):
    """The URL is a secret, so it is never stored, and errors that could quote it are replaced."""

    def __init__(self, url: str, number: int) -> None:
        self._url = url
        self.name = f"webhook {hashlib.sha256(url.encode()).hexdigest()[:16]}"
        self.label = f"webhook {number}"

    @sensitive_variables()
    def send(self, report: Report) -> None:
        payload = {"text": format_chat(report)}
        if is_recording():
            record(SentMessage(f"alert {self.label}", payload))
            return
        body = json.dumps(payload).encode()
        headers = {"Content-Type": "application/json", "User-Agent": "django-pgbroker"}
        try:
            request = Request(self._url, body, headers)  # noqa: S310 - the scheme is validated
            call_privately(lambda: build_opener(_NoRedirects).open(request, timeout=SOCKET_TIMEOUT_SECONDS).close())
        except HTTPError as error:
            error.close()
            wait = {name: value for name in ["Retry-After"] if (value := error.headers.get(name))}
            raise DeliveryFailed(f"The webhook returned HTTP {error.code}.", wait) from None
        except (OSError, HTTPException, ValueError) as error:
            cause = error.reason if isinstance(error, URLError) else error
            raise DeliveryFailed(f"The request failed with {type(cause).__name__}.") from None


def get_alert_settings() -> AlertSettings:
    return get_settings().alerts or AlertSettings()


def list_channels() -> list[Channel]:
    """Return the configured channels, even if alerts are off."""
    settings = get_alert_settings()
    recipients: Sequence[str] | None = settings.recipients
    if recipients is None:
        # Before Django 6.0, ADMINS contains (name, address) pairs.
        admins: Sequence[Any] = django_settings.ADMINS
        recipients = [str(each[-1] if isinstance(each, list | tuple) else each) for each in admins]
    email: list[Channel] = [EmailChannel(recipients, settings.mailer)] if recipients else []
    return email + [WebhookChannel(url, number) for number, url in enumerate(settings.webhooks, 1)]


def are_alerts_enabled() -> bool:
    """By default, alerts are off with ``DEBUG`` and in tests."""
    enabled = get_alert_settings().enabled
    return not (django_settings.DEBUG or are_tests_running()) if enabled is None else enabled


def mails_dead_letters() -> bool:
    has_email = any(isinstance(each, EmailChannel) for each in list_channels())
    return are_alerts_enabled() and AlertKind.DEAD_LETTERS in get_alert_settings().kinds and has_email


class Delivery:
    """One attempt to send a report. It starts at once, and its thread is abandoned after the timeout.

    Attributes:
        error: Why the attempt failed, or ``None`` if it succeeded. Read it after ``wait()`` has returned true.
        retry_after: The seconds that the server asked to wait after a failure, or ``None``.
    """

    def __init__(self, channel: Channel, report: Report) -> None:
        self.channel = channel
        self.report = report
        self.error: str | None = f"No response within {DELIVERY_TIMEOUT_SECONDS:g}s."
        self.retry_after: float | None = None
        self._deadline = time.monotonic() + DELIVERY_TIMEOUT_SECONDS
        self._thread = threading.Thread(target=self._send, name="pgbroker-alert", daemon=True)
        self._thread.start()

    def wait(self, seconds: float = math.inf) -> bool:
        """Wait for up to ``seconds``, and return whether the attempt has finished or timed out."""
        remaining = self._deadline - time.monotonic()
        self._thread.join(max(min(seconds, remaining), 0))
        return not self._thread.is_alive() or remaining <= seconds

    def _send(self) -> None:
        try:
            with telemetry.reporting_error(_FAILED_REPORT), Scoped(scope_of_job(DEFAULT_TENANT)):
                self.channel.send(self.report)
            # An email backend may have enqueued a job or stored the message.
            for connection in connections.all(initialized_only=True):
                if connection.connection is not None and not connection.get_autocommit():
                    connection.commit()
        except Exception as error:
            self.retry_after = find_retry_after(error)
            self.error = (
                str(error) if isinstance(error, DeliveryFailed) else f"{type(error).__name__}: {bounded_str(error)}"
            )
        else:
            self.error = None
        finally:
            with suppress(Exception):
                connections.close_all()
