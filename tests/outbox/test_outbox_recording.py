"""While a project's tests run, messages are recorded instead of sent."""

import unittest
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import pytest
from django.core.management import call_command
from django.test import SimpleTestCase

from django_pgbroker import JobState, outbox
from django_pgbroker.runtime.sent_messages import SentMessage, record
from django_pgbroker.testing import allow_deliveries, get_sent_messages, run_jobs
from tests.celery_broker.conftest import app, echo
from tests.migrations.conftest import Project, database, newest_database, newest_params
from tests.worker.handlers import gate
from tests.worker.workers import quick_settings, run_until_empty, start

__all__ = [
    "app",
    "database",
    "echo",
    "gate",
    "newest_database",
    "newest_params",
    "quick_settings",
    "run_until_empty",
    "start",
]

pytestmark = pytest.mark.records_messages


def list_sent():
    return [(each.destination, each.payload, each.key) for each in get_sent_messages()]


@pytest.mark.parametrize(
    "options",
    [
        {"url": "amqp://127.0.0.1:1", "queue": "orders"},
        {"url": "redis://127.0.0.1:1", "queue": "orders"},
        {"url": "sqs://127.0.0.1:1", "queue": "orders"},
        {"url": "kafka://127.0.0.1:1", "topic": "orders"},
        {"url": "dummy://"},
    ],
)
def test_each_test_has_only_its_own_messages(db, configure, options):
    configure(**options)
    handle = outbox.publish("orders", {"order_id": 7}, key=7)

    run_jobs()

    assert handle.status() is JobState.COMPLETED
    assert list_sent() == [("orders", {"order_id": 7}, "7")]


def test_djangos_runner_starts_each_test_without_messages():
    class Tests(SimpleTestCase):
        def test_first(self):
            record(SentMessage("orders", 1))
            assert len(get_sent_messages()) == 1

        test_second = test_first

    result = unittest.defaultTestLoader.loadTestsFromTestCase(Tests).run(unittest.TestResult())

    assert (result.testsRun, result.wasSuccessful()) == (2, True)


def test_a_webhook_is_only_called_while_deliveries_are_allowed(db, endpoint):
    def publish(number):
        outbox.publish("orders", number)
        run_jobs()

    publish(1)
    with allow_deliveries():
        publish(2)
    publish(3)

    assert endpoint.payloads == [2]
    assert [each.payload for each in get_sent_messages()] == [1, 3]


def test_a_worker_in_the_test_records_too(broker_database, endpoint, run_until_empty):
    outbox.publish("orders", 1)

    run_until_empty("outbox")

    assert (endpoint.payloads, list_sent()) == ([], [("orders", 1, None)])


CHILD_JOBS = """
from django.core.management import call_command
from django_pgbroker import job

@job("shop.alert", executor="process", max_attempts=1)
def alert():
    call_command("pgbroker_alerts", "test")
"""

CHILD_TESTS = """
from django.core.management import call_command
from django.test import TransactionTestCase
from django_pgbroker import JobState
from django_pgbroker.testing import allow_deliveries
from shop.jobs import alert

class Tests(TransactionTestCase):
    def test_recorded(self):
        handle = alert.enqueue()
        call_command("pgbroker_worker", "--until-empty", "--no-maintenance")
        self.assertIs(handle.status(), JobState.COMPLETED)

    def test_sent(self):
        with allow_deliveries():
            self.test_recorded()
"""


@pytest.fixture
def webhook_calls():
    calls = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            calls.append(self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response(204)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/", calls
        server.shutdown()


@pytest.mark.slow
def test_a_workers_child_process_only_sends_while_deliveries_are_allowed(database, webhook_calls, tmp_path):
    url, calls = webhook_calls
    project = Project(tmp_path, database, ["django_pgbroker", "shop"])
    project.configure()
    alerts = {"enabled": True, "webhooks": [url], "recipients": []}
    with (tmp_path / "project_settings.py").open("a") as file:
        file.write(f"PGBROKER = {{'ALERTS': {alerts!r}}}")
    (tmp_path / "shop").mkdir()
    for name, text in {"__init__": "", "jobs": CHILD_JOBS, "tests": CHILD_TESTS}.items():
        (tmp_path / f"shop/{name}.py").write_text(text)

    project.run("-m", "django", "test", "--noinput")

    assert len(calls) == 1


def test_inline_mode_records_too(broker_database, endpoint, settings):
    settings.PGBROKER = {**settings.PGBROKER, "INLINE": True}

    outbox.publish("orders", 1)
    run_jobs()

    assert (endpoint.payloads, list_sent()) == ([], [("orders", 1, None)])


def test_an_alert_webhook_is_recorded(db, endpoint, settings):
    settings.PGBROKER = {"ALERTS": {"enabled": True, "webhooks": [endpoint.options["url"]], "recipients": []}}

    call_command("pgbroker_alerts", "test")

    assert [each.destination for each in get_sent_messages()] == ["alert webhook 1"]


def test_other_celery_brokers_get_no_task_or_revocation(app, echo, settings):
    url = "redis://127.0.0.1:1"
    settings.PGBROKER = {
        "OUTBOX": {"relay": {"url": url, "celery": True}},
        "CELERY_BROKERS": {"direct": url, "relayed": "relay"},
    }

    echo.apply_async(queue="direct").revoke()
    echo.apply_async(queue="relayed")
    run_jobs()

    assert [(name, payload["task"]) for name, payload, _ in list_sent()] == [
        ("direct", echo.name),
        ("relay", echo.name),
    ]
