"""Kafka against librdkafka's mock cluster, and SQS against moto's server."""

import json
import os
from base64 import b64decode

import pytest

from django_pgbroker import DeliveryFailed, Discard, outbox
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


def test_a_batch_that_the_kafka_broker_refuses_is_split(configure, monkeypatch):
    """The mock cluster has no size limit. A real broker fails every record in the batch."""
    from confluent_kafka import KafkaError

    class Producer(list):
        def __init__(self, config):
            self.poll = self.purge = lambda *args, **kwargs: None

        def produce(self, topic, value, on_delivery, **kwargs):
            self.append((value, on_delivery))

        def flush(self, timeout):
            is_too_large = sum(len(value) for value, _ in self) > 1000
            while self:
                self.pop()[1](KafkaError(KafkaError.MSG_SIZE_TOO_LARGE) if is_too_large else None, None)

    monkeypatch.setattr("django_pgbroker.outbox.senders.kafka.Producer", Producer)
    configure(url="kafka://127.0.0.1:1", topic="orders")
    assert deliver("x" * 600, "x" * 2000, "x" * 600) == [None, Discard, None]


class Sqs:
    """Each test uses queue names of its own, because moto's state belongs to the process."""

    def __init__(self, address):
        self.address = address

    def options(self, queue, region="eu-west-1", *, exists=True, **options):
        if exists:
            self.client(region).create_queue(QueueName=queue, Attributes={"FifoQueue": "true"} if "." in queue else {})
        options = {"region": region, "is_secure": False, **options}
        return {"url": f"sqs://dummy:dummy@{self.address}", "queue": queue, "options": options}

    def client(self, region="eu-west-1"):
        import boto3

        return boto3.client(
            "sqs", region, endpoint_url=f"http://{self.address}", aws_access_key_id="a", aws_secret_access_key="b"
        )

    def take(self, queue, region="eu-west-1"):
        client = self.client(region)
        url = client.get_queue_url(QueueName=queue)["QueueUrl"]
        return client.receive_message(QueueUrl=url, MaxNumberOfMessages=10, AttributeNames=["All"]).get("Messages", [])


@pytest.fixture(scope="module")
def sqs():
    with pytest.MonkeyPatch.context() as patch:
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            patch.delenv(name)
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        patch.setenv("AWS_CONFIG_FILE", os.devnull)
        patch.setenv("AWS_SHARED_CREDENTIALS_FILE", os.devnull)
        patch.setenv("no_proxy", "127.0.0.1")
        from moto.server import ThreadedMotoServer

        server = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
        server.start()
        address = f"127.0.0.1:{server.get_host_and_port()[1]}"
        patch.setenv("AWS_ENDPOINT_URL", f"http://{address}")  # For a URL without a host.
        yield Sqs(address)
        server.stop()


def read_payload(message):
    return json.loads(b64decode(json.loads(b64decode(message["Body"]))["body"]))


def test_sqs_wire_format(sqs, configure):
    configure(**sqs.options("orders"))
    message_id = publish({"name": "Zoë"})
    assert deliver() == [None]
    [message] = sqs.take("orders")

    envelope = json.loads(b64decode(message["Body"]))
    assert json.loads(b64decode(envelope["body"])) == {"name": "Zoë"}
    assert envelope["properties"]["message_id"] == message_id


def test_sqs_fifo_group_and_deduplication_ids(sqs, configure):
    configure(**sqs.options("orders.fifo"))
    keyed, unkeyed, hashed = publish(1, "order:7"), publish(2), publish(3, "é é")
    assert deliver() == [None] * 3

    attributes = [each["Attributes"] for each in sqs.take("orders.fifo")]

    groups = {each["MessageDeduplicationId"]: each["MessageGroupId"] for each in attributes}
    assert (groups[keyed], groups[unkeyed], len(groups[hashed])) == ("order:7", unkeyed, 64)


def test_an_oversized_sqs_message_is_a_dead_letter_and_releases_its_key(sqs, configure):
    sqs.client().create_queue(QueueName="small", Attributes={"MaximumMessageSize": "2048"})
    configure(**sqs.options("small", exists=False))
    # It fits until kombu has encoded it twice.
    publish("x" * 1200, "a")
    publish(2, "a")
    assert deliver() == [Discard, None]


@pytest.mark.parametrize("source", ["AWS_REGION", "AWS_DEFAULT_REGION", "AWS_CONFIG_FILE", "options"])
def test_sqs_region_comes_from_the_options_or_the_environment(sqs, configure, monkeypatch, tmp_path, source):
    for region in ("eu-west-1", "us-east-1"):
        sqs.options(source, region)
    (config := tmp_path / "config").write_text("[default]\nregion = eu-west-1")
    if source == "options":
        monkeypatch.setenv("AWS_REGION", "us-east-1")
    else:
        monkeypatch.setenv(source, str(config) if source == "AWS_CONFIG_FILE" else "eu-west-1")
    configure(url="sqs://dummy:dummy@", queue=source, options={"region": "eu-west-1"} if source == "options" else {})

    assert deliver(1) == [None]
    assert (len(sqs.take(source)), len(sqs.take(source, "us-east-1"))) == (1, 0)


def test_sqs_without_a_region_sends_nothing(sqs, configure):
    sqs.options("nowhere", "us-east-1")
    configure(url="sqs://dummy:dummy@", queue="nowhere")

    assert deliver(1) == [DeliveryFailed]
    assert not sqs.take("nowhere", "us-east-1")


@pytest.mark.parametrize("source", ["options", "AWS_REGION", "AWS_DEFAULT_REGION"])
def test_a_missing_sqs_queue_is_created_in_the_chosen_region(sqs, configure, monkeypatch, caplog, source):
    monkeypatch.setenv("AWS_DEFAULT_REGION", "us-east-1")
    if source != "options":
        monkeypatch.setenv(source, "eu-west-1")
    options = {"region": "eu-west-1"} if source == "options" else {}
    configure(url="sqs://dummy:dummy@", queue=f"new-{source}", options=options)

    assert deliver(1) == [None]
    assert list(map(read_payload, sqs.take(f"new-{source}"))) == [1]
    assert [getattr(each, "event", "") for each in caplog.records].count("outbox.queue_created") == 1


@pytest.mark.parametrize("queue", ["listed", "predefined"])
def test_sqs_queues_with_one_name_in_two_regions(sqs, settings, monkeypatch, queue):
    # kombu 5.5 shares these between all connections of a process.
    for cache in ("_queue_cache", "_predefined_queue_clients"):
        monkeypatch.setattr(f"kombu.transport.SQS.Channel.{cache}", {})
    destinations = {region: sqs.options(queue, region) for region in ("eu-west-1", "us-west-2")}
    if queue == "predefined":
        for region in destinations:
            # Only names the queue. Requests go to the destination's URL.
            urls = {queue: {"url": f"https://sqs.{region}.amazonaws.com/123456789012/{queue}"}}
            destinations[region] = sqs.options(queue, None, exists=False, predefined_queues=urls)
    settings.PGBROKER = {"OUTBOX": destinations}

    for region in destinations:
        outbox.publish(region, region)
        assert deliver() == [None]

    for region in destinations:
        assert list(map(read_payload, sqs.take(queue, region))) == [region]
