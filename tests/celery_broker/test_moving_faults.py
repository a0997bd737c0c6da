"""A move can be repeated at any point, and loses nothing to a broker's limits."""

import json
from contextlib import ExitStack, closing, contextmanager
from itertools import count
from unittest.mock import Mock
from uuid import uuid4

import kombu
import pytest
from django.db import connection

from django_pgbroker.contrib.celery.moving import inbound, outbound, queue_lengths
from django_pgbroker.contrib.celery.moving.rabbitmq import RabbitSource
from django_pgbroker.contrib.celery.moving.rabbitmq_target import RabbitTarget
from django_pgbroker.contrib.celery.moving.redis import RedisSource
from django_pgbroker.contrib.celery.reporting import find_message
from django_pgbroker.models import Job
from django_pgbroker.testing import run_jobs
from tests.celery_broker.helpers import declare
from tests.celery_broker.lossy_proxy import LossyProxy
from tests.celery_broker.test_brokers import limit_size
from tests.celery_broker.test_moving import (
    OWN,
    broker,
    client,
    ids_of,
    move,
    queue,
    rabbitmq,
    redis,
    send,
    sql,
    stored_ids,
    try_move,
)
from tests.maintenance.waiting import wait_until

__all__ = ["broker", "client", "queue", "rabbitmq", "redis"]

pytestmark = pytest.mark.slow

MOVING = "django_pgbroker.contrib.celery.moving"
QUORUM = {"x-queue-type": "quorum"}


@pytest.fixture(autouse=True)
def few_steps(monkeypatch):
    for module in ("move", "redis", "outbound"):
        monkeypatch.setattr(f"{MOVING}.{module}.BATCH", 2)
    monkeypatch.setattr(f"{MOVING}.rabbitmq.DELAY_QUEUES", ["celery_delayed_0"])


@contextmanager
def losing_replies_of(server, broker):
    """Yield a proxy for the broker or the database, and the broker's URL."""
    if server == "broker":
        with closing(LossyProxy("127.0.0.1", broker.port)) as proxy:
            yield proxy, broker.url.replace(f":{broker.port}", f":{proxy.port}")
        return
    database = connection.settings_dict
    with closing(LossyProxy(database["HOST"], database["PORT"])) as proxy, pytest.MonkeyPatch.context() as patch:
        connection.close()
        patch.setitem(database, "HOST", "127.0.0.1")
        patch.setitem(database, "PORT", proxy.port)
        try:
            yield proxy, broker.url
        finally:
            connection.close()


def declare_queue(rabbitmq, name, arguments=None):
    with rabbitmq.connect() as other:
        kombu.Queue(name, queue_arguments=arguments, channel=other.default_channel).declare()


@pytest.fixture(scope="module")
def policies(rabbitmq):
    """Set all policies at once, because ``rabbitmqctl`` takes a second to start."""
    limits = {"max-length": 3, "max-length-bytes": 1_000, "message-ttl": 0}
    entries = [
        {"vhost": "/", "name": name, "pattern": f"^{name}[.]", "definition": {name: value}}
        for name, value in limits.items()
    ]
    path = rabbitmq.folder / "policies.json"
    path.write_text(json.dumps({"policies": entries}))
    rabbitmq.control("eval", f'{{ok, Text}} = file:read_file("{path}"), ok = rabbit_definitions:import_raw(Text).')


@pytest.fixture
def limited_queue(app, queue, rabbitmq, policies):
    """Return a function that declares the tasks' queue with one of the policies, and returns its name."""

    def create(policy, arguments=None):
        name = f"{policy}.{queue}"
        app.conf.task_routes = {"shop.*": {"queue": name}}
        declare_queue(rabbitmq, name, arguments)
        return name

    return create


@contextmanager
def slow_worker(rabbitmq, queue):
    """Hold one task at a time, and yield a function that finishes it and returns its ID."""
    received = []

    def finish():
        while not received:
            worker.drain_events(timeout=60)
        message = received.pop()
        channel.basic_ack(message.delivery_tag)
        return message.headers["id"]

    with rabbitmq.connect() as worker:
        channel = worker.default_channel
        channel.basic_qos(0, 1, False)
        channel.basic_consume(queue, callback=received.append)
        yield finish
    with rabbitmq.connect() as other:
        wait_until(lambda: not other.default_channel.queue_declare(queue, passive=True).consumer_count, "it has left")


@pytest.mark.parametrize("is_inbound", [True, False], ids=["in", "out"])
@pytest.mark.parametrize(
    ("name", "server", "options", "stride"),
    [
        ("redis", "broker", {"retry_on_timeout": True}, 1),
        ("redis", "database", {}, 4),
        ("rabbitmq", "broker", QUORUM, 4),
        pytest.param("redis", "database", {}, 1, marks=pytest.mark.drill),
        pytest.param("rabbitmq", "broker", QUORUM, 1, marks=pytest.mark.drill),
        pytest.param("redis", "broker", {}, 1, marks=pytest.mark.drill),
        pytest.param("rabbitmq", "broker", {}, 1, marks=pytest.mark.drill),
        pytest.param("rabbitmq", "database", {}, 1, marks=pytest.mark.drill),
    ],
    ids=str,
)
def test_each_task_moves_once_whichever_reply_is_lost(
    app, queue, request, *, name, server, options, stride, is_inbound
):
    """All tasks have the same ID, the last is equal to the first, and each is consumed before the move is repeated."""
    broker, arrived = request.getfixturevalue(name), []
    task = declare(app, name="shop.note")(lambda number: arrived.append(number))  # noqa: PLW0108
    if options == QUORUM:
        app.conf.task_queues = [kombu.Queue(queue, kombu.Exchange(queue), queue, queue_arguments=QUORUM)]
    else:
        app.conf.broker_transport_options = options

    def consume():
        if is_inbound:
            run_jobs()
        else:
            arrived.extend(each.decode()[0][0] for each in broker.take(queue))

    if name == "rabbitmq":
        declare_queue(broker, queue, options)
    with losing_replies_of(server, broker) as (proxy, url):
        urls = (url, OWN) if is_inbound else (OWN, url)
        for step in count(stride, stride):
            arrived.clear()
            task_id = str(uuid4())
            for size in (2, 1):
                send(task, broker.url if is_inbound else OWN, size, task_id=task_id)

            proxy.lose(step)
            status = try_move(*urls, "-Q", queue)
            has_lost = proxy.has_lost
            proxy.lose(0)
            if status:
                connection.close()
            consume()
            if status:
                wait_until(lambda: try_move(*urls, "-Q", queue) == 0, "the move is complete")
                consume()

            assert (sorted(arrived), stored_ids(), broker.take(queue)) == ([0, 0, 1], [], []), f"Step {step}"
            if not has_lost:
                break
    assert step > 10


@contextmanager
def failing(owner, name):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(owner, name, Mock(side_effect=ConnectionError))
        yield


def test_a_retry_is_not_taken_for_its_stored_task(queue, echo, broker):
    send(echo, broker.url, task_id="same")
    with failing(inbound.move_receipts, "delete_receipts"):
        move(broker.url, OWN, status=1)
    send(echo, broker.url, task_id="same", retries=1)
    with failing(inbound, "_store"):
        move(broker.url, OWN, status=1)

    move(broker.url, OWN)

    assert [find_message(job.pk).headers["retries"] for job in Job.objects.order_by("pk")] == [0, 1]


def test_equal_messages_in_redis_are_separate_tasks(queue, echo, redis, client):
    send(echo, redis.url)
    client.lpush(queue, *[client.lindex(queue, 0)] * 4)
    with failing(RedisSource, "remove"):
        move(redis.url, OWN, status=1)

    move(redis.url, OWN)

    assert Job.objects.count() == 5


def test_a_task_is_recognized_after_a_worker_of_redis_has_restored_it(queue, echo, redis):
    [result] = send(echo, redis.url)
    with failing(RedisSource, "remove"), failing(RedisSource, "restore"):
        move(redis.url, OWN, status=1)
    with redis.connect(visibility_timeout=-60) as worker:
        worker.default_channel.qos.restore_visible()

    move(redis.url, OWN)

    assert stored_ids() == [result.id]


def test_a_complete_move_leaves_no_receipt(queue, echo, redis, client):
    echo.delay()
    move(OWN, redis.url)
    move(redis.url, OWN)
    with connection.cursor() as cursor:
        cursor.execute("select count(*) from pgbroker.job_key")
        assert (cursor.fetchone(), client.keys()) == ((0,), [])


@pytest.fixture
def limit_memory(client):
    yield lambda size, policy="noeviction": client.config_set("maxmemory-policy", policy, "maxmemory", size)
    client.config_set("maxmemory", 0, "maxmemory-policy", "noeviction")


def test_tasks_move_in_from_a_full_redis(queue, echo, redis, client, limit_memory):
    send(echo, redis.url, serializer="pickle")
    sent = [each.id for each in send(echo, redis.url, 5)]
    limit_memory(1)

    for _ in range(2):
        move(redis.url, OWN, status=3)

    assert (stored_ids(), client.llen(queue), client.exists("unacked", "unacked_index")) == (sent, 1, 0)


def test_a_batch_that_redis_evicts_is_still_stored(queue, echo, redis, client, monkeypatch):
    [result] = send(echo, redis.url)
    original = inbound._store
    monkeypatch.setattr(inbound, "_store", lambda *arguments: client.delete("unacked") and original(*arguments))
    move(redis.url, OWN)
    assert stored_ids() == [result.id]


@pytest.mark.parametrize(("memory", "status"), [((1,), 1), (("1gb", "allkeys-lru"), 5), (("1gb", "volatile-lru"), 0)])
def test_tasks_stay_if_redis_is_full_or_may_evict_them(queue, echo, redis, limit_memory, *, memory, status):
    result = echo.delay()
    limit_memory(*memory)
    move(OWN, redis.url, status=status)
    assert stored_ids() == ([result.id] if status else [])

    limit_memory(0)
    move(OWN, redis.url)
    assert ids_of(redis.take(queue)) == [result.id]


@pytest.mark.parametrize("kind", ["expiring", "no list"])
def test_a_task_stays_if_its_key_in_redis_cannot_keep_it(queue, echo, redis, client, kind):
    result = echo.delay()
    client.set(queue, "", ex=3600 if kind == "expiring" else None)
    for _ in range(2):
        move(OWN, redis.url, status=3 if kind == "expiring" else 1)
    assert stored_ids() == [result.id]


@pytest.mark.parametrize("limit", [0, 2])
@pytest.mark.parametrize("cause", ["task", "database"])
def test_repeated_moves_do_not_reach_a_delivery_limit(app, queue, echo, rabbitmq, *, cause, limit):
    arguments = {**QUORUM, "x-delivery-limit": limit}
    app.conf.task_queues = [kombu.Queue(queue, kombu.Exchange(queue), queue, queue_arguments=arguments)]
    sent = [each.id for each in send(echo, rabbitmq.url, 3, serializer="pickle" if cause == "task" else "json")]

    sql("alter table pgbroker.job add constraint refuse check (false)")
    try:
        for _ in range(6):
            move(rabbitmq.url, OWN, status=3 if cause == "task" else 1)
    finally:
        sql("alter table pgbroker.job drop constraint refuse")
    app.conf.accept_content = ["json", "pickle"]
    move(rabbitmq.url, OWN)

    assert sorted(stored_ids()) == sorted(sent)


def test_the_copy_of_a_stored_task_is_recognized(app, queue, echo, rabbitmq):
    app.conf.task_queues = [kombu.Queue(queue, kombu.Exchange(queue), queue, queue_arguments=QUORUM)]
    [result] = send(echo, rabbitmq.url)
    with failing(RabbitSource, "remove"):
        move(rabbitmq.url, OWN, status=1)
    move(rabbitmq.url, OWN)
    assert stored_ids() == [result.id]


@pytest.mark.parametrize(
    "options",
    [{"max_length": 2}, {"max_length_bytes": 200}, {"message_ttl": 60}, {"queue_arguments": {"x-expires": 60_000}}],
    ids=str,
)
def test_a_queue_that_may_drop_tasks_is_refused(app, queue, echo, rabbitmq, options):
    app.conf.task_queues = [kombu.Queue(queue, kombu.Exchange(queue), queue, **options)]
    sent = [echo.delay().id for _ in range(4)]
    assert "could drop" in move(OWN, rabbitmq.url, status=3)
    assert stored_ids() == sent


@pytest.mark.parametrize("is_declared", [True, False])
def test_a_queue_that_rejects_tasks_gets_the_rest_later(app, queue, echo, rabbitmq, is_declared):
    arguments = {"x-max-length": 3, "x-overflow": "reject-publish"}
    declare_queue(rabbitmq, queue, arguments)
    if is_declared:
        app.conf.task_queues = [kombu.Queue(queue, kombu.Exchange(queue), queue, queue_arguments=arguments)]
    sent = [echo.delay().id for _ in range(5)]

    for _ in range(2):
        move(OWN, rabbitmq.url, status=1)
    assert ids_of(rabbitmq.take(queue)) == sent[:3]
    move(OWN, rabbitmq.url)

    assert ids_of(rabbitmq.take(queue)) == sent[3:]


LENGTH_POLICIES = [("max-length", {}), ("max-length", QUORUM), ("max-length-bytes", {}), ("max-length-bytes", QUORUM)]


@pytest.mark.parametrize(("policy", "arguments"), [*LENGTH_POLICIES, ("message-ttl", {})], ids=str)
def test_a_policy_that_drops_tasks_loses_none(limited_queue, echo, rabbitmq, policy, arguments):
    queue = limited_queue(policy, arguments)
    sent = [echo.delay("x" * 200).id for _ in range(8)]

    for _ in range(3):
        move(OWN, rabbitmq.url, status=3)

    assert sorted(ids_of(rabbitmq.take(queue)) + stored_ids()) == sorted(sent)


@pytest.fixture
def no_waiting(monkeypatch):
    for name in ("_BATCH_WAIT_SECONDS", "_FINAL_WAIT_SECONDS"):
        monkeypatch.setattr(queue_lengths, name, 0)


@pytest.mark.usefixtures("no_waiting")
@pytest.mark.parametrize(("policy", "arguments"), LENGTH_POLICIES, ids=str)
def test_a_policy_drops_no_task_while_a_worker_is_busy(limited_queue, echo, rabbitmq, policy, arguments):
    queue = limited_queue(policy, arguments)
    sent = [echo.delay("x" * 200).id for _ in range(8)]

    with slow_worker(rabbitmq, queue) as finish:
        output = move(OWN, rabbitmq.url, status=3)
        assert [finish(), finish(), *stored_ids()] == sent

    assert (f"6 tasks for queue {queue!r}" in output, "waiting task" in output) == (True, False)


@pytest.mark.usefixtures("no_waiting")
def test_a_length_that_a_queue_has_held_is_not_taken_for_room(limited_queue, echo, rabbitmq):
    """The large task would push out the small ones."""
    queue = limited_queue("max-length-bytes")
    small = [echo.delay().id for _ in range(6)]
    move(OWN, rabbitmq.url)
    large = echo.delay("x" * 900)

    with slow_worker(rabbitmq, queue) as finish:
        move(OWN, rabbitmq.url, status=3)
        assert ([finish() for _ in small], stored_ids()) == (small, [large.id])


@pytest.mark.parametrize("arguments", [{}, QUORUM], ids=str)
def test_tasks_move_at_the_pace_of_their_worker(limited_queue, queue, echo, rabbitmq, *, monkeypatch, arguments):
    """They keep their order, and hold up neither another queue nor a transaction."""
    busy = limited_queue("max-length", arguments)
    sent, finished = [echo.delay().id for _ in range(7)], []
    refused, other = echo.apply_async(headers={"order": uuid4()}), echo.apply_async(queue=queue)
    original = RabbitTarget.wait_for_room

    def wait_for_room(*arguments):
        assert (connection.in_atomic_block, other.id in stored_ids()) == (False, False)
        finished.append(finish())
        return original(*arguments)

    monkeypatch.setattr(RabbitTarget, "wait_for_room", wait_for_room)
    with slow_worker(rabbitmq, busy) as finish:
        output = move(OWN, rabbitmq.url, status=3)
        finished += [finish(), finish()]

    assert (finished, stored_ids(), output.count("can't be moved")) == (sent, [refused.id], 1)


@pytest.mark.parametrize(("event", "status", "left"), [("worker leaves", 0, 0), ("interrupt", 3, 4)])
def test_a_move_stops_waiting_for_room(queue, echo, rabbitmq, monkeypatch, *, event, status, left):
    declare_queue(rabbitmq, queue)
    sent = [echo.delay().id for _ in range(6)]
    original = RabbitTarget.wait_for_room

    def wait_for_room(target, queues):
        worker.close() if event == "worker leaves" else target._move.stop.set()
        return original(target, queues)

    monkeypatch.setattr(RabbitTarget, "wait_for_room", wait_for_room)
    monkeypatch.setattr(queue_lengths, "_FINAL_WAIT_SECONDS", 3600)
    with ExitStack() as worker:
        worker.enter_context(slow_worker(rabbitmq, queue))
        move(OWN, rabbitmq.url, status=status)

    assert (len(stored_ids()), sorted(ids_of(rabbitmq.take(queue)) + stored_ids())) == (left, sorted(sent))


@pytest.mark.usefixtures("no_waiting")
def test_a_worker_that_starts_during_a_move_is_noticed(limited_queue, echo, rabbitmq, monkeypatch):
    queue = limited_queue("max-length")
    sent, finishers = [echo.delay().id for _ in range(8)], []
    original = outbound._send

    def start_worker(progress, *arguments):
        if progress.moved and not finishers:
            finishers.append(worker.enter_context(slow_worker(rabbitmq, queue)))
        return original(progress, *arguments)

    monkeypatch.setattr(outbound, "_send", start_worker)
    with ExitStack() as worker:
        move(OWN, rabbitmq.url, status=3)
        assert [finishers[0](), finishers[0](), *stored_ids()] == sent


def test_a_task_that_is_too_large_for_rabbitmq_stays(queue, echo, rabbitmq):
    limit_size(rabbitmq, 10_000)
    large, small = echo.delay("x" * 20_000), echo.delay()
    try:
        for _ in range(2):
            move(OWN, rabbitmq.url, status=3)
    finally:
        limit_size(rabbitmq, 16 * 1024 * 1024)
    assert (stored_ids(), ids_of(rabbitmq.take(queue))) == ([large.id], [small.id])


def test_the_final_count_sees_a_task_that_the_others_miss(queue, echo, redis, monkeypatch):
    monkeypatch.setattr(outbound, "_list_left", lambda *_: echo.delay() and [])
    move(OWN, redis.url, status=3)
