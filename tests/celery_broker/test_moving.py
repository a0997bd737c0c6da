"""``pgbroker_move_tasks`` moves waiting tasks between ``pgbroker://`` and a real Redis or RabbitMQ."""

import json
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from io import StringIO
from threading import Timer
from uuid import uuid4

import kombu
import pytest
from celery import chain, chord
from django.core.management import CommandError, call_command
from django.db import connection, transaction
from redis import Redis as RedisClient

from django_pgbroker import (
    enqueue,
    pause_queue,
    postpone_jobs,
    redrive_jobs,
    resume_queue,
    run_jobs_now,
    tenant,
)
from django_pgbroker.contrib.celery import app as finder
from django_pgbroker.contrib.celery.moving import inbound, outbound
from django_pgbroker.contrib.celery.moving.move import BATCH, BATCH_BYTES, Move, connect, read_broker
from django_pgbroker.contrib.celery.reporting import find_message
from django_pgbroker.models import DeadLetter, Job, JobPayload
from django_pgbroker.operations.doctor.runner import run_checks
from django_pgbroker.registry import registry
from django_pgbroker.testing import run_jobs
from tests.celery_broker.helpers import declare, job_of
from tests.celery_broker.test_brokers import broker, rabbitmq, redis
from tests.maintenance.connections import rows
from tests.maintenance.waiting import wait_until
from tests.operations.jobs import add
from tests.ports import reserved_port
from tests.worker_processes.processes import ManageProcess, database_of_this_run

__all__ = ["broker", "rabbitmq", "redis", "rows"]

pytestmark = pytest.mark.slow

OWN = "pgbroker://"
NEXT_MONTH = datetime.now(UTC) + timedelta(days=30)


@pytest.fixture
def queue(app, redis):
    """A queue that the app's settings name, and that no earlier test has used."""
    with RedisClient.from_url(redis.url) as client:
        client.flushall()
    name = uuid4().hex
    app.conf.task_routes = {"shop.*": {"queue": name}}
    yield name
    kombu.pools.reset()


@pytest.fixture
def client(redis):
    with RedisClient.from_url(redis.url) as client:
        yield client


def move(*arguments, status=0):
    output, found = StringIO(), 0
    try:
        call_command("pgbroker_move_tasks", *arguments, stdout=output, stderr=StringIO())
    except CommandError as error:
        found = error.returncode
        output.write(str(error))
    assert found == status, output.getvalue()
    return output.getvalue()


def try_move(*arguments):
    """Return the exit status."""
    try:
        call_command("pgbroker_move_tasks", *arguments, stdout=StringIO(), stderr=StringIO())
    except CommandError as error:
        return error.returncode
    return 0


def send(task, url, count=1, **options):
    with task.app.connection_for_write(url, transport_options={"confirm_publish": True}) as other:
        return [task.apply_async((number,), connection=other, **options) for number in range(count)]


def ids_of(messages):
    return [each.headers["id"] for each in messages]


def stored_ids():
    return [each["task_id"] for each in JobPayload.objects.order_by("pk").values_list("arguments", flat=True)]


def sql(text):
    with connection.cursor() as cursor:
        cursor.execute(text)


def lose_worker(result, *, has_started=True):
    sql(
        "update pgbroker.job set state = 1, attempt = 1, lease_token = 1, leased_at = now() - interval '1 hour',"
        f" lease_expires_at = now() - interval '1 minute', started_at = {'now()' if has_started else 'null'}"
        f" where id = {job_of(result).id}"
    )


@pytest.mark.parametrize("options", [{}, {"compression": "gzip"}, {"serializer": "pickle"}, {"expires": NEXT_MONTH}])
def test_a_task_is_the_same_after_moving_out_and_back(app, queue, echo, broker, options):
    app.conf.accept_content = ["json", "pickle"]
    result = echo.apply_async(["é", 7], {"a": None}, eta=NEXT_MONTH, priority=6, headers={"b": [1]}, **options)
    job = Job.objects.get()
    original = find_message(job.pk)

    move(OWN, broker.url)
    assert not Job.objects.exists()
    assert result.state == "PENDING"
    move(broker.url, OWN)

    back = Job.objects.get()
    message = find_message(back.pk)
    assert (back.queue.name, back.available_at, back.priority) == (queue, NEXT_MONTH, job.priority)
    assert (message.body, message.headers, message.priority) == (original.body, original.headers, 6)
    assert broker.take(queue) == []


def test_a_chain_and_a_chord_finish_after_moving_out_and_back(app, queue, broker):
    double = declare(app, name="shop.double")(lambda number: number * 2)
    total = declare(app, name="shop.total")(lambda numbers: sum(numbers))  # noqa: PLW0108
    results = chain(double.s(1), double.s(), double.s())(), chord([double.s(1), double.s(2)])(total.s())

    move(OWN, broker.url)
    assert run_jobs() == []
    move(broker.url, OWN)
    run_jobs()

    assert [each.get(timeout=30) for each in results] == [8, 6]


def test_a_retry_moves_with_its_count_arguments_and_time(app, queue, broker):
    task = declare(app, name="shop.retry", bind=True)(lambda self, step: self.retry([step + 1], eta=NEXT_MONTH))
    result = task.delay(0)
    run_jobs(raise_errors=False)

    move(OWN, broker.url)

    [message] = broker.take(queue)
    assert (message.headers["id"], message.headers["retries"], message.decode()[0]) == (result.id, 1, [1])
    assert abs(datetime.fromisoformat(message.headers["eta"]) - NEXT_MONTH) < timedelta(minutes=1)


def test_an_operators_change_of_the_time_moves_too(queue, echo, redis):
    run_jobs_now(job_of(echo.apply_async(eta=NEXT_MONTH)).id, actor="test")
    postpone_jobs(job_of(echo.delay()).id, run_at=NEXT_MONTH, actor="test")

    move(OWN, redis.url)

    assert [each.headers["eta"] for each in redis.take(queue)] == [None, NEXT_MONTH.isoformat()]


def test_several_batches_keep_their_order(queue, echo, broker):
    sent = [each.id for each in send(echo, broker.url, 2 * BATCH + 1)]

    move(broker.url, OWN)
    assert stored_ids() == sent
    move(OWN, broker.url)
    assert ids_of(broker.take(queue)) == sent


def test_a_task_returns_to_its_tenant(queue, echo, broker, settings):
    settings.PGBROKER = {"TENANCY": True}
    with tenant("acme"):
        echo.delay()

    move(OWN, broker.url)
    move(broker.url, OWN)

    with tenant("acme"):
        assert Job.objects.get().tenant.name == "acme"


def test_a_full_queue_still_gets_the_tasks(queue, echo, redis, settings):
    settings.PGBROKER = {"QUEUES": {"default": {}, queue: {"max_pending": 1}}}
    send(echo, redis.url, 3)
    move(redis.url, OWN)
    assert Job.objects.count() == 3


def test_what_is_left_is_listed_and_can_follow(app, queue, echo, redis):
    failing = declare(app, name="shop.fail")(lambda: 1 / 0)
    failing.delay()
    run_jobs(raise_errors=False)
    echo.apply_async(queue="held")
    pause_queue("held", actor="test")
    running = job_of(echo.delay()).id
    sql(
        "update pgbroker.job set state = 1, attempt = 1, lease_token = 1, leased_at = now(),"
        f" lease_expires_at = now() + interval '1 hour' where id = {running}"
    )
    enqueue(add, {"left": 1, "right": 2})

    output = move(OWN, redis.url, status=3)

    assert all(part in output for part in (f"job {running}", "'held'", "1 dead letter", "pgbroker_worker"))
    assert (Job.objects.count(), redis.take(queue), redis.take("held")) == (3, [], [])

    sql(f"delete from pgbroker.job where id = {running}")
    resume_queue("held", actor="test")
    redrive_jobs(DeadLetter.objects.get().pk, actor="test")
    move(OWN, redis.url)
    assert (len(redis.take(queue)), len(redis.take("held")), Job.objects.count()) == (1, 1, 1)


@pytest.mark.expects_errors("job.dead")
def test_tasks_move_after_the_url_has_changed_and_their_worker_was_killed(
    app, queue, echo, redis, *, rows, monkeypatch
):
    late = declare(app, name="shop.late", acks_late=True)(lambda: None)
    waiting, scheduled, repeated, lost = echo.delay(), echo.apply_async(eta=NEXT_MONTH), late.delay(), echo.delay()
    lose_worker(repeated)
    lose_worker(lost)
    app.conf.broker_url = redis.url
    monkeypatch.setattr(finder, "_found", None)
    for name in app.tasks:
        registry.forget(name)

    worker = rows.worker(heartbeat=600)  # It has only just been killed.
    sql("update pgbroker.worker set job_type_ids = array(select id from pgbroker.job_type)")
    finding = run_checks().findings["unknown_types"]
    assert (finding.level, "shop.late" in finding.summary) == ("notice", True)

    sql(f"delete from pgbroker.worker where id = {worker}")
    finding = run_checks().findings["unknown_types"]
    assert finding.figures == {"shop.echo": 3, "shop.late": 1}
    assert "pgbroker_move_tasks" in finding.remedy

    assert "1 dead letter" in move(OWN, redis.url)
    assert ids_of(redis.take(queue)) == [waiting.id, scheduled.id, repeated.id]
    assert (waiting.state, lost.state) == ("PENDING", "FAILURE")
    assert finder.find_app() is None


def test_the_doctor_accepts_the_scheduled_tasks_of_a_project_on_pgbroker(echo):
    echo.apply_async(eta=NEXT_MONTH)
    echo.app.send_task("billing.charge", eta=NEXT_MONTH)
    assert run_checks().findings["unknown_types"].figures == {}


def test_a_task_that_may_have_run_is_not_repeated(queue, echo, redis):
    """A process without the app's tasks has reclaimed it."""
    job_id = job_of(echo.delay()).id
    sql("update pgbroker.job set lapses = 1")

    assert f"Job {job_id}" in move(OWN, redis.url, status=3)
    assert redis.take(queue) == []


def test_a_revoked_task_is_not_moved(app, queue, echo, redis):
    revoked, kept = echo.s(), echo.s()
    revoked.stamp(order="7")
    results = revoked.delay(), kept.delay()
    app.control.revoke_by_stamped_headers({"order": "7"})

    move(OWN, redis.url)

    assert ids_of(redis.take(queue)) == [results[1].id]
    assert results[0].state == "REVOKED"


def test_only_the_named_queues_move(queue, echo, broker):
    other = uuid4().hex
    echo.delay()
    chosen = echo.apply_async(queue=other)

    move(OWN, broker.url, "--queues", other)
    assert Job.objects.get().queue.name == queue
    send(echo, broker.url)
    move(broker.url, OWN, "--queues", other)

    assert stored_ids()[1:] == [chosen.id]
    assert len(broker.take(queue)) == 1


@pytest.mark.parametrize("scheme", ["redis://:hunter2", "amqp://tester:hunter2"])
def test_an_unreachable_target_changes_nothing(queue, echo, scheme):
    lose_worker(echo.delay())
    echo.delay()
    before = list(Job.objects.order_by("pk").values())

    with reserved_port() as port:
        assert "hunter2" not in move(OWN, f"{scheme}@127.0.0.1:{port}", status=1)

    assert list(Job.objects.order_by("pk").values()) == before


def test_a_target_that_fills_up_keeps_the_rest_here(app, queue, echo, rabbitmq):
    arguments = {"x-max-length": 2, "x-overflow": "reject-publish"}
    with rabbitmq.connect() as other:
        kombu.Queue(queue, queue_arguments=arguments, channel=other.default_channel).declare()
    sent = [echo.delay().id for _ in range(20)]

    move(OWN, rabbitmq.url, status=1)

    assert stored_ids()
    assert sorted(ids_of(rabbitmq.take(queue)) + stored_ids()) == sorted(sent)


def test_a_target_that_stops_reading_for_a_while_gets_each_task_once(queue, echo, broker, monkeypatch):
    sent = [echo.delay("x" * size).id for size in [1] * BATCH + [8_000_000]]  # More than the sockets' buffers.
    original, resume = outbound._send, Timer(4, broker.process.send_signal, [signal.SIGCONT])

    def stall(progress, *arguments):
        if progress.moved:
            broker.process.send_signal(signal.SIGSTOP)
            resume.start()
        return original(progress, *arguments)

    monkeypatch.setattr(outbound, "_send", stall)
    try:
        move(OWN, broker.url)
    finally:
        resume.join()

    assert ids_of(broker.take(queue)) == sent


@pytest.mark.skipif(not hasattr(socket, "TCP_USER_TIMEOUT"), reason="Only Linux has this timeout.")
def test_the_socket_settings_of_rabbitmq_apply(app, rabbitmq):
    own = {socket.TCP_USER_TIMEOUT: 7_000, socket.TCP_KEEPCNT: 4}
    app.conf.broker_transport_options = {"socket_settings": own}

    with connect(read_broker(rabbitmq.url)) as other:
        assert {option: other.connection.sock.getsockopt(socket.IPPROTO_TCP, option) for option in own} == own


def test_a_header_that_rabbitmq_cannot_carry_does_not_hold_up_other_tasks(queue, echo, rabbitmq):
    odd, plain = echo.apply_async(headers={"order": uuid4()}), echo.delay()
    move(OWN, rabbitmq.url, status=3)
    assert (stored_ids(), ids_of(rabbitmq.take(queue))) == ([odd.id], [plain.id])


def test_a_database_that_refuses_the_jobs_changes_nothing(queue, echo, broker):
    sent = [each.id for each in send(echo, broker.url, BATCH + 1)]
    sql("alter table pgbroker.job add constraint refuse check (false)")
    try:
        move(broker.url, OWN, status=1)
    finally:
        sql("alter table pgbroker.job drop constraint refuse")
    assert ids_of(broker.take(queue)) == sent


def test_messages_that_cannot_be_jobs_stay_in_their_queue(queue, echo, broker):
    [pickled] = send(echo, broker.url, serializer="pickle")
    with broker.connect(confirm_publish=True) as other:
        other.Producer().publish({"no": "task"}, routing_key=queue)
    [good] = send(echo, broker.url)

    assert pickled.id in move(broker.url, OWN, status=3)

    assert stored_ids() == [good.id]
    assert [each.headers.get("id") for each in broker.take(queue)] == [pickled.id, None]


def test_text_that_is_no_message_stays_in_redis(queue, echo, redis, client):
    client.lpush(queue, b'\xff,"",[')
    send(echo, redis.url)
    move(redis.url, OWN, status=3)
    assert (client.lrange(queue, 0, -1), client.hlen("unacked"), Job.objects.count()) == ([b'\xff,"",['], 0, 1)


@pytest.mark.usefixtures("queue", "echo")
def test_only_the_redis_queues_that_the_project_names_move(app, redis, client, settings):
    """Another environment of the same project has the same tasks."""
    settings.PGBROKER = {"CELERY_BROKERS": {"kept": redis.url}}
    with app.connection_for_write(redis.url) as other:
        producer = other.Producer()
        for name, task in [("unnamed", "shop.echo"), ("kept", "shop.echo"), ("theirs", "billing.charge")]:
            message = app.amqp.as_task_v2(name, task)
            producer.publish(message.body, headers=message.headers, routing_key=name, priority=3)
    client.lpush("cache", "text")

    assert "'theirs'" in move(redis.url, OWN, status=3)
    move(redis.url, OWN, "--unacked", status=3)
    assert stored_ids() == []
    move(redis.url, OWN, "-Q", "theirs,unnamed")
    assert (stored_ids(), ids_of(redis.take("kept")), client.llen("cache")) == (["theirs", "unnamed"], ["kept"], 1)


def test_the_transport_options_of_redis_apply(app, queue, echo, redis, client):
    options = {"global_keyprefix": "shop*:", "sep": ":", "priority_steps": list(range(10)), "priority_order": "redis"}
    app.conf.broker_transport_options = options
    send(echo, redis.url, priority=7)

    app.conf.broker_transport_options = {}
    move(redis.url, OWN, status=3)
    assert not Job.objects.exists()

    app.conf.broker_transport_options = options
    move(redis.url, OWN)
    assert Job.objects.get().queue.name == queue
    move(OWN, redis.url)
    assert client.llen(f"shop*:{queue}:7") == 1


@pytest.mark.parametrize("name", ["shard:12", "shard:3"])
def test_a_queue_of_redis_can_end_like_a_priority(app, queue, echo, redis, name):
    app.conf.broker_transport_options = {"sep": ":", "priority_steps": list(range(10))}
    message = app.amqp.as_task_v2("id", "shop.echo")
    with app.connection_for_write(redis.url) as other:
        for priority in (0, 4):
            other.Producer().publish(message.body, headers=message.headers, routing_key=name, priority=priority)

    move(redis.url, OWN, "-Q", name)

    assert [JobPayload.objects.count(), *{find_message(job.pk).queue for job in Job.objects.all()}] == [2, name]


def test_an_unacknowledged_task_finds_its_queue_by_its_topic(app, queue, echo, redis):
    topic = kombu.Exchange("tasks", type="topic")
    app.conf.task_queues = [kombu.Queue("other", topic, "task.#"), kombu.Queue(queue, topic, "feed.#")]
    send(echo, redis.url, routing_key="feed.import")
    with redis.connect() as worker:
        worker.default_channel.do_restore = False
        worker.default_channel.basic_get(queue)

    move(redis.url, OWN, "--unacked")

    assert Job.objects.get().queue.name == queue


def test_large_tasks_move_in_smaller_batches(queue, echo, broker, monkeypatch):
    sizes = []
    monkeypatch.setattr(Move, "advance", lambda _, moved: sizes.append(moved))
    for _ in range(3):
        echo.delay("x" * (BATCH_BYTES // 2))

    move(OWN, broker.url)
    move(broker.url, OWN)

    assert (list(filter(None, sizes)), Job.objects.count()) == ([2, 1, 2, 1], 3)


def test_tasks_that_redis_holds_for_workers_only_move_on_request(queue, echo, redis, client):
    [result] = send(echo, redis.url, eta=NEXT_MONTH)
    with redis.connect() as worker:
        worker.default_channel.do_restore = False  # As if it were killed.
        worker.default_channel.basic_get(queue)

    assert "--unacked" in move(redis.url, OWN, status=3)
    assert not Job.objects.exists()

    move(redis.url, OWN, "--unacked")
    assert (stored_ids(), Job.objects.get().available_at) == ([result.id], NEXT_MONTH)
    assert client.hlen("unacked") == client.zcard("unacked_index") == 0


def test_workers_of_rabbitmq_are_listed(queue, echo, rabbitmq):
    send(echo, rabbitmq.url)
    with rabbitmq.connect() as worker:
        worker.default_channel.basic_consume(queue, callback=lambda _: None)
        worker.drain_events(timeout=30)
        move(rabbitmq.url, OWN, status=3)


def test_a_task_from_an_exchange_that_the_app_does_not_know_can_retry(app, queue, broker):
    @app.task(name="shop.flaky", bind=True)
    def flaky(self):
        return self.request.retries or self.retry(countdown=0)

    message = app.amqp.as_task_v2(str(uuid4()), flaky.name)
    foreign = kombu.Queue(queue, kombu.Exchange(f"foreign-{queue}", type="topic"), "#")
    with broker.connect(confirm_publish=True) as other:
        route = {"exchange": foreign.exchange, "routing_key": "orders.new", "declare": [foreign]}
        other.Producer().publish(message.body, headers=message.headers, **route)

    move(broker.url, OWN, "-Q", queue)
    run_jobs(raise_errors=False)

    assert (flaky.AsyncResult(message.headers["id"]).get(timeout=30), DeadLetter.objects.count()) == (1, 0)


@pytest.mark.parametrize("suffix", ["", "-renamed"])
def test_a_task_keeps_a_route_that_the_app_knows(app, queue, broker, suffix):
    topic = kombu.Exchange(queue, type="topic")
    app.conf.task_queues = [kombu.Queue(queue + suffix, topic, "orders.#")]
    read_key = declare(app, name="keys.read", bind=True)(lambda self, _: self.request.delivery_info["routing_key"])
    [result] = send(read_key, broker.url, queue=kombu.Queue(queue, topic, "orders.#"), routing_key="orders.new")

    move(broker.url, OWN, "-Q", queue)
    run_jobs()

    assert result.get(timeout=30) == "orders.new"


@pytest.mark.parametrize(
    "arguments",
    [(OWN, OWN), ("redis://a", "amqp://b"), (OWN, "memory://"), (OWN, "nothing"), (OWN, "redis://a", "--unacked")],
)
def test_senseless_arguments_are_refused(echo, arguments):
    move(*arguments, status=1)


def test_a_move_refuses_to_run_in_a_transaction(queue, echo, redis):
    send(echo, redis.url)
    with transaction.atomic():
        move(redis.url, OWN, status=5)
    assert len(redis.take(queue)) == 1


def in_thread(function, *arguments):
    def call():
        try:
            return function(*arguments)
        finally:
            connection.close()

    with ThreadPoolExecutor(1) as pool:
        return pool.submit(call).result(60)


@pytest.mark.parametrize("rival", ["worker", "move"])
def test_others_skip_a_batch_on_its_way_out(queue, echo, redis, monkeypatch, rival):
    sent = [echo.delay().id for _ in range(BATCH + 2)]
    original = outbound._send

    def interfere(*arguments):
        monkeypatch.setattr(outbound, "_send", original)
        if rival == "worker":
            assert len(in_thread(run_jobs)) == 2
        else:
            in_thread(lambda: move(OWN, redis.url, status=3))
        return original(*arguments)

    monkeypatch.setattr(outbound, "_send", interfere)
    move(OWN, redis.url)

    assert ids_of(redis.take(queue)) == (sent[BATCH:] if rival == "move" else []) + sent[:BATCH]


def test_workers_skip_a_batch_on_its_way_in(queue, echo, broker, monkeypatch):
    sent = [each.id for each in send(echo, broker.url, BATCH + 2)]
    original, taken = inbound.run_pipeline, []
    monkeypatch.setattr(inbound, "run_pipeline", lambda jobs: (taken.extend(broker.take(queue)), original(jobs)))

    move(broker.url, OWN)

    assert (stored_ids(), ids_of(taken)) == (sent[:BATCH], sent[BATCH:])


@pytest.mark.parametrize("step", ["before", "after"])
def test_two_moves_from_one_broker_store_each_task_once(queue, echo, broker, monkeypatch, step):
    sent = [each.id for each in send(echo, broker.url, 2 * BATCH + 1)]
    original = inbound._store
    monkeypatch.setattr("django_pgbroker.contrib.celery.moving.rabbitmq._LOCK_SECONDS", 0)

    def interfere(*arguments):
        monkeypatch.setattr(inbound, "_store", original)
        receipts = original(*arguments) if step == "after" else None
        # RabbitMQ doesn't count the messages that the first move holds.
        in_thread(lambda: move(broker.url, OWN, status=0 if broker.scheme == "redis" else 3))
        return receipts or original(*arguments)

    monkeypatch.setattr(inbound, "_store", interfere)
    move(broker.url, OWN)

    assert sorted(stored_ids()) == sorted(sent)


@pytest.mark.parametrize("is_inbound", [True, False])
def test_sigterm_ends_a_move_after_its_batch(queue, echo, broker, monkeypatch, is_inbound):
    sent = [each.id for each in send(echo, broker.url if is_inbound else OWN, BATCH + 1)]
    module, name, urls = (
        (inbound, "_store", (broker.url, OWN)) if is_inbound else (outbound, "_send", (OWN, broker.url))
    )
    original = getattr(module, name)

    def step(*arguments):
        assert signal.getsignal(signal.SIGTERM) is not signal.SIG_DFL  # It would end the test run.
        signal.raise_signal(signal.SIGTERM)
        return original(*arguments)

    monkeypatch.setattr(module, name, step)
    move(*urls, status=3)

    here, there = stored_ids(), ids_of(broker.take(queue))
    assert ((here, there) if is_inbound else (there, here)) == (sent[:BATCH], sent[BATCH:])


#: Sends itself a signal before or after a step of the second batch.
INTERRUPTED = """
import os, sys, django
django.setup()
from importlib import import_module
from django.core.management import execute_from_command_line
module, name, when, number, *arguments = sys.argv[1:]
module = import_module(f"django_pgbroker.contrib.celery.moving.{module}")
original, calls = getattr(module, name), []
def step(*args):
    calls.append(args)
    if len(calls) == 2 and when == "before":
        os.kill(os.getpid(), int(number))
    result = original(*args)
    if len(calls) == 2:
        os.kill(os.getpid(), int(number))
    return result
setattr(module, name, step)
execute_from_command_line(["manage.py", "pgbroker_move_tasks", *arguments])
"""


@pytest.mark.parametrize(
    ("is_inbound", "when", "number"),
    [
        (True, "before", signal.SIGKILL),
        (True, "after", signal.SIGKILL),
        (False, "after", signal.SIGKILL),
        pytest.param(False, "before", signal.SIGKILL, marks=pytest.mark.drill),
        pytest.param(True, "after", signal.SIGTERM, marks=pytest.mark.drill),
        pytest.param(False, "after", signal.SIGTERM, marks=pytest.mark.drill),
    ],
    ids=str,
)
def test_an_interrupted_move_repeats_and_loses_nothing(queue, echo, broker, *, is_inbound, when, number):
    sent = [each.id for each in send(echo, broker.url if is_inbound else OWN, 2 * BATCH + 1)]
    step, urls = (("inbound", "_store"), (broker.url, OWN))
    if not is_inbound:
        step, urls = ("outbound", "_send"), urls[::-1]
    environment = {"DJANGO_SETTINGS_MODULE": "tests.celery_broker.settings", "SCENARIO_CELERY": json.dumps({})}
    arguments = (*step, when, str(int(number)), *urls, "-Q", queue)
    process = ManageProcess(arguments, {}, database_of_this_run(), environment, program=("-c", INTERRUPTED))
    assert process.wait() == (-number if number == signal.SIGKILL else 3), process.output

    def is_finished():  # The source may not have noticed the closed connection yet.
        with suppress(CommandError):
            call_command("pgbroker_move_tasks", *urls, stdout=StringIO())
        return set(stored_ids()) == (set(sent) if is_inbound else set())

    wait_until(is_finished, "all tasks have moved")
    arrived = stored_ids() if is_inbound else ids_of(broker.take(queue))
    assert sorted(arrived) == sorted(sent)


def test_redis_restores_the_batch_of_a_move_that_is_never_finished(queue, echo, redis, monkeypatch):
    sent = [each.id for each in send(echo, redis.url, 3)]
    monkeypatch.setattr("django_pgbroker.contrib.celery.moving.redis.RedisSource.restore", lambda self: None)
    monkeypatch.setattr(inbound, "_move_batch", lambda *arguments: None)
    move(redis.url, OWN, status=3)
    assert redis.take(queue) == []

    with redis.connect(visibility_timeout=-60) as worker:
        worker.default_channel.qos.restore_visible()

    assert sorted(ids_of(redis.take(queue))) == sorted(sent)


MEASURED = """
import sys, time
from django.core.management import execute_from_command_line
started = time.monotonic()
execute_from_command_line(["manage.py", "pgbroker_move_tasks", *sys.argv[1:]])
with open("/proc/self/status") as status:
    print(f"{time.monotonic() - started:.0f} s,", *next(line for line in status if "VmHWM" in line).split())
"""


@pytest.mark.drill
@pytest.mark.parametrize("count", [1_000, 100_000])
def test_a_large_backlog_moves_in_and_out(app, queue, broker, count):
    """With ``-s``, this prints the time and the peak memory of each move."""
    # RabbitMQ stops reading from a fast publisher, and py-amqp would drop the connection after a second of that.
    options = {"socket_settings": {socket.TCP_USER_TIMEOUT: 0}}
    with app.connection_for_write(broker.url, transport_options=options) as other:
        kombu.Queue(queue, channel=other.default_channel).declare()
        producer = other.Producer()
        for number in range(count):
            message = app.amqp.as_task_v2(str(number), "shop.echo", [number])
            producer.publish(message.body, headers=message.headers, routing_key=queue, delivery_mode=2)
        wait_until(lambda: other.default_channel.queue_declare(queue, passive=True)[1] == count, "all have arrived")
    environment = {"DJANGO_SETTINGS_MODULE": "tests.celery_broker.settings", "SCENARIO_CELERY": json.dumps({})}

    for urls, jobs in [((broker.url, OWN), count), ((OWN, broker.url), 0)]:
        process = ManageProcess((*urls, "-Q", queue), {}, database_of_this_run(), environment, program=("-c", MEASURED))
        assert process.wait(900) == 0, process.output
        assert Job.objects.count() == jobs
        print(f"\n{count:,} tasks, {'into' if jobs else 'out of'} PostgreSQL, {broker.name}: {process.lines[-1]}")  # noqa: T201

    assert ids_of(broker.take(queue)) == list(map(str, range(count)))
