"""The URLs of webhooks stay out of traces and logs. ``test_sentry_processes.py`` has Sentry's own instrumentation."""

import logging
from http.client import HTTPConnection

import pytest
import sentry_sdk

from django_pgbroker import outbox
from django_pgbroker.domain.destinations import read_destinations
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.operations.alerts.channels import WebhookChannel
from django_pgbroker.outbox.senders.webhook import WebhookSender
from tests.alerts.conftest import webhook
from tests.outbox.endpoint import serve
from tests.outbox.sending import deliver
from tests.tracing.sentry import frames_of
from tests.tracing.test_sentry import sentry

__all__ = ["sentry", "webhook"]


@pytest.fixture
def instrumented(sentry, monkeypatch):
    """Record each request as Sentry does, and list whether OpenTelemetry would trace it."""
    utils = pytest.importorskip("opentelemetry.instrumentation.utils")
    traced, putrequest = [], HTTPConnection.putrequest

    def record(connection, method, url, **options):
        traced.append(utils.is_http_instrumentation_enabled())
        sentry_sdk.add_breadcrumb(message=url)
        putrequest(connection, method, url, **options)

    monkeypatch.setattr(HTTPConnection, "putrequest", record)
    return traced


@pytest.fixture
def endpoint(sentry, settings):
    with serve() as endpoint:
        settings.PGBROKER = {**settings.PGBROKER, "OUTBOX": {"orders": endpoint.options}}
        yield endpoint


def test_a_dead_outbox_message_is_reported_without_the_url(sentry, instrumented, endpoint, run_until_empty):
    endpoint.respond = lambda request: request.reply(422)
    outbox.publish("orders", 1)
    run_until_empty("outbox")

    assert (len(sentry.events), instrumented) == (1, [False])
    assert "hunter2" not in sentry.text


def test_an_alert_leaves_no_url_for_later_events(sentry, instrumented, webhook, monkeypatch):
    monkeypatch.setattr("django_pgbroker.operations.alerts.channels.format_chat", str)
    WebhookChannel(webhook.url, 1).send(None)
    sentry_sdk.capture_message("later")

    assert instrumented == [False]
    assert "s3cret" not in str(sentry.events[0].get("breadcrumbs"))


def test_the_log_of_a_client_library_is_redacted(sentry, endpoint, caplog, monkeypatch):
    def send(sender, _message):
        url = sender.destination.url
        logging.getLogger("client").error("Connecting to %s", url)

    monkeypatch.setattr(WebhookSender, "send_one", send)

    assert deliver(1) == [None]
    assert "Connecting" in caplog.text
    assert "Connecting" in sentry.text
    assert endpoint.options["url"] not in caplog.text + sentry.text


def test_an_invalid_destination_is_reported_without_local_variables(sentry):
    with pytest.raises(ConfigurationError) as raised:
        read_destinations({"orders": {"url": "https://example.com/" + "hunter2".upper()}})
    sentry_sdk.capture_exception(raised.value)

    assert "vars" in frames_of(sentry.events[0])[0]
    assert "hunter2".upper() not in sentry.text
