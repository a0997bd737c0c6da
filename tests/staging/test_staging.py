"""``pgbroker_staging``. The test database stands for a physical copy, which has even the original's OIDs."""

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
from cryptography.fernet import Fernet
from django.db import connection

import django_pgbroker as broker
from django_pgbroker import JobState
from django_pgbroker.domain.personal_data.tables import KEPT_TABLES, TABLES
from django_pgbroker.domain.states import LIVE_STATES
from django_pgbroker.maintenance.retention import PayloadFilePruner
from django_pgbroker.models import ArchivedJob, AuditEntry, Job, RunGroup, Schedule, Worker
from django_pgbroker.operations.schedules.scheduler import create_due_occurrences
from django_pgbroker.store import staging as store
from django_pgbroker.testing import run_jobs
from tests.maintenance.waiting import wait_until
from tests.management.commands import FakeStdin, run
from tests.personal_data.sample_data import ADA, BOB, LARGE, echo, erase

#: Decide for each new table whether its rows can make a copy run or send something.
EMPTIED = """
alert alert_channel breaker_change celery_message celery_subscription enqueue_count error_delta job job_key job_payload
job_progress job_step limit_key parent_ending revocation run_group_delta stat_minute stat_summary worker
"""
KEPT = """
archived_job audit_entry breaker enqueue_quota error_group error_group_member execution installation job_dependency
job_limit job_log job_name job_tag job_type legal_hold limit_job_type queue retention_pass run_group schedule
schedule_run signal stat_delta stat_total tenant
"""


def reset():
    result = run("pgbroker_staging", "--noinput", "--json")
    assert result.status == 0, result
    return result.json["databases"]["default"]


def test_every_table_is_considered():
    assert {*EMPTIED.split(), *KEPT.split()} == {*TABLES, *KEPT_TABLES}


def test_nothing_of_production_runs(shop, rows, monkeypatch):
    monkeypatch.setattr(store, "_BATCH", 3)
    shop.plant("acme", ADA)
    with broker.run_group("sealed", completion="all_finished", on_completed=shop.echo.s()) as group:
        shop.echo.using(group=group).enqueue()
    shop.echo.using(group=broker.open_group("unsealed", on_failed=shop.echo.s())).enqueue()
    running = rows.job(rows.queue(), JobState.RUNNING, worker_id=rows.worker(heartbeat=0.1), attempt=1)
    shop.echo.using(depends_on=[broker.Dependency(running, on_failure="release")]).enqueue()
    broker.redrive_jobs(broker.JobFilter(states=["dead"]), in_background=True, actor="ops")
    rows.run(
        "insert into pgbroker.celery_message (expires_at, subscriber, queue, body) "
        "values ('infinity', gen_random_uuid(), 'q', '{}')"
    )
    assert set(Job.objects.values_list("state", flat=True)) == LIVE_STATES
    jobs, history = Job.objects.count(), ArchivedJob.objects.count()

    counts = reset()

    assert (counts["jobs"], counts["dead_letters"], counts["schedules"]) == (jobs, 1, 1)
    assert AuditEntry.objects.get(action="database.staging").before["jobs"] == jobs
    assert [table for table in EMPTIED.split() if rows.one(f"select true from pgbroker.{table}")] == []
    assert not RunGroup.objects.filter(ended_at=None).exists()
    broker.redrive_jobs(broker.JobFilter(states=["dead"]), actor="a nightly job")
    assert run_jobs() == []
    assert (Job.objects.count(), ArchivedJob.objects.count()) == (0, history + jobs)
    assert reset() == counts | {"jobs": 0, "dead_letters": 0, "schedules": 0}


def test_a_redrive_in_progress_restores_no_dependent(shop, rows):
    parent = shop.echo.enqueue()
    child = shop.echo.using(depends_on=[parent]).enqueue()
    broker.cancel_job(parent.id, actor="ops")
    run_jobs()
    rows.run("update pgbroker.archived_job set state = %s where id = %s", int(JobState.COMPLETED), parent.id)
    rows.run("insert into pgbroker.parent_ending (job_id) values (%s)", parent.id)

    reset()

    assert (run_jobs(), child.status()) == ([], JobState.CANCELLED)


def test_keys_and_limits_do_not_hold_back_new_jobs(shop):
    def enqueue():
        keyed = [shop.echo.using(**{option: "k"}).enqueue() for option in ("key", "idempotency_key")]
        return [*keyed, shop.keyed.enqueue(ADA)]

    shop.keyed.enqueue(ADA)
    run_jobs()
    enqueue()
    reset()

    handles = enqueue()
    run_jobs()

    assert {each.status() for each in handles} == {JobState.COMPLETED}


def test_a_redriven_job_has_another_idempotency_key(declare, rows):
    keys = []

    @declare("shop.pay", max_attempts=1)
    def pay(ctx):
        keys.append(ctx.idempotency_key)
        raise ValueError

    rows.run("insert into pgbroker.installation (plain_keys_until) values ('epoch')")
    handle = pay.enqueue()
    run_jobs(raise_errors=False)
    reset()
    assert run("pgbroker_redrive", str(handle.id)).status == 0
    run_jobs(raise_errors=False)

    assert len(set(keys)) == 2


def test_only_declared_schedules_continue_and_do_not_catch_up(site, declare):
    declare("shop.echo")(echo)
    hourly = {"job": "shop.echo", "every": timedelta(hours=1)}
    site.configure({"SCHEDULES": {"foreign": hourly}, "SCHEDULE_OWNER": "billing"})
    broker.sync_schedules()
    site.configure({"SCHEDULES": dict.fromkeys(("same", "changed", "only in production"), hourly)})
    broker.sync_schedules()
    broker.create_schedule("manual", hourly, actor="ada")
    site.configure({"SCHEDULES": {"same": hourly, "changed": hourly | {"arguments": {"email": BOB}}}})
    site.advance(days=3, minutes=70 - site.rows.one("select now()").minute)

    reset()

    assert [each.name for each in Schedule.objects.filter(is_enabled=True)] == ["same"]
    assert (site.check(), create_due_occurrences("default", 10).made) == ([], 0)
    site.advance(hours=1)
    assert create_due_occurrences("default", 10).made == 1


def test_only_new_problems_raise_alerts(site):
    site.fail()
    assert len(site.check()) == 1
    site.fail(fingerprint=7)
    assert site.check() == []  # The channel is paused.
    site.fail(fingerprint=8)
    site.fail(fingerprint=None)

    assert reset()["alerts"] == 1

    for _ in range(2):
        site.advance(hours=1)
        assert site.check() == []
    site.fail()
    assert len(site.check()) == 1


def test_payload_files_of_production_are_never_deleted(shop, rows, gateway, settings):
    shop.secret.enqueue(ADA, LARGE)
    shop.echo.enqueue(BOB, LARGE)
    shop.files()[0].with_name("999999-3-written_after_the_copy.json").write_text("{}")
    files = shop.files()
    reset()

    keys = [Fernet.generate_key().decode(), *settings.PGBROKER["ENCRYPTION_KEYS"]]
    settings.PGBROKER = {**settings.PGBROKER, "ENCRYPTION_KEYS": keys}
    assert run("pgbroker_reencrypt", "--json").json["jobs"] == 1
    erase("--match", f"email={BOB}")
    rows.run("delete from pgbroker.archived_job")
    PayloadFilePruner().tick(gateway, 100)

    assert set(files) <= set(shop.files())


@pytest.mark.parametrize(
    ("arguments", "answer", "status", "left"),
    [((), None, 4, 1), ((), "\n", 4, 1), ((), "yes\n", 0, 0), (("--dry-run",), None, 0, 1)],
)
def test_it_names_the_database_and_asks(rows, monkeypatch, *, arguments, answer, status, left):
    rows.job(rows.queue())
    if answer:
        monkeypatch.setattr("sys.stdin", FakeStdin(answer))

    result = run("pgbroker_staging", *arguments)

    assert (result.status, Job.objects.count()) == (status, left)
    assert all(connection.settings_dict[key] in result.out + result.error for key in ("NAME", "HOST"))


def test_a_running_worker_is_refused(start, rows, settings):
    settings.PGBROKER = {**settings.PGBROKER, "HEARTBEAT_SECONDS": 0.5}
    rows.job(rows.queue("other"))
    rows.worker(heartbeat=30)  # This keeps the command watching, however late the real heartbeat is.
    start()
    wait_until(lambda: Worker.objects.count() == 2, "the worker has registered")

    assert (run("pgbroker_staging", "--noinput").status, Job.objects.count()) == (5, 1)


def test_a_worker_that_registers_meanwhile_is_refused(rows):
    rows.job(rows.queue())
    with ThreadPoolExecutor(1) as pool, rows.gateway.connection.transaction():
        rows.worker()
        result = pool.submit(run, "pgbroker_staging", "--noinput")
        wait_until(rows.has_lock_waiter, "the command waits")

    assert (result.result().status, Job.objects.count()) == (5, 1)


def test_the_alert_about_the_kept_history_counts_as_sent(rows):
    rows.run("insert into pgbroker.alert values ('large_history', '', '{}', now(), now(), '[\"email\"]')")

    assert (reset()["alerts"], reset()["alerts"], rows.one("select count(*) from pgbroker.alert")) == (1, 0, 1)


def test_the_admin_shows_the_audit_entry(rows, admin_client):
    reset()

    for page in ("", f"{AuditEntry.objects.get().pk}/change/"):
        assert admin_client.get(f"/admin/django_pgbroker/auditentry/{page}").status_code == 200
