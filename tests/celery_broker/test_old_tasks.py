"""A worker gives the waiting tasks of 0.4.0 today's queue and order. ``tests/compatibility`` runs the real release."""

import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from unittest.mock import Mock

import pytest

import django_pgbroker as broker
from django_pgbroker import JobState
from django_pgbroker.contrib.celery import old_tasks
from django_pgbroker.contrib.celery.old_tasks import OldTaskUpdater
from django_pgbroker.contrib.celery.queues import find_moves
from django_pgbroker.domain.states import ParkedReason
from django_pgbroker.models import ArchivedJob, AuditEntry, Job, JobType
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.runtime.db.shared_connection import SharedConnection
from django_pgbroker.runtime.encryption import encrypt_arguments
from django_pgbroker.runtime.names import declare_names
from django_pgbroker.store import old_tasks as store
from tests.celery_broker.helpers import declare, job_of
from tests.maintenance.waiting import wait_until
from tests.row_level_security.roles import run_sql
from tests.worker.handlers import gate
from tests.worker.timing import tolerate_late_heartbeats
from tests.worker.workers import start

__all__ = ["gate", "start", "tolerate_late_heartbeats"]

LARGE = "x" * 100_000
NEW = "celery.default"


@pytest.fixture
def configure(app, settings, tmp_path):
    files = {"BACKEND": "django.core.files.storage.FileSystemStorage", "OPTIONS": {"location": tmp_path}}
    settings.STORAGES = {**settings.STORAGES, "payloads": files}

    def configure(**more):
        settings.PGBROKER = {**settings.PGBROKER, "PAYLOAD_STORAGE": "payloads", **more}

    configure()
    return configure


@pytest.fixture
def send_old(configure, echo):
    """Return a function that stores a task as 0.4.0 did, and returns its job's ID."""
    echo.apply_async(queue="default").revoke()
    declare_names("default")

    def send_old(*args, queue="default", priority=0, stored_priority=None, **options):
        job_id = job_of(echo.apply_async(args, queue=queue, priority=priority, **options)).id
        make_old(job_id, priority if stored_priority is None else stored_priority)
        return job_id

    return send_old


def make_old(job_id, priority=0):
    run_sql("""update pgbroker.job_payload set headers = '{"pgbroker.celery": 1}' where job_id = %s""", [job_id])
    run_sql(
        "update pgbroker.job set queue_id = (select id from pgbroker.queue where name = 'default'), priority = %s, "
        "claim_order = available_at - %s * interval '60 seconds' where id = %s",
        [priority, priority, job_id],
    )


@pytest.fixture
def make_updater(send_old):
    connections = []

    def make_updater(queues=("default",), until=None):
        connections.append(shared := SharedConnection("default", "test"))
        type_ids = list(JobType.objects.filter(name="shop.echo").values_list("id", flat=True))
        return OldTaskUpdater(shared.borrow, find_moves(queues), type_ids, Mock(), until or threading.Event())

    yield make_updater
    for each in connections:
        each.stop()


@pytest.fixture
def small_batches(monkeypatch):
    monkeypatch.setattr(old_tasks, "_SCAN_BATCH", 4)
    monkeypatch.setattr(old_tasks, "_OVERLAP", 2)


@pytest.fixture
def scans(monkeypatch):
    """The result of each scan."""
    found, find = [], store.find_old_tasks
    monkeypatch.setattr(store, "find_old_tasks", lambda *args: found.append(find(*args)) or found[-1])
    return found


def queues_of(*ids):
    return [Job.objects.get(id=each).queue.name for each in ids]


def lead_of(job_id):
    """Return a job's priority, and the seconds by which it moves the job ahead."""
    job = Job.objects.get(id=job_id)
    return job.priority, (job.available_at - job.claim_order).total_seconds()


@contextmanager
def other_transaction(text, *params):
    with closing(open_gateway("default", "test").connection) as other, other.transaction():
        other.execute(text, params)
        yield


def test_only_the_old_tasks_of_the_renamed_queue_move(send_old, make_updater, echo):
    moved = [send_old(), send_old(LARGE), send_old(countdown=60), blocked := send_old()]
    run_sql("update pgbroker.job set state = %s, unmet = 1 where id = %s", [JobState.BLOCKED, blocked])
    kept = [send_old(queue="celery"), send_old(LARGE, queue="celery"), job_of(echo.apply_async(queue="default")).id]
    broker.move_jobs(kept[-1], "default", actor="ada")

    make_updater().update()

    assert queues_of(*moved, *kept) == [NEW] * 4 + ["default"] * 3
    assert [Job.objects.get(id=each).state for each in moved[2:]] == [JobState.SCHEDULED, JobState.BLOCKED]
    entries = AuditEntry.objects.filter(action="job.move", actor="celery")
    assert sorted(job_id for each in entries for job_id in each.target["jobs"]) == moved


def test_an_encrypted_task_moves(send_old, make_updater, configure):
    configure(ENCRYPTION_KEYS=["A" * 43 + "="])
    job_id = send_old()
    encrypted = encrypt_arguments(Job.objects.get(id=job_id).payload.arguments, ["envelope"], "default")
    run_sql("update pgbroker.job_payload set arguments = %s where job_id = %s", [json.dumps(encrypted), job_id])
    make_updater().update()
    assert ("envelope" in encrypted, queues_of(job_id)) == (False, [NEW])


def test_a_file_is_read_once_and_a_missing_one_delays_no_other(send_old, make_updater, tmp_path, monkeypatch, caplog):
    missing = send_old(LARGE)
    [file] = tmp_path.rglob("*.json")
    away = file.rename(tmp_path / "away")
    others = send_old(LARGE), send_old(LARGE, queue="celery")
    monkeypatch.setattr(old_tasks, "read_payload", read := Mock(wraps=old_tasks.read_payload))
    updater = make_updater()
    for _ in range(3):
        updater.update()
    assert queues_of(missing, *others) == ["default", NEW, "default"]
    assert (read.call_count, sum("celery.delivery_failed" in each for each in caplog.messages)) == (3 + 2, 1)

    away.rename(file)
    updater.update()
    assert queues_of(missing) == [NEW]


def test_a_storage_that_is_down_is_tried_once_per_scan(send_old, make_updater, monkeypatch):
    ids, updater = (send_old(LARGE), send_old(LARGE), send_old()), make_updater()
    with monkeypatch.context() as patch:
        patch.setattr(old_tasks, "read_payload", read := Mock(side_effect=TimeoutError))
        updater.update()
    assert (read.call_count, queues_of(*ids)) == (1, ["default", "default", NEW])
    updater.update()
    assert queues_of(*ids) == [NEW] * 3


def test_tasks_leave_a_paused_queue_as_soon_as_it_is_resumed(send_old, make_updater, small_batches):
    ids, updater = [send_old() for _ in range(20)], make_updater()
    broker.pause_queue("default", actor="ada")
    updater.update()
    assert set(queues_of(*ids)) == {"default"}

    broker.resume_queue("default", actor="ada")
    updater.update()
    assert set(queues_of(*ids)) == {NEW}


@pytest.mark.parametrize(
    ("meanwhile", "expected"),
    [
        (lambda _: broker.pause_queue("default", actor="ada"), ("default", 0)),
        (lambda job_id: broker.move_jobs(job_id, "other", actor="ada"), ("other", 0)),
        (lambda job_id: broker.set_job_priorities(job_id, 3, actor="ada"), ("default", 3)),
        (
            lambda _: run_sql(
                "update pgbroker.job set state = 1, lease_token = 1, worker_id = 1, leased_at = now(), "
                "lease_expires_at = now() + interval '1 hour'"
            ),
            ("default", 0),
        ),
    ],
    ids=["pause", "move", "priority", "claim"],
)
def test_a_change_after_the_scan_wins(send_old, make_updater, monkeypatch, meanwhile, expected):
    declare_names("default", ["other"])
    job_id, update = send_old(), store.update_old_tasks
    monkeypatch.setattr(store, "update_old_tasks", lambda *args: (meanwhile(job_id), update(*args))[1])
    make_updater().update()
    assert (*queues_of(job_id), lead_of(job_id)[0]) == expected


def test_a_locked_task_is_left_to_the_next_scan(send_old, make_updater):
    ids, updater = (send_old(), send_old()), make_updater()
    with other_transaction("select from pgbroker.job where id = %s for update", ids[0]):
        updater.update()
    assert queues_of(*ids) == ["default", NEW]
    updater.update()
    assert queues_of(*ids) == [NEW, NEW]


def test_workers_that_start_together_change_each_task_once(app, send_old, make_updater, monkeypatch):
    app.conf.broker_transport_options = {"priority_order": "redis"}
    ids, barrier, update = [send_old(priority=3) for _ in range(20)], threading.Barrier(3), store.update_old_tasks
    monkeypatch.setattr(store, "update_old_tasks", lambda *args: (barrier.wait(60), update(*args))[1])
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(OldTaskUpdater.update, [make_updater() for _ in range(3)]))
    assert set(map(lead_of, ids)) == {(-3, -3_000_000)}
    assert sum(AuditEntry.objects.filter(action="job.move").values_list("count", flat=True)) == len(ids)


def test_a_backlog_is_not_read_again_and_hides_no_task(send_old, make_updater, echo, small_batches, scans):
    backlog, updater = [job_of(echo.delay()).id for _ in range(40)], make_updater()
    redriven, late = job_of(echo.apply_async(queue="default")).id, job_of(echo.apply_async(queue="default")).id
    updater.update()
    make_old(late)  # As if it had been committed after the scan.
    new = send_old()
    scans.clear()
    updater.update()
    assert (queues_of(late, new), [each.scanned for each in scans]) == ([NEW, NEW], [4, 3])

    backlog += [job_of(echo.delay()).id for _ in range(4)]
    updater.update()
    make_old(redriven)
    for _ in range(len(backlog) // 4):
        updater.update()
    assert queues_of(redriven) == [NEW]


@pytest.mark.parametrize(("queue", "seconds"), [("default", 0.1), ("celery", 60)])
def test_an_idle_worker_scans_once_per_poll_only_if_its_queue_was_renamed(make_updater, scans, queue, seconds):
    until = Mock(**{"wait.side_effect": [False, False, False, True], "is_set.return_value": False})
    make_updater([queue], until).run()
    assert ([each.args[0] for each in until.wait.call_args_list], len(scans)) == ([0, *[seconds] * 3], 3)


def test_scans_continue_after_a_database_error(send_old, make_updater, caplog):
    def wait(_):
        if until.wait.call_count in (2, 4):
            names = ("job_payload", "away")
            run_sql("alter table pgbroker.{} rename to {}".format(*names[:: 1 if until.wait.call_count == 2 else -1]))
        if until.wait.call_count == 4:
            ids.append(send_old())
        return until.wait.call_count == 5

    ids, until = [], Mock(**{"wait.side_effect": wait, "is_set.return_value": False})
    make_updater(until=until).run()
    assert (queues_of(*ids), sum("celery.delivery_failed" in each for each in caplog.messages)) == ([NEW], 1)


@pytest.mark.parametrize(("order", "sign"), [("rabbitmq", 1), ("redis", -1)])
@pytest.mark.parametrize("is_paused", [False, True])
def test_a_priority_is_translated_once(app, send_old, make_updater, *, order, sign, is_paused):
    app.conf.broker_transport_options = {"priority_order": order}
    ids = [send_old(*args, queue=queue, priority=9) for queue in ("celery", "default") for args in ((), (LARGE,))]
    ids += [send_old(queue="celery", priority=-2), send_old(queue="celery", priority=255, stored_priority=100)]
    by_operator = send_old(queue="celery", priority=9, stored_priority=50)
    if is_paused:
        broker.pause_queue("default", actor="ada")
    for _ in range(2):
        make_updater().update()
        assert list(map(lead_of, ids)) == [(sign * each, sign * each * 1e6) for each in (9, 9, 9, 9, -2, 100)]
        assert lead_of(by_operator) == (50, 50e6)


def test_the_default_priority_keeps_ageing(send_old, make_updater, configure):
    configure(DEFAULT_PRIORITY=2)
    ids = [send_old(*args, queue="celery", stored_priority=2) for args in ((), (LARGE,))]
    ids.append(send_old(queue="celery", priority=2))
    make_updater().update()
    assert list(map(lead_of, ids)) == [(2, 120), (2, 120), (2, 2e6)]


@pytest.mark.parametrize(("reason", "key", "state"), [("LIMIT", 1, "PENDING"), ("QUARANTINE", -1, "PARKED")])
def test_only_a_task_that_is_parked_on_a_key_is_woken(send_old, make_updater, reason, key, state):
    job_id = send_old()
    parked = [JobState.PARKED, ParkedReason[reason], key]
    run_sql("update pgbroker.job set state = %s, parked_reason = %s, parked_on = %s", parked)
    make_updater().update()
    assert (queues_of(job_id), Job.objects.get(id=job_id).state) == ([NEW], JobState[state])


@pytest.mark.parametrize("queues", ["default", "*", NEW])
def test_pgbroker_worker_only_fetches_from_a_queue_that_it_does_not_serve(send_old, start, queues):
    job_id, worker = send_old(), start(queues)
    wait_until(lambda: not Job.objects.exists(), "it runs")
    assert ArchivedJob.objects.get(id=job_id).queue.name == (NEW if queues == NEW else "default")
    assert worker.drain() == 0
    wait_until(lambda: all(each.name != "pgbroker-old-tasks" for each in threading.enumerate()), "its thread ends")


def test_a_worker_orders_the_tasks_before_its_first_claim(app, start, monkeypatch):
    ran = []
    note = declare(app, name="note")(lambda priority: ran.append(priority))  # noqa: PLW0108
    make_old(job_of(note.apply_async([9], priority=9)).id, 9)
    note.apply_async([1], priority=1)
    find = store.find_old_tasks
    monkeypatch.setattr(old_tasks, "_START_SECONDS", 60)
    monkeypatch.setattr(store, "find_old_tasks", lambda *args: (time.sleep(0.5), find(*args))[1])
    assert start("default", 1, until_empty=True).join() == 0
    assert ran == [9, 1]


def test_a_task_in_a_paused_target_waits(send_old, start, monkeypatch):
    monkeypatch.setattr(old_tasks, "_START_SECONDS", 60)
    job_id = send_old()
    broker.pause_queue(NEW, actor="ada")
    assert start(NEW, until_empty=True).join() == 0
    assert queues_of(job_id) == [NEW]
