"""The private and undocumented parts of kombu and py-amqp that the Celery transport and the outbox use."""

from types import SimpleNamespace
from unittest.mock import Mock

import amqp
import pytest
from botocore.exceptions import ClientError
from kombu import Connection, Exchange, Queue
from kombu.transport import redis

from django_pgbroker.contrib.celery.transport import Transport
from django_pgbroker.domain.errors import DeliveryFailed
from django_pgbroker.outbox.senders import sqs


def test_a_virtual_channel_calls_the_methods_that_a_transport_implements(broker_database, monkeypatch):
    monkeypatch.setattr("django_pgbroker.contrib.celery.transport._purge", len)
    with Connection(transport=Transport) as connection:
        channel = connection.channel()
        assert channel.queue_purge("mail") == 4
        with pytest.raises(NotImplementedError, match="pgbroker"):
            channel.basic_get("mail")


def test_a_virtual_channel_looks_up_the_queues_of_a_routing_key(broker_database):
    with Connection(transport=Transport) as connection:
        channel = connection.channel()
        Queue("mail", Exchange("shop", "topic"), "mail.*")(channel).declare()
        assert [list(channel._lookup("shop", key)) for key in ("mail.receipt", "other")] == [["mail"], []]


def open_sqs(**options):
    return Connection("sqs://", transport=sqs._Transport, transport_options={"region": "eu-west-1", **options})


def test_sqs_channels_share_no_queue_urls_or_clients(monkeypatch):
    monkeypatch.setattr(sqs._Channel, "new_sqs_client", lambda *args, **kwargs: object())
    with (
        open_sqs(predefined_queues={"mail": {"url": "first"}}) as first,
        open_sqs(predefined_queues={"mail": {"url": "second"}}) as second,
    ):
        channels = [first.channel(), second.channel()]
        clients = [each.sqs(queue="mail") for each in channels]

        assert clients[0] is not clients[1]
        assert [vars(each)["_predefined_queue_clients"] for each in channels] == [{"mail": each} for each in clients]
        assert [vars(each)["_queue_cache"] for each in channels] == [{"mail": "first"}, {"mail": "second"}]


def test_sqs_creates_a_queue_through_the_overridden_method(monkeypatch):
    refuse = Mock(side_effect=ClientError({"Error": {"Code": "AccessDenied"}}, "CreateQueue"))
    client = SimpleNamespace(list_queues=lambda **_: {}, create_queue=refuse)
    monkeypatch.setattr(sqs._Channel, "new_sqs_client", lambda *args, **kwargs: client)
    with open_sqs() as connection, pytest.raises(DeliveryFailed):
        connection.channel().queue_declare("mail")


def test_a_redis_channel_lends_its_client():
    with redis.Channel.conn_or_acquire(None, "client") as client:
        assert client == "client"


def test_py_amqp_polls_before_publishing_only_if_it_has_capabilities():
    polls = []
    connection = amqp.Connection(host="127.0.0.1")
    connection.drain_events = lambda **options: polls.append(options)
    channel = amqp.Channel(connection, 1)
    channel.send_method = lambda *args, **kwargs: None
    connection._transport = SimpleNamespace(having_timeout=lambda _: memoryview(b""))

    for capabilities in ({"connection.blocked": True}, {}):
        connection.client_properties["capabilities"] = capabilities
        channel.basic_publish(amqp.Message(), "", "mail")
    assert polls == [{"timeout": 0}]
