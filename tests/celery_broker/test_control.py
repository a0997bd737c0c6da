"""``revoke()``, ``inspect()`` and the other control commands."""

import threading

import pytest
from celery import chord, signals
from celery.exceptions import ChordError, TaskRevokedError
from django.db import connection, connections, transaction

import django_pgbroker as broker
from django_pgbroker import JobState
from django_pgbroker.contrib.celery import revocations
from django_pgbroker.contrib.celery.names import node_name
from django_pgbroker.models import ArchivedJob, Job, Revocation
from django_pgbroker.runtime.signal_sender import flush_signals
from django_pgbroker.testing import run_jobs
from tests.celery_broker.helpers import declare, job_of
from tests.maintenance.waiting import wait_until
from tests.worker.handlers import gate
from tests.worker.timing import tolerate_late_heartbeats
from tests.worker.workers import start

__all__ = ["gate", "start", "tolerate_late_heartbeats"]


@pytest.fixture
def blocked(app):
    """A task that runs until ``release`` is set."""
    release, started = threading.Event(), threading.Event()

    @app.task(name="blocked")
    def blocked(name):
        started.set()
        while not release.wait(0.01):
            broker.current_job().progress(0)  # Raises at once if the job is cancelled.
        return name

    blocked.release, blocked.started = release, started
    yield blocked
    release.set()


@pytest.fixture
def revoked():
    """The ID and ``terminated`` of each ``task_revoked`` signal."""
    seen = []
    signals.task_revoked.connect(lambda request, terminated, **_: seen.append((request.id, terminated)), weak=False)
    return seen


def test_revoking_a_waiting_task_cancels_its_job(app, echo, revoked):
    result = echo.apply_async(countdown=3600)
    result.revoke()
    result.revoke()

    assert job_of(result).status() is JobState.CANCELLED
    assert (result.state, revoked) == ("REVOKED", [(result.id, False)])


def test_a_revocation_rolls_back_with_its_transaction(echo):
    result = echo.delay()
    with transaction.atomic():
        result.revoke()
        transaction.set_rollback(True)

    assert result.state == "PENDING"
    run_jobs()
    assert result.state == "SUCCESS"


@pytest.mark.parametrize("others", [0, revocations._MAX_CACHED])
def test_a_later_step_of_a_chain_can_be_revoked(app, echo, others):
    echo.delay()
    run_jobs()
    app.control.revoke([f"other-{number}" for number in range(others)])
    result = (echo.s() | echo.s()).delay()
    result.revoke()

    run_jobs()
    assert (result.parent.state, result.state) == ("SUCCESS", "REVOKED")
    assert job_of(result).status() is JobState.CANCELLED


def test_revoking_a_member_fails_its_chord(app, echo):
    app.conf.result_chord_retry_interval = 0
    result = chord([echo.s(1), echo.s(2)])(echo.s())
    result.parent.results[0].revoke()

    run_jobs(raise_errors=False)
    with pytest.raises((ChordError, TaskRevokedError)):
        result.get(timeout=5)


def test_revoke_by_stamps(app, echo):
    app.control.revoke_by_stamped_headers({"batch": ["a", 7]})
    results = [echo.s().stamp(batch=batch).delay() for batch in ("a", ["b", 7], "7")]
    run_jobs()
    assert [each.state for each in results] == ["REVOKED", "REVOKED", "SUCCESS"]


def test_revocations_expire_and_are_deleted(app, echo):
    app.control.revoke(["old", "renewed"])
    connection.cursor().execute("update pgbroker.revocation set expires_at = now() - interval '1 second'")
    result = echo.apply_async(task_id="old")
    run_jobs()
    assert job_of(result).status() is JobState.COMPLETED

    app.control.revoke("renewed")
    assert [each.key for each in Revocation.objects.all()] == ["id:renewed"]


def test_a_tenant_revokes_only_its_own_tasks(app, echo, settings):
    settings.PGBROKER = {"TENANCY": True}
    with broker.tenant("acme"):
        app.control.revoke_by_stamped_headers({"batch": "a"})
        own = echo.s().stamp(batch="a").delay()
    with broker.tenant("other"):
        foreign = echo.s().stamp(batch="a").delay()

    run_jobs()
    assert (own.state, foreign.state) == ("REVOKED", "SUCCESS")


def test_a_running_task_is_only_stopped_with_terminate(app, blocked, start, revoked):
    start()
    first = blocked.delay("first")
    assert blocked.started.wait(30)
    first.revoke()
    assert Job.objects.get().cancel_requested_at is None

    first.revoke(terminate=True)
    with pytest.raises(TaskRevokedError):
        first.get(timeout=30, interval=0.01)
    assert flush_signals(30)
    assert (job_of(first).status(), revoked) == (JobState.CANCELLED, [(first.id, True)])


def test_cancelling_a_running_job_revokes_its_task(blocked, start):
    start()
    result = blocked.delay("a")
    assert blocked.started.wait(30)
    broker.cancel_job(job_of(result).id, actor="operator")
    with pytest.raises(TaskRevokedError):
        result.get(timeout=30, interval=0.01)


def test_revoke_races_with_a_worker(app, start):
    """Each task either runs to its end or never starts."""
    ran = []
    task = declare(app, name="note", ignore_result=True)(lambda number: ran.extend([number]))
    start(concurrency=4)
    results = []
    for number in range(40):
        results.append(task.delay(number))
        results[-1].revoke()

    wait_until(lambda: not Job.objects.exists(), "all jobs finish")
    completed = [number for number, each in enumerate(results) if job_of(each).status() is JobState.COMPLETED]
    assert sorted(ran) == completed
    assert ArchivedJob.objects.filter(state=JobState.CANCELLED).count() == 40 - len(completed)


def test_inspect(app, blocked, echo, start):
    inspect, node = app.control.inspect(timeout=60), node_name()
    assert (inspect.ping(), app.control.ping()) == (None, [])

    start("default,mail", concurrency=1)
    running = blocked.delay("a")
    assert blocked.started.wait(30)
    later = echo.apply_async([1], countdown=3600)
    echo.delay()
    app.control.revoke("unknown")

    assert inspect.ping() == {node: {"ok": "pong"}}
    assert app.control.ping(destination=["celery@elsewhere"]) == []
    [active] = inspect.active()[node]
    assert (active["id"], active["name"], active["args"], active["hostname"]) == (running.id, "blocked", ["a"], node)
    assert [each["request"]["id"] for each in inspect.scheduled()[node]] == [later.id]
    assert inspect.reserved() == {node: []}
    assert {key: state for key, (state, _) in inspect.query_task(running.id, "x")[node].items()} == {
        running.id: "active"
    }
    assert inspect.registered() == {node: ["blocked", "shop.echo"]}
    assert inspect.revoked() == {node: ["unknown"]}
    assert [each["name"] for each in inspect.active_queues()[node]] == ["celery", "mail"]
    assert inspect.stats()[node]["pool"]["max-concurrency"] == 1
    with app.connection() as broker_connection:
        assert broker_connection.default_channel.queue_declare("celery", passive=True).message_count == 1
        assert tuple(broker_connection.default_channel.queue_declare(queue="celery", durable=True)) == ("celery", 1, 0)
    blocked.release.set()


def test_purge_cancels_only_the_tasks_that_are_due(app, echo):
    due = [echo.delay(), echo.delay()]
    kept = {job_of(echo.apply_async(countdown=3600)).id, broker.job("shop.plain")(lambda: None).enqueue().id}

    assert app.control.purge() == 2
    assert {job.pk for job in Job.objects.all()} == kept
    assert job_of(due[0]).status() is JobState.CANCELLED


def test_threads_get_their_own_replies(app, start):
    start()
    wait_until(app.control.ping, "the worker starts")
    replies = []

    def ping():
        replies.extend(len(app.control.ping()) for _ in range(10))
        connections.close_all()

    threads = [threading.Thread(target=ping) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)
    assert replies == [1] * 30


@pytest.mark.parametrize(
    ("call", "hint"),
    [
        (lambda app: app.control.shutdown(), "pgbroker_workers"),
        (lambda app: app.control.rate_limit("a", "1/s"), "pgbroker_limits"),
        (lambda app: app.control.inspect().memdump(), "memdump"),
        (lambda app: app.amqp.TaskConsumer(app.connection()).consume(), "pgbroker_worker"),
        (lambda app: app.amqp.Producer(app.connection()).publish({}, routing_key="a"), "outbox"),
    ],
)
def test_unsupported_calls_name_their_replacement(app, start, call, hint):
    start()
    wait_until(app.control.ping, "the worker has registered")
    with pytest.raises(NotImplementedError, match=hint):
        call(app)
