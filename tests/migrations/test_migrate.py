"""``migrate`` creates and drops the schema, including from several processes at once."""

import re
import time
from io import StringIO
from pathlib import Path

import psycopg
import pytest
from django.apps import apps
from django.core.management import call_command
from django.db import OperationalError, connections
from django.db.migrations import RunPython
from django.db.migrations.executor import MigrationExecutor
from django.db.migrations.loader import MigrationLoader

from django_pgbroker import migrations
from django_pgbroker.migrations._schema_change import MIGRATE_LOCK, SchemaChange
from tests.migrations.conftest import Database, Project, as_alias, finish

pytestmark = [pytest.mark.slow, pytest.mark.oldest]

TABLES = {
    model._meta.db_table.split('"')[3]
    for model in apps.get_app_config("django_pgbroker").get_models()
    if not model._meta.proxy
}


def test_migrate_goes_forwards_backwards_and_forwards_again(database: Database) -> None:

    database.migrate()
    assert database.tables() == TABLES
    database.migrate()
    assert len(database.partitions()) >= 3
    assert database.query("select name from pgbroker.tenant") == [("default",)]

    database.migrate("zero")
    assert database.query("select to_regnamespace('pgbroker')::text") == [(None,)]

    database.migrate()
    assert database.tables() == TABLES


@pytest.mark.parametrize(("start", "verbosity"), [("0008", 1), (None, 1), (None, 0)])
def test_migrating_to_zero_prints_what_it_deletes(database, capsys, start, verbosity):
    database.migrate(*filter(None, [start]))
    with database.connect() as connection:
        connection.execute(
            "insert into pgbroker.job (tenant_id, queue_id, job_type_id, created_at, available_at, claim_order, state,"
            " max_attempts) select 1, 1, 1, now(), now(), now(), 0, 3 from generate_series(1, 3)"
        )
        connection.execute(
            "insert into pgbroker.archived_job (id, tenant_id, queue_id, job_type_id, created_at, available_at,"
            " finished_at, state, priority, attempt, max_attempts, deaths, interruptions, version, arguments)"
            " select state, 1, 1, 1, now(), now(), now(), state, 0, 1, 1, 0, 0, 1, '{}'"
            " from unnest('{10,13}'::int[]) as state"
        )

    with as_alias(database.settings()) as alias:
        call_command("migrate", "django_pgbroker", "0008", database=alias, verbosity=verbosity)
        assert "unfinished" not in "".join(capsys.readouterr())
        call_command("migrate", "django_pgbroker", *filter(None, [start]), database=alias, verbosity=0)
        call_command("migrate", "django_pgbroker", "zero", database=alias, verbosity=verbosity)

    assert re.search("3 unfinished jobs.* 1 dead letter", "".join(capsys.readouterr()))
    assert database.tables() == set()


def test_three_concurrent_migrates_succeed(project: Project) -> None:
    project.apps = ["django.contrib.contenttypes", "django.contrib.auth", "django_pgbroker"]
    project.configure()
    project.run("-m", "django", "migrate", "auth")

    with project.database.connect() as holder:
        holder.execute("select pg_advisory_lock(%s)", [MIGRATE_LOCK])
        migrates = [project.start("-m", "django", "migrate") for _ in range(3)]
        wait_until_waiting(project.database, 3)
        holder.execute("select pg_advisory_unlock(%s)", [MIGRATE_LOCK])
    for migrate in migrates:
        finish(migrate)

    assert project.database.tables() == TABLES
    assert project.database.query("select count(*) from pgbroker.tenant") == [(1,)]


def test_permissions_are_created_before_migrate_lock_is_released(database: Database) -> None:
    """Otherwise, all but one concurrent ``migrate`` would fail in Django's own post-migrate step."""
    with as_alias(database.settings()) as alias:
        call_command("migrate", "auth", database=alias, verbosity=0)
        with connections[alias].schema_editor() as schema_editor:
            executor = MigrationExecutor(connections[alias])
            state = executor.loader.project_state()
            [operation] = executor.loader.get_migration("django_pgbroker", "0001_initial").operations
            operation.database_forwards("django_pgbroker", schema_editor, state, state)

    found = database.query(
        "select codename from auth_permission join django_content_type as t on t.id = content_type_id"
        " where app_label = 'django_pgbroker' and codename like 'view%'"
    )
    assert len(found) == len(TABLES - {"job_log"}) + 1


def wait_until_waiting(database: Database, processes: int) -> None:
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        [(waiting,)] = database.query(
            "select count(*) from pg_locks where locktype = 'advisory' and not granted"
            " and database = (select oid from pg_database where datname = current_database())"
        )
        if waiting == processes:
            return
        time.sleep(0.02)
    pytest.fail(f"{waiting} of {processes} processes wait for the lock")


def test_migrate_times_out_instead_of_blocking_workers(database: Database) -> None:
    database.migrate()

    with database.connect(autocommit=False) as reader:
        for table in TABLES:
            reader.execute(f"select count(*) from pgbroker.{table}")
        with pytest.raises(OperationalError, match="lock timeout"):
            database.migrate("zero")

    assert database.tables() == TABLES


def test_every_migration_ends_with_its_schema_change() -> None:
    loader = MigrationLoader(None)
    ours = [migration for (app, _), migration in loader.disk_migrations.items() if app == "django_pgbroker"]

    assert ours
    for migration in ours:
        *others, change = migration.operations
        assert isinstance(change, SchemaChange)
        assert change.migration == migration.name
        assert all(isinstance(each, SchemaChange | RunPython) for each in others)


def test_every_script_is_named_after_its_migration_and_has_a_reverse() -> None:
    names = {path.name for path in (Path(migrations.__file__).parent / "sql").iterdir()}
    forwards = {name for name in names if not name.endswith(".reverse.sql")}

    assert {name.replace(".sql", ".reverse.sql") for name in forwards} == names - forwards


def test_sqlmigrate_shows_the_ddl_after_its_lock_timeout(database: Database) -> None:
    shown = StringIO()
    with as_alias(database.settings()) as alias:
        call_command("sqlmigrate", "django_pgbroker", "0001", database=alias, stdout=shown)

    assert "create table pgbroker.job (" in shown.getvalue()
    assert shown.getvalue().index("set local lock_timeout") < shown.getvalue().index("create table")


def test_unrelated_objects_in_schema_survive_reverse_migration(database: Database) -> None:
    database.migrate()
    with database.connect() as connection:
        connection.execute("create table pgbroker.notes_of_the_dba ()")

    database.migrate("zero")

    assert database.tables() == {"notes_of_the_dba"}
    with database.connect() as connection, pytest.raises(psycopg.errors.UndefinedTable):
        connection.execute("select from pgbroker.job")
