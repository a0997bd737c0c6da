"""Queues that stay on Redis or RabbitMQ, and the Celery workers that serve them."""

import traceback
from contextlib import ExitStack
from datetime import UTC, datetime
from uuid import uuid4

import kombu
import pytest
from celery import chain, chord, signals
from django.core.checks import run_checks
from django.db import connection, transaction
from django.test.utils import CaptureQueriesContext
from kombu.exceptions import OperationalError
from redis import Redis as RedisClient

from django_pgbroker import ConfigurationError, InvalidArguments, InvalidPayload, clone_job, edit_job, outbox
from django_pgbroker.conf import get_settings, read_settings
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.testing import assert_enqueued, run_jobs
from tests.maintenance.waiting import wait_until
from tests.outbox.brokers import RabbitMQ, Redis
from tests.ports import reserved_port
from tests.worker_processes.processes import ManageProcess, database_of_this_run

pytestmark = pytest.mark.slow

RELAY = "pgbroker.outbox.relay"


def limit_size(rabbitmq, size):
    """RabbitMQ 4 reads the second copy."""
    code = f"application:set_env(rabbit, max_message_size, {size}), persistent_term:put(max_message_size, {size})."
    rabbitmq.control("eval", code)


@pytest.fixture(scope="module")
def rabbitmq(tmp_path_factory):
    with RabbitMQ(tmp_path_factory.mktemp("rabbitmq")) as server:
        limit_size(server.start(), 16 * 1024 * 1024)
        yield server


@pytest.fixture(scope="module")
def redis(tmp_path_factory):
    with Redis(tmp_path_factory.mktemp("redis")) as server:
        with RedisClient.from_url(server.start().url) as client:
            client.config_set("proto-max-bulk-len", "16mb")
        yield server


@pytest.fixture(params=["redis", "rabbitmq"])
def broker(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def queue():
    return uuid4().hex


@pytest.fixture
def route(app, settings):
    """Send the queues "direct*" straight to a URL, and the queues "outbox*" through the outbox."""

    app.conf.broker_transport_options = {"confirm_publish": True}

    def route(url):
        settings.PGBROKER = {
            "OUTBOX": {"relay": {"url": url, "celery": True, "timeout": 60}},
            "CELERY_BROKERS": {"direct*": url, "outbox*": "relay", "direct-moved": "pgbroker://"},
        }

    yield route
    kombu.pools.reset()


@pytest.fixture
def start_celery(app, redis, tmp_path, settings):
    """Start a Celery worker of the same project. Results are shared through Redis."""
    app.conf.result_backend = app.backend_cls = redis.url
    app.conf.task_queue_max_priority = 9

    def start(queues, *options, **environment):
        shared = {
            "CELERY_RESULT_BACKEND": redis.url,
            "CELERY_TASK_QUEUE_MAX_PRIORITY": 9,
            "CELERY_WORKER_PROC_ALIVE_TIMEOUT": 60,
            "CELERY_IMPORTS": ["tests.celery_broker.moving_tasks"],
            "CELERY_EVENTS": str(tmp_path / "events"),
            "LOGGING": {},  # The scenario's setting would disable Celery's loggers.
        }
        environment |= {
            "DJANGO_SETTINGS_MODULE": "tests.celery_broker.settings",
            "SCENARIO_CELERY": kombu.utils.json.dumps(shared),
            "CELERY_WORKER": "1",
        }
        arguments = ("-A", "tests.celery_broker.shop.app", *options, "worker", "-c1", "-lINFO", "-Q", queues)
        worker = ManageProcess(
            arguments, settings.PGBROKER, database_of_this_run(), environment, program=("-m", "celery")
        )
        cleanup.callback(lambda: print(worker.output))  # noqa: T201
        cleanup.callback(worker.kill)
        cleanup.callback(worker.wait)
        cleanup.callback(worker.process.terminate)
        wait_until(lambda: worker.has_logged(" ready.") or not worker.is_alive, "the worker starts", seconds=60)
        assert worker.is_alive, worker.output
        return worker

    @app.task(name="visit")
    def visit(path):
        return [*path, "pgbroker"]

    @app.task(name="retry_in_transaction")
    def retry_in_transaction():
        return ["pgbroker"]

    backends = {app.backend}  # Each thread that sends a task has its own.
    signals.before_task_publish.connect(lambda **_: backends.add(app.backend), weak=False)

    with ExitStack() as cleanup:
        yield start
    stop_result_consumers(backends)


def stop_result_consumers(backends):
    """A result that is garbage collected after Redis has stopped would otherwise try to unsubscribe for a minute."""
    for backend in backends:
        backend.result_consumer.stop()
        backend.result_consumer._pubsub = None


def finish(result):
    """Run jobs in this process until a result is ready."""
    wait_until(lambda: run_jobs() is None or result.ready(), "the task finishes", seconds=60)
    return result.result


def visit(app, queue, *args):
    return app.signature("visit", args, queue=queue)


@pytest.mark.parametrize("way", ["direct", "outbox"])
def test_the_message_is_the_same_as_from_celery(app, echo, route, broker, way):
    route(broker.url)
    queue = f"{way}-{uuid4().hex}"
    app.conf.task_queues = [kombu.Queue(queue, routing_key=queue, max_priority=9)]
    when = datetime(2100, 1, 1, tzinfo=UTC)
    options = {"queue": queue, "task_id": "one", "priority": 6, "eta": when, "expires": when.replace(year=2101)}
    options |= {"headers": {"trace": "a\0b"}, "link": echo.s(), "chain": [echo.s()], "reply_to": "me"}
    if broker.scheme == "amqp":  # RabbitMQ refuses an expiration of more than 10 years.
        del options["expires"]

    for body, compression in (("é\0" + "x" * 2**20, None), ("small", "zlib")):
        echo.apply_async([body], compression=compression, **options)
        run_jobs()
        with app.connection_for_write(broker.url) as plain:  # RabbitMQ compares the arguments of the queue.
            echo.apply_async([body], compression=compression, connection=plain, **options)

        ours, celerys = broker.take(queue)
        assert (ours.decode(), ours.headers) == (celerys.decode(), celerys.headers)
        for name in ("priority", "reply_to", "correlation_id", "delivery_mode"):
            assert ours.properties[name] == celerys.properties[name]

    echo.apply_async(queue=queue, expires=600)
    run_jobs()
    assert [each.properties["expiration"] for each in broker.take(queue)] == ["600000"]


def test_a_rollback_discards_only_the_outbox_message(echo, route, broker, queue):
    route(broker.url)

    with transaction.atomic():
        echo.apply_async(queue=f"outbox-{queue}")
        with CaptureQueriesContext(connection) as queries:
            echo.apply_async(queue=f"direct-{queue}")
        assert Job.objects.get().job_type.name == RELAY
        transaction.set_rollback(True)
    run_jobs()

    assert len(queries) == 0
    assert len(broker.take(f"direct-{queue}")) == 1
    assert not Job.objects.exists()
    assert not ArchivedJob.objects.exists()


@pytest.mark.parametrize("way", ["direct", "outbox"])
def test_a_quorum_queue_is_declared_as_one(app, echo, route, rabbitmq, way):
    route(rabbitmq.url)
    app.conf.update(task_default_queue=f"{way}-quorum", task_default_queue_type="quorum")

    echo.delay()
    run_jobs()

    with rabbitmq.connect() as plain:
        app.amqp.queues[f"{way}-quorum"](plain.default_channel).declare()
    wait_until(lambda: rabbitmq.take(f"{way}-quorum"), "the message arrives")


def test_the_outbox_leaves_the_default_queue_to_celery(app, echo, route, rabbitmq):
    route(rabbitmq.url)

    echo.apply_async(queue="outbox-other")
    run_jobs()

    with rabbitmq.connect() as plain:
        kombu.Queue("celery", max_priority=9)(plain.default_channel).declare()


def test_both_kinds_of_worker_cooperate(app, route, broker, start_celery, queue):
    route(broker.url)
    direct, relayed, drained = f"direct-{queue}", f"outbox-{queue}", f"old-{queue}"
    with app.connection_for_write(broker.url) as plain:
        old = app.send_task("retry_in_transaction", queue=drained, connection=plain)
    worker = start_celery(f"{direct},{relayed},{drained}", CELERY_BROKER_READ_URL=broker.url)
    # A Celery worker publishes a retry before it stores RETRY, which could overwrite the result of the next attempt.
    wait_until(lambda: old.state == "RETRY", "the first attempt has stored its state")

    assert finish(visit(app, direct, []).delay()) == ["celery"]
    assert not Job.objects.exclude(queue__name=drained).exists()
    assert finish(old) == ["pgbroker"]
    assert finish(app.send_task("retry_in_transaction", queue=relayed)) == ["celery"]
    steps = chain(visit(app, "jobs", []), visit(app, direct), visit(app, "jobs"), visit(app, relayed))
    assert finish(steps.delay()) == ["pgbroker", "celery", "pgbroker", "celery"]
    joined = chord([visit(app, direct, []), visit(app, "jobs", [])], visit(app, relayed))
    assert finish(joined.delay()) == [["celery"], ["pgbroker"], "celery"]

    app.control.revoke("revoked-task")
    wait_until(lambda: worker.has_logged("revoked-task"), "the worker receives the revocation")
    with app.connection_for_write(broker.url) as plain:
        mailbox = app.control.mailbox(plain)
        mailbox.producer_pool = None
        assert mailbox.multi_call("ping", timeout=60, limit=1)
        heartbeats = []
        receiver = app.events.Receiver(plain, {"worker-heartbeat": heartbeats.append})
        assert any(heartbeats for _ in receiver.itercapture(timeout=30, wakeup=False))
    assert "Traceback" not in worker.output


def test_a_worker_with_its_own_broker_url_is_plain_celery(app, route, redis, start_celery, queue):
    route(redis.url)
    start_celery(f"direct-{queue},{queue}", "-b", redis.url)

    result = chain(visit(app, f"direct-{queue}", []), visit(app, queue)).delay()

    assert finish(result) == ["celery", "celery"]
    assert not ArchivedJob.objects.exists()


def test_an_exact_name_keeps_a_queue_in_postgresql(echo, route):
    route("dummy://")

    echo.apply_async(queue="direct-moved")

    assert Job.objects.get().job_type.name == echo.name


def test_an_outbox_message_can_be_cloned_but_not_written_by_hand(echo, route):
    route("dummy://")
    echo.apply_async(queue="outbox")
    [job] = assert_enqueued(RELAY)

    clone_job(job.id, actor="test")
    with pytest.raises(InvalidArguments):
        edit_job(job.id, arguments={**job.arguments, "payload": {"task": "other"}}, actor="test")
    with pytest.raises(InvalidPayload):
        outbox.publish("relay", job.arguments["payload"])


def test_settings_for_the_other_brokers_are_not_reported_as_ignored(app, route):
    route("dummy://")
    app.conf.broker_transport_options = {"visibility_timeout": 60}

    assert not [each for each in run_checks() if each.id == "django_pgbroker.W025"]


def test_an_unreachable_broker_raises_without_its_password(app, echo, route):
    app.conf.update(task_publish_retry=False, broker_transport_options={"max_retries": 0})
    with reserved_port() as port:
        route(f"redis://:hunter2@127.0.0.1:{port}")

        with pytest.raises(OperationalError, match="direct") as raised:
            echo.apply_async(queue="direct")

    assert raised.value.__cause__ is None
    report = traceback.TracebackException.from_exception(raised.value, capture_locals=True)
    assert "hunter2" not in "".join(report.format()) + repr(get_settings())


@pytest.mark.parametrize(
    "brokers",
    [
        ["redis://:hunter2@host"],
        {"redis://:hunter2@host": "mail"},
        {"mail": None},
        {"mail": "redis:hunter2@host"},
        {"mail": "redis://:hunter2/x@host"},
        {"mail": "plain"},
    ],
)
def test_invalid_settings_are_refused_without_their_values(brokers):
    with pytest.raises(ConfigurationError, match="CELERY_BROKERS") as raised:
        read_settings({"CELERY_BROKERS": brokers, "OUTBOX": {"plain": {"url": "dummy://"}}}, ["default"])

    assert "hunter2" not in str(raised.value)
