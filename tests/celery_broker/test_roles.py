"""Celery code under the real database roles and row-level security."""

from contextlib import nullcontext

import psycopg
import pytest

from django_pgbroker import JobState, tenant
from django_pgbroker.models import Worker
from django_pgbroker.store.celery_messages import Subscription, add_subscriptions, take_messages
from tests.celery_broker.helpers import job_of
from tests.celery_worker.workers import disconnect_relay
from tests.maintenance.connections import rows
from tests.row_level_security.roles import applied_roles, roles

__all__ = ["applied_roles", "roles", "rows"]


@pytest.fixture
def take_commands(app, roles, rows):
    """Add the rows of a live Celery worker, and yield a function that returns the commands that it has received."""
    Worker.objects.filter(id=rows.worker(heartbeat=600)).update(is_celery=True)
    queue = app.control.mailbox.get_queue("w")
    add_subscriptions(rows.gateway, "w", [Subscription(queue.name, queue.exchange.name, "")])
    disconnect_relay()
    yield lambda: list(take_messages(rows.gateway, "w"))
    disconnect_relay()


@pytest.mark.parametrize("name", ["acme", None])
def test_a_producer_revokes_its_task(echo, roles, name):
    with roles.login("producer"), tenant(name) if name else nullcontext():
        result = echo.delay()
        result.revoke()

    assert (result.state, job_of(result).status()) == ("REVOKED", JobState.CANCELLED)


def test_a_producer_can_only_revoke_while_celerys_worker_runs(app, echo, roles, take_commands):
    with roles.login("producer"):
        result = echo.delay()
        result.revoke()
        for command in (app.control.shutdown, app.control.pool_grow, app.control.ping, app.control.inspect().active):
            with pytest.raises(PermissionError):
                command()

    assert (job_of(result).status(), take_commands()) == (JobState.CANCELLED, [])


def test_an_operator_sends_commands_to_celerys_worker(app, roles, take_commands):
    with roles.login("operator"):
        app.control.pool_grow()

    assert len(take_commands()) == 1


@pytest.mark.parametrize(
    "statement",
    [
        "insert into pgbroker.celery_message (expires_at, subscriber, queue, body) values (now(), 'w', 'q', '{}')",
        "update pgbroker.celery_message set body = '{}'",
        "delete from pgbroker.celery_message",
        "delete from pgbroker.celery_subscription",
    ],
    ids=["insert", "update", "delete", "unsubscribe"],
)
def test_an_operator_can_write_commands_and_a_producer_cannot(roles, statement):
    with roles.connect("producer") as producer, pytest.raises(psycopg.errors.InsufficientPrivilege):
        producer.execute(statement)
    with roles.connect("operator") as operator:
        operator.execute("set pgbroker.tenants = '*'")
        operator.execute(statement)
