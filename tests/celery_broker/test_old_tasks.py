"""``migrate`` gives tasks of 0.4.0 today's queue and order. ``tests/compatibility`` runs the real release."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from unittest.mock import Mock

import pytest
from django.core.management.sql import emit_post_migrate_signal
from django.db import connections, transaction

import django_pgbroker as broker
from django_pgbroker import JobState
from django_pgbroker.contrib.celery import old_tasks
from django_pgbroker.contrib.celery.app import read_setting
from django_pgbroker.contrib.celery.priorities import _find_sign
from django_pgbroker.domain.states import ParkedReason
from django_pgbroker.models import AuditEntry, Job, JobPayload, Queue
from django_pgbroker.runtime import default_queue
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.runtime.encryption import encrypt_arguments
from django_pgbroker.runtime.names import declare_names
from django_pgbroker.testing import run_jobs
from tests.celery_broker.helpers import declare, job_of
from tests.row_level_security.roles import run_sql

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


def migrate():
    emit_post_migrate_signal(verbosity=0, interactive=False, db="default")


def count_warnings(caplog):
    return sum(getattr(each, "event", "") == "celery.tasks_not_converted" for each in caplog.records)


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


def test_only_the_old_tasks_of_the_renamed_queue_move(send_old, echo):
    moved = [send_old(), send_old(LARGE), send_old(countdown=60), blocked := send_old()]
    run_sql("update pgbroker.job set state = %s, unmet = 1 where id = %s", [JobState.BLOCKED, blocked])
    kept = [send_old(queue="celery"), send_old(LARGE, queue="celery"), job_of(echo.apply_async(queue="default")).id]
    broker.move_jobs(kept[-1], "default", actor="ada")

    migrate()

    assert queues_of(*moved, *kept) == [NEW] * 4 + ["default"] * 3
    assert [Job.objects.get(id=each).state for each in moved[2:]] == [JobState.SCHEDULED, JobState.BLOCKED]
    entries = AuditEntry.objects.filter(action="job.move", actor="celery")
    assert sorted(job_id for each in entries for job_id in each.target["jobs"]) == moved


def test_an_encrypted_task_moves(send_old, configure):
    configure(ENCRYPTION_KEYS=["A" * 43 + "="])
    job_id = send_old()
    encrypted = encrypt_arguments(Job.objects.get(id=job_id).payload.arguments, ["envelope"], "default")
    run_sql("update pgbroker.job_payload set arguments = %s where job_id = %s", [json.dumps(encrypted), job_id])
    migrate()
    assert ("envelope" in encrypted, queues_of(job_id)) == (False, [NEW])


def test_a_missing_file_delays_no_other_task(send_old, tmp_path, caplog):
    missing = send_old(LARGE)
    [file] = tmp_path.rglob("*.json")
    away = file.rename(tmp_path / "away")
    others = send_old(LARGE), send_old(LARGE, queue="celery")
    migrate()
    assert (queues_of(missing, *others), count_warnings(caplog)) == (["default", NEW, "default"], 1)

    away.rename(file)
    migrate()
    assert (queues_of(missing), count_warnings(caplog)) == ([NEW], 1)


def test_a_storage_that_is_down_is_tried_once(send_old, monkeypatch):
    ids = send_old(LARGE), send_old(LARGE), send_old()
    with monkeypatch.context() as patch:
        patch.setattr(old_tasks, "read_payload", read := Mock(side_effect=TimeoutError))
        migrate()
    assert (read.call_count, queues_of(*ids)) == (1, ["default", "default", NEW])
    migrate()
    assert queues_of(*ids) == [NEW] * 3


def test_each_task_is_converted_once(send_old, monkeypatch):
    monkeypatch.setattr(old_tasks, "_BATCH", 4)
    ids = [send_old() for _ in range(10)]
    migrate()
    assert set(queues_of(*ids)) == {NEW}

    broker.move_jobs(ids, "default", actor="ada")
    migrate()
    assert set(queues_of(*ids)) == {"default"}


def test_tasks_leave_a_paused_queue_only_after_it_is_resumed(send_old, caplog):
    job_id = send_old()
    broker.pause_queue("default", actor="ada")
    migrate()
    assert (queues_of(job_id), count_warnings(caplog)) == (["default"], 1)
    assert not Queue.objects.get(name=NEW).paused_at

    broker.resume_queue("default", actor="ada")
    migrate()
    assert (queues_of(job_id), count_warnings(caplog)) == ([NEW], 1)


def test_a_dead_letter_is_redriven_to_its_queue_with_its_priority(app, configure):
    app.conf.broker_transport_options = {"priority_order": "redis"}
    broken = declare(app, name="broken")(lambda: 1 / 0)
    declare_names("default")
    job_id = job_of(broken.apply_async(queue="default", priority=3)).id
    make_old(job_id, 3)
    with pytest.raises(ZeroDivisionError):
        run_jobs()

    migrate()

    assert broker.redrive_jobs([job_id], actor="ada").changed == 1
    assert (queues_of(job_id), lead_of(job_id)) == ([NEW], (-3, -3e6))


def become(app, default_queue, order="rabbitmq"):
    """Give this process the settings of another app."""
    app.conf.update(task_default_queue=default_queue, broker_transport_options={"priority_order": order})
    read_setting.cache_clear()
    _find_sign.cache_clear()


def test_each_app_converts_its_default_queue_with_its_own_settings(app, send_old, configure, caplog):
    of_green, moved_by_operator = send_old(queue="green", priority=3), send_old(queue="mail")
    configure(QUEUES={"default": {}})
    migrate()
    assert queues_of(of_green, moved_by_operator) == ["default", "default"]

    configure(QUEUES={"default": {}, "green": {}, "mail": {}})
    become(app, "green", "redis")
    migrate()

    assert (queues_of(of_green, moved_by_operator), lead_of(of_green)[0]) == (["green", "default"], -3)
    assert count_warnings(caplog) == 0


@pytest.mark.parametrize(("first", "queue"), [("green", "default"), ("blue", "green")])
def test_a_task_that_is_sent_before_any_app_has_migrated_ends_up_in_its_apps_queue(app, echo, first, queue):
    run_sql("update pgbroker.queue set celery_name = null")
    default_queue._names.clear()
    become(app, "green", "redis")
    with other_transaction("select from pgbroker.queue for no key update"), transaction.atomic():
        early = job_of(echo.apply_async(priority=3)).id
    assert not Queue.objects.exclude(celery_name=None).exists()

    for name in (first, "green"):
        become(app, name, "redis")
        migrate()
    late = job_of(echo.apply_async(priority=3)).id

    assert (queues_of(early, late), lead_of(early)) == ([queue, queue], lead_of(late))
    assert {each["pgbroker.celery"] for each in JobPayload.objects.values_list("headers", flat=True)} == {2}


def test_a_task_for_another_apps_queue_named_default_reaches_it_after_migrate(app, echo):
    run_sql("update pgbroker.queue set celery_name = null")
    default_queue._names.clear()
    job_id = job_of(echo.apply_async(queue="default")).id
    become(app, "default")
    migrate()
    assert queues_of(job_id) == ["default"]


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
def test_a_change_after_the_scan_wins(send_old, monkeypatch, meanwhile, expected):
    declare_names("default", ["other"])
    job_id = send_old()
    monkeypatch.setattr(old_tasks, "create_missing_queues", lambda *_: meanwhile(job_id))
    migrate()
    assert (*queues_of(job_id), lead_of(job_id)[0]) == expected


def test_a_locked_task_is_left_to_the_next_migrate(send_old, caplog):
    ids = send_old(), send_old()
    with other_transaction("select from pgbroker.job where id = %s for update", ids[0]):
        migrate()
    assert (queues_of(*ids), count_warnings(caplog)) == (["default", NEW], 1)
    migrate()
    assert queues_of(*ids) == [NEW, NEW]


def test_concurrent_conversions_change_each_task_once(app, send_old, monkeypatch):
    def convert(alias):
        old_tasks.convert_old_tasks(alias)
        connections.close_all()

    app.conf.broker_transport_options = {"priority_order": "redis"}
    ids, barrier = [send_old(priority=3) for _ in range(20)], threading.Barrier(3)
    monkeypatch.setattr(old_tasks, "create_missing_queues", lambda *_: barrier.wait(60))
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(convert, ["default"] * 3))
    assert set(map(lead_of, ids)) == {(-3, -3_000_000)}
    assert sum(AuditEntry.objects.filter(action="job.move").values_list("count", flat=True)) == len(ids)


@pytest.mark.parametrize(("order", "sign"), [("rabbitmq", 1), ("redis", -1)])
def test_a_priority_is_translated_once(app, send_old, *, order, sign):
    app.conf.broker_transport_options = {"priority_order": order}
    ids = [send_old(*args, queue=queue, priority=9) for queue in ("celery", "default") for args in ((), (LARGE,))]
    ids += [send_old(queue="celery", priority=-2), send_old(queue="celery", priority=255, stored_priority=100)]
    by_operator = send_old(queue="celery", priority=9, stored_priority=50)
    for _ in range(2):
        migrate()
        assert list(map(lead_of, ids)) == [(sign * each, sign * each * 1e6) for each in (9, 9, 9, 9, -2, 100)]
        assert lead_of(by_operator) == (50, 50e6)


def test_the_default_priority_keeps_ageing(send_old, configure):
    configure(DEFAULT_PRIORITY=2)
    ids = [send_old(*args, queue="celery", stored_priority=2) for args in ((), (LARGE,))]
    ids.append(send_old(queue="celery", priority=2))
    migrate()
    assert list(map(lead_of, ids)) == [(2, 120), (2, 120), (2, 2e6)]


@pytest.mark.parametrize(("reason", "key", "state"), [("LIMIT", 1, "PENDING"), ("QUARANTINE", -1, "PARKED")])
def test_only_a_task_that_is_parked_on_a_key_is_woken(send_old, reason, key, state):
    job_id = send_old()
    parked = [JobState.PARKED, ParkedReason[reason], key]
    run_sql("update pgbroker.job set state = %s, parked_reason = %s, parked_on = %s", parked)
    migrate()
    assert (queues_of(job_id), Job.objects.get(id=job_id).state) == ([NEW], JobState[state])
