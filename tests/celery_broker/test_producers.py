"""A producer declares the same queues as kombu's, but doesn't copy those that it has declared."""

from unittest.mock import patch

import kombu
import pytest
from celery.app.amqp import AMQP
from kombu import Exchange, Queue, pools

from django_pgbroker.contrib.celery.producers import Producer
from django_pgbroker.contrib.celery.reprs import watch_reprs
from django_pgbroker.models import Job


@pytest.fixture(autouse=True)
def _new_pools(monkeypatch):
    """kombu keeps its pools for the whole process, with the producers and declarations of earlier tests."""
    monkeypatch.setattr(pools, "connections", pools.Connections(limit=pools.use_global_limit))
    monkeypatch.setattr(pools, "producers", pools.Producers(limit=pools.use_global_limit))


def spy(name):
    return patch.object(Queue, name, autospec=True, side_effect=getattr(Queue, name))


def test_only_the_first_task_copies_its_queue(echo):
    with spy("bind") as first:
        echo.delay()
    with spy("bind") as later:
        echo.delay()

    assert (first.called, later.called) == (True, False)
    assert Job.objects.count() == 2


def test_a_queue_that_only_the_call_names_is_bound_to_its_exchange(echo):
    echo.delay()
    for _ in range(2):
        echo.apply_async(queue=Queue("receipts", Exchange("till", "topic"), "receipt.*"), routing_key="receipt.paid")

    assert Job.objects.filter(queue__name="receipts").count() == 2


@pytest.mark.parametrize("kind", [kombu.Producer, Producer])
def test_temporary_queues_and_new_connections_declare_again(app, kind):
    queues = [None, Queue("mail"), Queue("mail"), Queue("mail", auto_delete=True)]
    with app.connection_for_write() as connection:
        producer = kind(connection)
        assert [producer.maybe_declare(each, retry=True) for each in queues] == [None, True, False, True]

        connection.collect()
        producer.revive(connection)
        assert producer.maybe_declare(Queue("mail"))


def test_a_project_keeps_its_own_amqp_class(app):
    class Own(AMQP):
        pass

    app.amqp_cls = Own
    watch_reprs(app)

    assert type(app.amqp) is Own


def test_a_project_keeps_its_own_producer_class(app):
    class Own(kombu.Producer):
        pass

    pools.producers[app.connection_for_write()].Producer = Own

    with app.producer_or_acquire() as producer:
        assert type(producer) is Own
