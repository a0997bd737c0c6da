"""The project's own migrations can enqueue, and don't change the IDs of its permissions."""

import re

import pytest
from django.core.management import call_command
from django.db import transaction
from django.db.migrations.loader import MigrationLoader

from django_pgbroker import BrokerDatabaseError, JobState, enqueue
from django_pgbroker.domain.schema_locks import MIGRATE_LOCK
from django_pgbroker.registry import JobType
from tests.migrations.conftest import SECONDS, as_alias, finish
from tests.migrations.test_migrate import TABLES, wait_until_waiting
from tests.optional_parts.conftest import AUTH

pytestmark = pytest.mark.slow

DELAY = "from billing.tasks import double; double.delay(1)"
CONTENT_TYPE = "apps.get_model('contenttypes.ContentType').objects.create(app_label='billing', model='old')"
AFTER_AUTH = "('auth', '__latest__'), ('contenttypes', '__latest__')"


def write_migration(project, code, dependencies="", run_before=""):
    project.write("billing/migrations/__init__.py")
    project.write(
        "billing/migrations/0001_data.py",
        f"""
        from django.db import migrations
        def forwards(apps, schema_editor):
            {code}
        class Migration(migrations.Migration):
            dependencies = [{dependencies}]
            run_before = [{run_before}]
            operations = [migrations.RunPython(forwards)]
        """,
    )


@pytest.mark.parametrize("dependency", ["", "('django_pgbroker', '0001_initial')"], ids=["none", "old"])
def test_a_task_is_queued_in_a_new_database(billing, dependency):
    write_migration(billing, DELAY, dependency)

    billing.manage("migrate")

    assert billing.database.query("select count(*) from pgbroker.job") == [(1,)]


def test_a_migration_can_still_run_before_the_schema_exists(billing):
    write_migration(
        billing, "schema_editor.execute('create schema pgbroker')", run_before="('django_pgbroker', '0001_initial')"
    )
    billing.manage("migrate")


@pytest.mark.expects_errors("BrokerDatabaseError", "ProgrammingError", "Undefined", "InvalidSchemaName")
@pytest.mark.parametrize("version", ["zero", "0008"])
def test_the_dependency_in_the_error_works(billing, version):
    billing.database.migrate(version)
    write_migration(billing, DELAY)
    output = billing.start("-m", "django", "migrate", "billing").communicate(timeout=SECONDS)[0]

    write_migration(billing, DELAY, re.search(r'\("django_pgbroker", "\w+"\)', output)[0])
    billing.manage("migrate")
    billing.manage("pgbroker_worker", "--until-empty")

    assert billing.database.query("select state from pgbroker.archived_job") == [(JobState.COMPLETED,)]


def test_every_older_schema_takes_the_job_or_names_the_dependency(database):
    names = sorted(name for app, name in MigrationLoader(None).disk_migrations if app == "django_pgbroker")
    job_type, errors = JobType("billing.noop", lambda: None), []
    with as_alias(database.settings()) as alias:
        for name in names:
            call_command("migrate", "django_pgbroker", name, database=alias, verbosity=0)
            for options in ({}, {"tags": ["a"]}, {"idempotency_key": name}, {"queue": name}):
                try:
                    with transaction.atomic(alias):
                        enqueue(job_type, using=alias, **options)
                except BrokerDatabaseError as error:
                    errors.append(str(error))

    assert errors
    assert [each for each in errors if names[-1] not in each] == []


@pytest.mark.parametrize("first", [None, "billing"], ids=["at once", "in steps"])
def test_earlier_apps_get_the_first_ids(billing, first):
    billing.install(*AUTH, "django.contrib.sessions")
    write_migration(billing, CONTENT_TYPE, AFTER_AUTH)

    if first:
        billing.manage("migrate", first)
    billing.manage("migrate")

    for rows in ("django_content_type r", "auth_permission r join django_content_type t on t.id = content_type_id"):
        is_ours = billing.database.query(f"select app_label = 'django_pgbroker' from {rows} order by r.id")
        assert (is_ours, is_ours[-1]) == (sorted(is_ours), (True,))


def test_a_data_migration_finds_our_permissions_in_an_existing_database(billing):
    billing.install(*AUTH)
    billing.manage("migrate", "auth")
    code = "apps.get_model('auth.Permission').objects.get(codename='view_job')"
    write_migration(billing, code, f"{AFTER_AUTH}, ('django_pgbroker', '0008_schedules')")
    billing.manage("migrate")


def test_concurrent_migrates_create_the_schema_early_once(billing):
    billing.install(*AUTH)
    billing.manage("migrate", "auth")
    write_migration(billing, DELAY)

    with billing.database.connect() as holder:
        holder.execute("select pg_advisory_lock(%s)", [MIGRATE_LOCK])
        migrates = [billing.start("-m", "django", "migrate") for _ in range(3)]
        wait_until_waiting(billing.database, 3)
    for each in migrates:
        finish(each)

    assert billing.database.tables() == TABLES
