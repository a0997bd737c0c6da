"""Control commands, events and the admin's actions reach Celery's own worker."""

import os
import signal
import threading

import pytest
from celery.exceptions import TaskRevokedError
from django.db import connection, transaction

import django_pgbroker as broker
from django_pgbroker import JobState
from django_pgbroker.models import Worker
from tests.celery_broker.helpers import job_of
from tests.celery_worker.workers import WAIT, final_state
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.slow

REPLY = {"reply": True, "limit": 1, "timeout": 60}


def count_messages_ever():
    with connection.cursor() as cursor:
        cursor.execute("select coalesce(pg_sequence_last_value('pgbroker.celery_message_id_seq'), 0)")
        return cursor.fetchone()[0]


@pytest.mark.oldest
@pytest.mark.parametrize("pool", ["prefork", "gevent", "polling"])
def test_control_commands(app, site, settings, pool):
    settings.PGBROKER = {"LISTEN": pool != "polling"}
    worker = site.start(f"-c 1 -Q celery,unused {'-P gevent' if pool == 'gevent' else ''}", **settings.PGBROKER)
    node, inspect = worker.node, app.control.inspect(limit=1, timeout=60)

    with transaction.atomic():
        assert inspect.ping() == {node: {"ok": "pong"}}
    assert {each["name"] for each in inspect.active_queues()[node]} == {"celery", "unused"}
    assert app.control.broadcast("repeat", {"text": "é", "times": 50_000}, **REPLY) == [{node: "é" * 50_000}]

    running, delayed = site.begin("running"), site.send("add", 1, 1, countdown=3600)
    wait_until(lambda: [each["id"] for each in inspect.active()[node]] == [running.id], "it is listed")
    assert [each["request"]["id"] for each in inspect.scheduled()[node]] == [delayed.id]
    states = {task_id: each[0] for task_id, each in inspect.query_task(running.id, delayed.id)[node].items()}
    assert states == {running.id: "active", delayed.id: "scheduled"}

    app.control.pool_grow(1, **REPLY)
    app.control.add_consumer("extra", **REPLY)
    assert site.call("add", 1, 2, queue="extra") == 3
    app.control.cancel_consumer("unused", **REPLY)
    wait_until(lambda: set(Worker.objects.get().queues) == {"default", "extra"}, "the admin shows the queues")
    unserved = site.send("add", 1, 2, queue="unused")
    assert (site.call("add", 2, 2), job_of(unserved).status()) == (4, JobState.PENDING)

    site.finish("running")
    app.control.shutdown()
    assert worker.wait() == 0
    assert (final_state(running), inspect.ping()) == (JobState.COMPLETED, None)


def test_a_task_that_is_defined_while_the_worker_runs(app, site):
    site.start("-P threads -c 1")
    app.control.broadcast("define_task")
    assert site.call("late_task", 1, 2) == 3


def test_a_killed_worker_does_not_reply(app, site):
    worker = site.start()
    os.killpg(worker.pid, signal.SIGKILL)
    worker.wait()
    assert (Worker.objects.running().count(), app.control.ping(timeout=0.3)) == (1, [])


def test_events_are_only_stored_for_a_monitor(app, site):
    app.conf.task_send_sent_event = True
    site.start("-c 1 -E --heartbeat-interval 1")
    final_state(site.send("add", 1, 1))
    assert count_messages_ever() == 0

    events = []
    with app.connection() as monitor:
        receiver = app.events.Receiver(monitor, handlers={"*": events.append})
        thread = threading.Thread(target=receiver.capture, kwargs={"wakeup": False}, daemon=True)
        thread.start()
        wait_until(lambda: any(each["type"] == "worker-heartbeat" for each in events), "a heartbeat")
        with transaction.atomic():
            result = site.send("fail", 1)
        expected = {"task-sent", "task-received", "task-started", "task-failed"}
        wait_until(lambda: {each["type"] for each in events if each.get("uuid") == result.id} == expected, "events")
        delayed = site.send("add", 1, 1, countdown=3600)
        delayed.revoke()
        wait_until(lambda: ("task-revoked", delayed.id) in {(each["type"], each.get("uuid")) for each in events}, "it")
        receiver.should_stop = True
        thread.join(60)


def test_the_admins_actions(site):
    worker = site.start()
    row = Worker.objects.get()
    assert (row.name, row.is_celery) == (worker.node, True)

    cancelled = site.begin("cancelled")
    broker.cancel_jobs(job_of(cancelled).id, actor="test")
    with pytest.raises(TaskRevokedError):
        cancelled.get(**WAIT)
    assert final_state(cancelled) is JobState.CANCELLED

    broker.pause_queue("default", actor="test")
    paused = site.send("add", 1, 1)
    broker.resize_worker(row.id, 2, actor="test")
    wait_until(lambda: Worker.objects.get().concurrency == 2, "the pool has grown")
    assert job_of(paused).status() is JobState.PENDING
    broker.resume_queue("default", actor="test")
    assert paused.get(**WAIT) == 2

    running = site.begin("running")
    broker.drain_worker(row.id, actor="test")
    wait_until(lambda: Worker.objects.get().draining_at, "it drains")
    site.finish("running")
    assert (worker.wait(), final_state(running)) == (0, JobState.COMPLETED)
    assert site.records.count("task_revoked") == 1
