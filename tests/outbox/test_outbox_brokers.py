"""Real RabbitMQ and Redis servers, and a real Celery worker."""

import json
import logging
import signal
import sys
from pathlib import Path
from uuid import uuid4

import pytest
from redis import Redis as RedisClient

from django_pgbroker import DeliveryFailed, Discard
from django_pgbroker.testing import assert_enqueued
from tests.fixtures.worker_logs import watch
from tests.maintenance.waiting import wait_until
from tests.outbox.brokers import RabbitMQ, Redis, Server
from tests.outbox.sending import JOB_TYPE, deliver, dump_tables, publish
from tests.ports import reserved_port

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("db", "broker_clock")]


@pytest.fixture(scope="module")
def rabbitmq(tmp_path_factory):
    with RabbitMQ(tmp_path_factory.mktemp("rabbitmq")) as server:
        yield server.start()


@pytest.fixture(scope="module")
def redis(tmp_path_factory):
    with Redis(tmp_path_factory.mktemp("redis")) as server:
        yield server.start()


@pytest.fixture(params=["rabbitmq", "redis"])
def broker(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def queue():
    return uuid4().hex


@pytest.fixture
def channel(rabbitmq):
    with rabbitmq.connect() as connection:
        yield connection.default_channel


def test_messages_are_persistent_and_have_their_id_and_key(broker, configure, queue):
    configure(url=broker.url, queue=queue)
    message_id = publish({"name": "Zoë"}, key="é")
    assert deliver() + deliver(*range(150)) == [None] * 151

    first, *others = broker.take(queue)

    assert (first.payload, first.headers) == ({"name": "Zoë"}, {"message-key": "é"})
    assert (first.properties["message_id"], first.properties["delivery_mode"]) == (message_id, 2)
    assert sorted(each.payload for each in others) == list(range(150))


def test_a_wrong_password_is_not_recorded(broker, configure, queue, caplog):
    caplog.set_level(logging.DEBUG)
    configure(url=broker.url.replace("hunter2", "hunter3"), queue=queue)
    assert deliver(1) == [DeliveryFailed]
    assert "hunter3" not in dump_tables() + caplog.text


def test_tls_verifies_the_certificate_and_host_name(broker, configure, queue):
    trust = {"ca_certs" if broker.scheme == "amqp" else "ssl_ca_certs": broker.certificate}
    configure(url=broker.tls_url, queue=queue)
    assert deliver(1) == [DeliveryFailed]
    configure(url=broker.tls_url.replace("127.0.0.1", "localhost"), queue=queue, ssl=trust)
    assert deliver(2) == [DeliveryFailed]
    configure(url=broker.tls_url, queue=queue, ssl=trust)
    assert deliver(3) + deliver(4) == [None, None]


def test_tls_options_in_the_url_and_the_settings_both_apply(broker, configure, queue):
    trust = {"ca_certs" if broker.scheme == "amqp" else "ssl_ca_certs": broker.certificate}
    other_name = broker.tls_url.replace("127.0.0.1", "localhost")
    for url, options, outcome in [
        (f"{other_name}/?ssl=true", trust, DeliveryFailed),
        (f"{other_name}/?ssl_cert_reqs=required&ssl_ca_certs={broker.certificate}", {}, DeliveryFailed),
        (f"{broker.tls_url}/?ssl=true", {}, DeliveryFailed),
        (f"{broker.tls_url}/?ssl=true", trust, None),
        (f"{broker.tls_url.replace('s://', '://')}/?ssl=true", trust, None),
        (f"{broker.tls_url}/?ssl_cert_reqs=required", trust, None),
        (f"{other_name}/?ssl_check_hostname=false", trust, None),
        (f"{other_name}/?ssl_cert_reqs=CERT_NONE", {}, None),
    ]:
        configure(url=url, queue=queue, ssl=options)
        assert deliver(1) == [outcome], url


def test_failover_with_an_encoded_password(broker, configure, queue):
    with reserved_port() as port:
        down = broker.url.replace(str(broker.port), str(port))
        configure(url=f"{down};{broker.url.replace('hunter2', 'hunter%32')}", queue=queue)
        assert deliver(1, 2) == [None, None]
    assert len(broker.take(queue)) == 2


def test_failover_from_a_server_that_connects_but_refuses_messages(redis, configure, queue):
    with RedisClient.from_url(f"{redis.url}/1") as client:
        client.set(queue, "not a list")
    configure(url=f"{redis.url}/1;{redis.url}/0", queue=queue)
    assert deliver(1) + deliver(2) == [DeliveryFailed, None]


def test_an_oversized_message_is_a_dead_letter_and_fails_alone(broker, configure, queue, settings):
    settings.PGBROKER = {**settings.PGBROKER, "PAYLOAD_LIMIT_BYTES": 2_000_000}
    configure(url=broker.url, queue=queue)
    assert deliver(1, "x" * 1_100_000, 3) == [None, Discard, None]
    assert {each.payload for each in broker.take(queue)} == {1, 3}


def test_a_frozen_broker_times_out(broker, configure, queue):
    configure(url=broker.url, queue=queue, timeout=1)
    deliver(1)
    broker.process.send_signal(signal.SIGSTOP)
    try:
        # The first uses the open connection, and the second tries a new one.
        assert deliver(2) + deliver(3) == [DeliveryFailed] * 2
    finally:
        broker.process.send_signal(signal.SIGCONT)


def test_an_idle_disconnect_costs_no_attempt(broker, configure, queue):
    configure(url=broker.url, queue=queue)
    assert deliver(1) == [None]
    if broker.scheme == "amqp":
        broker.control("close_all_connections", "idle")
    else:
        broker.kill()
        broker.start()
    assert deliver(2) == [None]


def test_an_unroutable_message_is_retried(rabbitmq, channel, configure, queue, broker_clock):
    configure(url=rabbitmq.url, exchange=queue, routing_key="order.paid")
    assert deliver("no exchange") == [DeliveryFailed]
    channel.exchange_declare(queue, "topic", auto_delete=False)
    assert deliver("no binding") == [DeliveryFailed]

    channel.queue_declare(queue, durable=True, auto_delete=False)
    channel.queue_bind(queue, queue, "order.*")
    broker_clock.advance(2)

    assert deliver() == [None, None]
    assert len(rabbitmq.take(queue)) == 2


def test_messages_are_delivered_to_existing_quorum_queue(rabbitmq, channel, configure, queue):
    channel.queue_declare(queue, durable=True, auto_delete=False, arguments={"x-queue-type": "quorum"})
    configure(url=rabbitmq.url, queue=queue)
    assert deliver(1, 2) == [None, None]
    assert len(rabbitmq.take(queue)) == 2


def test_a_full_queue_fails_only_the_rejected_messages(rabbitmq, channel, configure, queue):
    limit = {"x-max-length": 2, "x-overflow": "reject-publish"}
    channel.queue_declare(queue, durable=True, auto_delete=False, arguments=limit)
    configure(url=rabbitmq.url, queue=queue)

    assert deliver(1, 2, 3, 4).count(None) == 2

    waiting = [each.arguments["payload"] for each in assert_enqueued(JOB_TYPE)]
    assert sorted(waiting + [each.payload for each in rabbitmq.take(queue)]) == [1, 2, 3, 4]


def test_a_memory_alarm_times_out(rabbitmq, configure, queue):
    configure(url=rabbitmq.url, queue=queue, timeout=1)
    rabbitmq.control("set_vm_memory_high_watermark", "0")
    try:
        wait_until(lambda: deliver(1) == [DeliveryFailed], "the broker blocks publishers")
        # More than the socket buffers hold.
        assert set(deliver(*["x" * 65_000] * 100)) == {DeliveryFailed}
    finally:
        rabbitmq.control("set_vm_memory_high_watermark", "0.4")


def test_a_celery_worker_runs_the_task(broker, configure, tmp_path):
    configure(url=broker.url, celery=True)
    result = tmp_path / publish({"task": "shop.record", "args": [1, "é"], "kwargs": {"to": None}})
    assert deliver() == [None]

    with Server(tmp_path) as celery:
        celery.environment |= {
            "PYTHONPATH": str(Path(__file__).parent),
            "PYTHONPYCACHEPREFIX": sys.pycache_prefix or "",
        }
        options = f"-A celery_app -b {broker.url} worker --pool solo --without-mingle --without-gossip"
        worker = celery.spawn(sys.executable, "-m", "celery", *options.split())
        watch(celery.log.read_text)
        wait_until(lambda: result.exists() or worker.poll() is not None, "the task runs")

    assert result.exists(), celery.log.read_text()
    assert json.loads(result.read_text()) == [[1, "é"], {"to": None}]
