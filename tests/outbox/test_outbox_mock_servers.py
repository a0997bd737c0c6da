"""Kafka against librdkafka's mock cluster, and SQS against moto's server."""

import json
import os
from base64 import b64decode

import pytest

from django_pgbroker import DeliveryFailed, Discard
from tests.outbox.sending import deliver, publish
from tests.ports import reserved_port

pytestmark = [pytest.mark.slow, pytest.mark.oldest, pytest.mark.usefixtures("db", "broker_clock")]


@pytest.fixture
def kafka():
    from confluent_kafka import Producer

    owner = Producer({"test.mock.num.brokers": 3, "log_level": 0})
    yield ",".join(f"{each.host}:{each.port}" for each in owner.list_topics("orders", timeout=60).brokers.values())
    del owner


def test_kafka_records_have_the_key_and_id_in_order(kafka, configure):
    from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

    configure(url=f"kafka://{kafka}", topic="orders")
    ids = [publish({"n": number}, key=7) for number in range(3)]
    assert deliver() == [None] * 3

    consumer = Consumer({"bootstrap.servers": kafka, "group.id": "test", "enable.auto.commit": False})
    partitions = consumer.list_topics("orders", timeout=60).topics["orders"].partitions
    consumer.assign([TopicPartition("orders", each, OFFSET_BEGINNING) for each in partitions])
    records = consumer.consume(3, timeout=60)
    consumer.close()

    assert [(each.key(), json.loads(each.value())) for each in records] == [(b"7", {"n": n}) for n in range(3)]
    assert [dict(each.headers())["message-id"].decode() for each in records] == ids


def test_an_oversized_kafka_message_fails_alone(kafka, configure):
    configure(url=f"kafka://{kafka}", topic="orders", options={"message.max.bytes": 1000})
    assert deliver(1, "x" * 2000, 3) == [None, Discard, None]


def test_kafka_outage(configure):
    with reserved_port() as port:
        configure(url=f"kafka://127.0.0.1:{port}", topic="orders", timeout=1)
        assert deliver(1, 2) == [DeliveryFailed] * 2


@pytest.fixture
def sqs(monkeypatch, configure):
    """Return a function that delivers all messages to a queue, and returns what a consumer receives."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("AWS_CONFIG_FILE", os.devnull)
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", os.devnull)
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    import boto3
    from moto.server import ThreadedMotoServer

    server = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
    server.start()
    address = f"127.0.0.1:{server.get_host_and_port()[1]}"
    client = boto3.Session("dummy", "dummy", region_name="eu-west-1").client("sqs", endpoint_url=f"http://{address}")

    def send_and_receive(queue):
        configure(url=f"sqs://dummy:dummy@{address}", queue=queue, options={"region": "eu-west-1", "is_secure": False})
        assert set(deliver()) == {None}
        url = client.get_queue_url(QueueName=queue)["QueueUrl"]
        return client.receive_message(QueueUrl=url, MaxNumberOfMessages=10, AttributeNames=["All"])["Messages"]

    configure(url="dummy://")
    yield send_and_receive
    server.stop()


def test_sqs_wire_format(sqs):
    message_id = publish({"name": "Zoë"})
    [message] = sqs("orders")

    envelope = json.loads(b64decode(message["Body"]))
    assert json.loads(b64decode(envelope["body"])) == {"name": "Zoë"}
    assert envelope["properties"]["message_id"] == message_id


def test_sqs_fifo_group_and_deduplication_ids(sqs):
    keyed, unkeyed, hashed = publish(1, "order:7"), publish(2), publish(3, "é é")

    attributes = [each["Attributes"] for each in sqs("orders.fifo")]

    groups = {each["MessageDeduplicationId"]: each["MessageGroupId"] for each in attributes}
    assert (groups[keyed], groups[unkeyed], len(groups[hashed])) == ("order:7", unkeyed, 64)
