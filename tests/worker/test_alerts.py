"""Test alerting from logs: a dead letter sends one email to ADMINS and one event to Sentry."""

import gzip
import json
import logging
import logging.config
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import django
import pytest
from django.core import mail

from django_pgbroker import Cancel, Discard, Snooze
from django_pgbroker.models import ArchivedJob
from tests.messages import mentions

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parents[2]
MAIL = """
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {
        "console": {"class": "logging.StreamHandler"},
        "mail": {"class": "django.utils.log.AdminEmailHandler", "level": "ERROR"},
    },
    "loggers": {"django_pgbroker": {"handlers": ["console", "mail"], "level": "INFO"}},
}
"""
SENTRY = """
import sentry_sdk


def add_job(event, hint):
    fields = getattr(hint.get("log_record"), "fields", None)
    if fields:
        tags = {f"pgbroker.{name}": str(value) for name, value in fields.items() if value is not None}
        event["tags"] = {**(event.get("tags") or {}), **tags}
        if "fingerprint" in fields:
            event["fingerprint"] = ["django_pgbroker", fields["job_type"], fields["fingerprint"]]
    return event


sentry_sdk.init(dsn=SENTRY_DSN, before_send=add_job)
"""


@pytest.fixture
def admin_mail(settings):
    """Attach Django's email handler to the logger."""
    # Django 5.2 expects (name, address) pairs. Later versions expect addresses.
    settings.ADMINS = [("Ops", "ops@example.com")] if django.VERSION < (6,) else ["ops@example.com"]
    scope = {}
    exec(MAIL, scope)
    configuration = scope["LOGGING"]
    logger = logging.getLogger("django_pgbroker")
    before = logger.level
    added = configuration["loggers"]["django_pgbroker"]
    handlers = [
        logging.config.DictConfigurator(configuration).configure_handler(configuration["handlers"][name])
        for name in added["handlers"]
    ]
    logger.setLevel(added["level"])
    for handler in handlers:
        logger.addHandler(handler)
    yield
    logger.setLevel(before)
    for handler in handlers:
        logger.removeHandler(handler)


@pytest.mark.filterwarnings("ignore:.*default mailer")  # configuring a mailer is up to the project
def test_admins_get_one_email_per_dead_letter_and_none_for_retries(declare, run_until_empty, admin_mail):
    runs = []

    @declare(max_attempts=3)
    def charge():
        raise ValueError("no money")

    @declare(no_retry_on=KeyError)
    def look():
        raise KeyError("no account")

    @declare()
    def give_up():
        raise Discard("closed")

    @declare()
    def decide(how: str):
        runs.append(how)
        if how == "cancel":
            raise Cancel("not wanted")
        if runs.count(how) == 1:
            raise Snooze(1)

    handles = [each.enqueue() for each in (charge, look, give_up)]
    decide.enqueue("cancel")
    decide.enqueue("snooze")
    run_until_empty()

    assert len(mail.outbox) == 3
    bodies = {handle.id: [each.body for each in mail.outbox if f"job={handle.id} " in each.body] for handle in handles}
    [charged], [looked], [closed] = bodies.values()
    assert "no money" in charged
    assert ArchivedJob.objects.get(pk=handles[0].id).reason in charged
    assert mentions(looked, "KeyError", "no_retry_on")
    assert "closed" in closed
    assert "Traceback (most recent call last)" in closed
    assert {tuple(each.to) for each in mail.outbox} == {("ops@example.com",)}


class Receiver(BaseHTTPRequestHandler):
    """A mock Sentry server that stores the envelopes it receives."""

    def do_POST(self):
        data = self.rfile.read(int(self.headers["Content-Length"]))
        if self.headers.get("Content-Encoding") == "gzip":
            data = gzip.decompress(data)
        self.server.envelopes.append(data)
        self.send_response(200)
        self.end_headers()

    def log_message(self, *args):
        """Suppress request logging."""


@pytest.fixture
def sentry():
    server = HTTPServer(("127.0.0.1", 0), Receiver)
    server.envelopes = []
    thread = threading.Thread(target=server.serve_forever, daemon=True)
    thread.start()
    yield server
    server.shutdown()
    thread.join(60)
    server.server_close()


def read_events(envelopes):
    lines = [line for data in envelopes for line in data.splitlines() if line.startswith(b"{")]
    return [each for each in map(json.loads, lines) if "exception" in each or "logentry" in each]


def test_sentry_gets_one_event_with_job_tags_and_fingerprint(sentry):
    dsn = f"http://public@127.0.0.1:{sentry.server_port}/1"
    process = subprocess.run(
        [sys.executable, "-m", "tests.worker.sentry_process", dsn],
        input=SENTRY, text=True, capture_output=True, timeout=60, cwd=ROOT, check=False,
    )  # fmt: skip
    assert process.returncode == 0, process.stderr

    [event] = read_events(sentry.envelopes)
    assert event["level"] == "error"
    assert event["exception"]["values"][-1]["type"] == "ValueError"
    tags = event["tags"]
    assert (tags["pgbroker.job"], tags["pgbroker.job_type"], tags["pgbroker.queue"]) == ("4711", "shop.charge", "money")
    assert tags["pgbroker.attempt"] == "3"
    assert event["fingerprint"] == ["django_pgbroker", "shop.charge", tags["pgbroker.fingerprint"]]
    [crumb] = [each for each in event["breadcrumbs"]["values"] if each.get("category") == "django_pgbroker"]
    assert mentions(crumb["message"], "job.failed", "ValueError")
