"""``flush`` empties the job tables of a test database, and of no other."""

from io import StringIO

import pytest
from django.apps import apps
from django.core.management import call_command
from django.core.management.sql import emit_post_migrate_signal
from django.db import connection
from django.db.models.signals import post_migrate

from django_pgbroker import create_schedule, every, job, pause_queue
from django_pgbroker.models import Job, JobType, Queue, Schedule, Tenant
from django_pgbroker.runtime.db.connections import open_connection
from django_pgbroker.testing import cleanup, database, migrated_rows, run_jobs
from tests import factories
from tests.messages import mentions
from tests.testing.support import query

pytestmark = [pytest.mark.oldest, pytest.mark.django_db(transaction=True)]


@pytest.fixture
def tick():
    handler = job("t.tick", schedule=every(60))(lambda: None)
    handler.using(tenant="acme").enqueue()
    return handler


def flush(**options):
    stderr = StringIO()
    call_command("flush", stderr=stderr, **{"interactive": False, "verbosity": 0, **options})
    return stderr.getvalue()


# Django inhibits the signal for available_apps and serialized_rollback.
@pytest.mark.parametrize("inhibit_post_migrate", [False, True])
def test_a_test_database_is_left_as_after_migrate(tick, inhibit_post_migrate):
    pause_queue("default", actor="test")

    assert not flush(inhibit_post_migrate=inhibit_post_migrate)

    assert (Job.objects.count(), Schedule.objects.get().name) == (0, "t.tick")
    tick.enqueue()
    assert len(run_jobs()) == 1


@pytest.mark.parametrize("reason", ["name", "no test run", "cancelled"])
def test_otherwise_jobs_are_kept_and_flush_says_so(tick, monkeypatch, reason):
    with monkeypatch.context() as patch:
        patch.setattr("builtins.input", lambda prompt: "no")
        if reason == "name":
            patch.setattr(database, "TEST_DATABASE_PREFIX", "other_")
        elif reason == "no test run":
            patch.delattr("django.test.utils._TestState.saved_data")

        assert mentions(flush(interactive=reason == "cancelled"), "DROP SCHEMA pgbroker")

    assert Job.objects.count() == 1


def test_a_running_worker_keeps_the_ids_that_it_knows(tick):
    def ids():
        return [set(model.objects.values_list("pk", "name")) for model in (Queue, JobType, Tenant)]

    flush()
    tick.using(queue="undeclared", tenant="acme").enqueue()
    before = ids()
    factories.WorkerFactory()
    with open_connection("default", "worker host:1"):
        flush()

    assert (ids(), Job.objects.count()) == (before, 0)


def test_post_migrate_deletes_nothing(tick):
    emit_post_migrate_signal(0, False, "default")

    assert Job.objects.count() == 1


def test_what_a_post_migrate_receiver_creates_is_kept(tick):
    def create(sender, **_):
        if sender.label == "admin":
            create_schedule("own", {"job": "t.tick", "every": 60}, actor="test")

    post_migrate.connect(create)
    try:
        flush()
    finally:
        post_migrate.disconnect(create)

    assert Schedule.objects.filter(name="own").exists()


def test_a_foreign_key_to_a_tenant_does_not_prevent_it(tick, django_user_model):
    django_user_model.objects.create_user("ada")
    query("alter table auth_user add tenant_id int references pgbroker.tenant deferrable initially deferred")
    query("update auth_user set tenant_id = (select id from pgbroker.tenant where name = 'acme')")
    try:
        flush()
    finally:
        query("alter table auth_user drop tenant_id")

    assert (Job.objects.count(), Tenant.objects.count()) == (0, 1)


def test_the_pytest_plugin_resets_only_what_flush_has_missed(tick):
    cleanup.flushed.clear()
    cleanup.reset_if_installed()
    assert not Job.objects.exists()
    flush()
    tick.enqueue()
    cleanup.reset_if_installed()
    assert Job.objects.exists()


@pytest.mark.parametrize("is_serialized", [False, True])
def test_serialized_rollback_restores_the_rows_of_data_migrations(tick, monkeypatch, is_serialized):
    def read():
        return [*Job.objects.values(), *Schedule.objects.filter(owner=None).values()]

    create_schedule("migrated", {"job": "t.tick", "every": 60}, actor="test")
    migrated = read()
    monkeypatch.setattr(migrated_rows, "_migrated", set())
    for config in apps.get_app_configs():
        migrated_rows.save_migrated_rows(sender=config, using="default")
    if is_serialized:
        monkeypatch.setattr(connection, "_test_serialized_contents", "[]", raising=False)

    for _ in range(2):
        run_jobs()
        create_schedule("own", {"job": "t.tick", "every": 60}, actor="test")
        flush(inhibit_post_migrate=True)
        assert read() == (migrated if is_serialized else [])
