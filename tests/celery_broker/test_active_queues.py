"""``active_queues()`` lists the declared queues that a ``pgbroker_worker`` serves, as health checks expect."""

import pytest
from kombu import Queue

from django_pgbroker.contrib.celery.names import node_name
from tests.maintenance.waiting import wait_until
from tests.worker.handlers import gate
from tests.worker.timing import tolerate_late_heartbeats
from tests.worker.workers import start

__all__ = ["gate", "start", "tolerate_late_heartbeats"]


@pytest.mark.parametrize(
    ("served", "allowed", "expected"),
    [
        ("*", None, {"celery", "default", "mail", "odd:name"}),
        ("*", ["default", "mail"], {"celery", "default", "mail"}),
        ("mail", None, {"mail"}),
    ],
)
def test_a_declared_queue_is_listed_before_its_first_task(app, start, settings, *, served, allowed, expected):
    if allowed:
        settings.PGBROKER = {**settings.PGBROKER, "QUEUES": {name: {} for name in allowed}}
    app.conf.task_queues = [Queue(name) for name in ("default", "mail", "odd:name")]
    start(served)
    wait_until(app.control.ping, "the worker starts")

    assert {each["name"] for each in app.control.inspect(timeout=60).active_queues()[node_name()]} == expected
