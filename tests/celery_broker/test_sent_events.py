"""``task_send_sent_event`` costs a producer no connection unless a monitor is running."""

import math
from contextlib import nullcontext

import pytest
from asgiref.sync import async_to_sync
from django.db import connection, transaction
from django.test.utils import CaptureQueriesContext

from django_pgbroker import tenant
from django_pgbroker.contrib.celery import monitors, transport
from django_pgbroker.models import Job
from tests.celery_worker.workers import disconnect_relay
from tests.row_level_security.roles import applied_roles, roles

__all__ = ["applied_roles", "roles"]


@pytest.fixture
def posted(app, monkeypatch):
    """The events that this process passes to the relay, which would connect for them."""
    app.conf.task_send_sent_event = True
    monkeypatch.setattr(monitors, "_checked_at", -math.inf)
    monkeypatch.setattr(type(transport._get_relay()), "post", lambda _, event: events.append(event))
    events = []
    yield events
    disconnect_relay()


@pytest.mark.parametrize("block", [nullcontext, transaction.atomic])
def test_without_a_monitor_no_event_is_sent(posted, echo, block):
    with block():
        echo.delay()
    assert (posted, Job.objects.count()) == ([], 1)


def test_async_code_sends_none_either(posted, echo):
    async def send():
        echo.delay()

    async_to_sync(send)()
    assert (posted, Job.objects.count()) == ([], 1)


def test_the_check_is_not_one_of_the_projects_queries(posted, echo, monkeypatch):
    echo.delay()
    monkeypatch.setattr(monitors, "_checked_at", -math.inf)
    with CaptureQueriesContext(connection) as queries:
        echo.delay()
    assert not any("celery_subscription" in each["sql"] for each in queries)


def test_a_new_monitor_gets_the_first_event(app, posted, echo):
    echo.delay()
    with app.connection() as monitor, app.events.Receiver(monitor).consumer_context(wakeup=False):
        echo.delay()
    assert [each.routing_key for each in posted] == ["task.sent"]


@pytest.mark.parametrize("role", ["producer", "operator"])
def test_a_role_that_cannot_see_monitors_leaves_it_to_the_relay(posted, echo, roles, role):
    with roles.login(role), tenant("acme"), transaction.atomic():
        echo.delay()
    with tenant("acme"):
        assert (len(posted), Job.objects.count()) == (1, 1)
