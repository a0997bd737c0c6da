"""With RabbitMQ's quorum queues, a task with an ETA waits in the queues of Celery's delayed delivery."""

from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import kombu
import pytest

from django_pgbroker import postpone_jobs
from django_pgbroker.contrib.celery.moving import inbound
from django_pgbroker.contrib.celery.moving.rabbitmq import DELAY_QUEUES, RabbitSource, inspect_queues
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import DeadLetter, Job
from django_pgbroker.testing import run_jobs
from tests.celery_broker.test_moving import (
    NEXT_MONTH,
    OWN,
    ids_of,
    move,
    queue,
    rabbitmq,
    redis,
    send,
    stored_ids,
    try_move,
)
from tests.maintenance.waiting import wait_until

__all__ = ["queue", "rabbitmq", "redis"]

pytestmark = pytest.mark.slow

pytest.importorskip("celery.utils.quorum_queues")
delays = pytest.importorskip("kombu.transport.native_delayed_delivery")


def make_quorum_queue(name, key):
    return kombu.Queue(name, kombu.Exchange(name, type="topic"), key, queue_arguments={"x-queue-type": "quorum"})


@pytest.fixture
def quorum(app, queue):
    app.conf.task_queues = [make_quorum_queue(queue, queue)]
    return app.conf.task_queues[0]


@pytest.fixture
def other(rabbitmq):
    """A connection to a RabbitMQ on which a worker has set up delayed delivery."""
    with rabbitmq.connect(confirm_publish=True) as connection:
        if not inspect_queues(connection, DELAY_QUEUES[:1]):
            delays.declare_native_delayed_delivery_exchanges_and_queues(connection, "classic")
        yield connection
        for name in inspect_queues(connection, DELAY_QUEUES):
            connection.default_channel.queue_purge(name)


@pytest.fixture
def short_delays(monkeypatch):
    """A delay of about an hour ends after a second, in the queue that ``delay_until_due()`` uses."""
    original = delays.calculate_routing_key
    monkeypatch.setattr(
        delays, "calculate_routing_key", lambda seconds, key: original(1 if 3_000 < seconds <= 3_600 else seconds, key)
    )


def delay(other, message, seconds, key):
    route = {"exchange": DELAY_QUEUES[0], "routing_key": delays.calculate_routing_key(seconds, key)}
    other.Producer().publish(message.body, headers=message.headers, **route)


def delay_until_due(other, message, quorum):
    quorum(other.default_channel).declare()
    delays.bind_queue_to_native_delayed_delivery_exchange(other, quorum)
    delay(other, message, 1, quorum.routing_key)
    wait_until(lambda: other.default_channel.queue_declare(quorum.name, passive=True).message_count, "it is due")


def receive(other, quorum):
    received = []
    with other.Consumer(quorum, on_message=received.append):
        other.drain_events(timeout=60)
        received[0].ack()
    return ids_of(received)


def test_a_delayed_task_moves_in(app, queue, echo, rabbitmq, other):
    delay(other, app.amqp.as_task_v2("later", "shop.echo", eta=NEXT_MONTH), 30 * 86_400, queue)

    move(rabbitmq.url, OWN)

    job = Job.objects.get()
    assert (job.queue.name, job.available_at, job.state) == (queue, NEXT_MONTH, JobState.SCHEDULED)


@pytest.mark.parametrize(("level", "status"), [(10, 0), (27, 3)])
def test_a_task_that_changes_its_delay_queue_is_moved_or_listed(
    app, queue, echo, rabbitmq, other, *, monkeypatch, level, status
):
    delay(other, app.amqp.as_task_v2("first", "shop.echo"), 2**20, queue)
    original = inbound._store

    def store(*arguments):
        monkeypatch.setattr(inbound, "_store", original)
        delay(other, app.amqp.as_task_v2("second", "shop.echo"), 2**level, queue)
        return original(*arguments)

    monkeypatch.setattr(inbound, "_store", store)
    move(rabbitmq.url, OWN, status=status)

    assert stored_ids() == (["first"] if status else ["first", "second"])


def test_a_stored_task_is_recognized_after_its_delay(app, quorum, echo, rabbitmq, other, *, monkeypatch):
    quorum(other.default_channel).declare()
    delays.bind_queue_to_native_delayed_delivery_exchange(other, quorum)
    delay(other, app.amqp.as_task_v2("once", "shop.echo"), 3, quorum.routing_key)
    with monkeypatch.context() as patch:
        patch.setattr(RabbitSource, "remove", Mock(side_effect=ConnectionError))
        wait_until(lambda: try_move(rabbitmq.url, OWN) == 1, "the task is stored")
    wait_until(lambda: other.default_channel.queue_declare(quorum.name, passive=True).message_count, "it is due")

    move(rabbitmq.url, OWN)

    assert stored_ids() == ["once"]


def test_a_task_stays_until_a_worker_has_set_up_delayed_delivery(quorum, echo, rabbitmq, other):
    other.default_channel.queue_delete(DELAY_QUEUES[0])
    later = echo.apply_async(eta=NEXT_MONTH)

    move(OWN, rabbitmq.url, status=3)

    assert stored_ids() == [later.id]


@pytest.mark.usefixtures("short_delays")
def test_a_task_waits_in_delayed_delivery(quorum, echo, rabbitmq, other):
    later, soon = echo.apply_async(eta=NEXT_MONTH), echo.apply_async(countdown=3_600)

    move(OWN, rabbitmq.url)

    assert receive(other, quorum) == [soon.id]
    move(rabbitmq.url, OWN)
    assert stored_ids() == [later.id]


@pytest.mark.usefixtures("short_delays")
def test_a_task_can_pass_through_delayed_delivery_twice(app, quorum, echo, rabbitmq, other):
    """RabbitMQ drops a message that returns to a queue in which it has expired before."""
    delay_until_due(other, app.amqp.as_task_v2("twice", "shop.echo"), quorum)
    move(rabbitmq.url, OWN)
    postpone_jobs(Job.objects.get().pk, run_at=datetime.now(UTC) + timedelta(hours=1), actor="test")

    move(OWN, rabbitmq.url)

    assert receive(other, quorum) == ["twice"]


def test_a_task_whose_delay_has_ended_can_retry(app, quorum, rabbitmq, other):
    @app.task(name="shop.flaky", bind=True)
    def flaky(self):
        return self.request.retries or self.retry(countdown=0)

    delay_until_due(other, app.amqp.as_task_v2("flaky", flaky.name), quorum)

    move(rabbitmq.url, OWN)
    run_jobs(raise_errors=False)

    assert (flaky.AsyncResult("flaky").get(timeout=30), DeadLetter.objects.count()) == (1, 0)


def test_a_move_does_not_take_itself_for_a_worker(quorum, echo, rabbitmq):
    for _ in range(10):
        send(echo, rabbitmq.url)
        move(rabbitmq.url, OWN)
    assert Job.objects.count() == 10


def test_tasks_that_cannot_be_delayed_do_not_stop_the_others(quorum, echo, rabbitmq, other, monkeypatch):
    """kombu leaks a channel for each bind, and RabbitMQ allows 2,047."""
    bind = Mock(wraps=delays.bind_queue_to_native_delayed_delivery_exchange)
    monkeypatch.setattr(delays, "bind_queue_to_native_delayed_delivery_exchange", bind)
    later = [echo.apply_async(eta=NEXT_MONTH).id for _ in range(10)]
    due = echo.delay()

    rabbitmq.control("set_permissions", "tester", ".*", ".*", f"^{quorum.name}$|^pgbroker-move")
    try:
        output = move(OWN, rabbitmq.url, status=3)
    finally:
        rabbitmq.control("set_permissions", "tester", ".*", ".*", ".*")

    assert (output.count("ACCESS_REFUSED"), bind.call_count) == (10, 1)
    assert (stored_ids(), receive(other, quorum)) == (later, [due.id])


def test_the_operator_chooses_between_queues_with_the_same_routing_key(app, queue, echo, rabbitmq, other):
    app.conf.task_queues = [make_quorum_queue(name, "shared") for name in (f"first-{queue}", queue)]
    app.conf.task_queues[1](other.default_channel).declare()
    delay(other, app.amqp.as_task_v2("later", "shop.echo", eta=NEXT_MONTH), 30 * 86_400, "shared")

    assert "--queues" in move(rabbitmq.url, OWN, status=3).partition("can't be moved")[2].splitlines()[0]
    move(rabbitmq.url, OWN, "-Q", queue)

    assert Job.objects.get().queue.name == queue


@pytest.mark.parametrize("is_declared", [True, False])
def test_a_queue_with_a_direct_exchange_gets_no_delayed_task(app, queue, echo, rabbitmq, other, *, is_declared):
    """It has the default routing key unless it sets one."""
    direct = kombu.Queue(f"direct-{queue}", kombu.Exchange(f"direct-{queue}"), queue)
    app.conf.task_queues = [direct, make_quorum_queue(queue, queue)] if is_declared else [direct]
    direct(other.default_channel).declare()
    delay(other, app.amqp.as_task_v2("later", "shop.echo", eta=NEXT_MONTH), 30 * 86_400, queue)

    move(rabbitmq.url, OWN, "-Q", direct.name)
    assert stored_ids() == []
    move(rabbitmq.url, OWN)

    assert Job.objects.get().queue.name == queue


def test_a_delayed_task_stays_until_the_settings_have_its_exchange_type(app, queue, echo, rabbitmq, other):
    """With the same routing key, it could belong to another project."""
    app.conf.task_queues = [kombu.Queue(queue, routing_key="task.default")]
    delay(other, app.amqp.as_task_v2("later", "shop.echo", eta=NEXT_MONTH), 30 * 86_400, "task.default")

    move(rabbitmq.url, OWN, status=3)
    assert stored_ids() == []
    app.amqp.queues.add(make_quorum_queue(queue, "task.default"))
    move(rabbitmq.url, OWN)

    assert Job.objects.get().queue.name == queue


def test_a_due_task_moves_out_without_its_earlier_delay(app, quorum, echo, rabbitmq, other):
    """Celery 5.5 would pass ``x-death`` on to a retry."""
    delay_until_due(other, app.amqp.as_task_v2("due", "shop.echo"), quorum)

    move(rabbitmq.url, OWN)
    move(OWN, rabbitmq.url)

    [message] = rabbitmq.take(quorum.name)
    assert (message.headers["id"], [name for name in message.headers if "death" in name]) == ("due", [])
