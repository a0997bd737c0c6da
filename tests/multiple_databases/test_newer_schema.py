"""A process logs migrations from a newer release when it starts, and keeps running."""

import pytest
from django.core.management import call_command
from django.db import ProgrammingError, connections

from django_pgbroker.migrations._schema_version import read_version, write_version
from django_pgbroker.service import checks


@pytest.fixture
def warned(caplog):
    checks._warn_of_newer_schema.cache_clear()
    return lambda: [each.getMessage() for each in caplog.records if getattr(each, "event", None) == "schema.newer"]


@pytest.fixture
def newer_migration(primaries):
    with connections["jobs"].cursor() as cursor:
        cursor.execute("insert into django_migrations (app, name, applied) values ('django_pgbroker', '9999_a', now())")
        yield "9999_a"
    with connections["jobs"].cursor() as cursor:
        cursor.execute("delete from django_migrations where name = '9999_a'")


@pytest.mark.parametrize(
    "command", [("pgbroker_worker", "--until-empty"), ("pgbroker_scheduler", "--once"), ("pgbroker_reaper", "--once")]
)
def test_one_warning_names_the_migrations_of_the_database(warned, newer_migration, command):
    checks.check_database("default")
    assert warned() == []

    call_command(*command, "--database", "jobs")
    [message] = warned()
    assert newer_migration in message

    checks.check_database("jobs")
    assert len(warned()) == 1


def test_a_login_that_cannot_read_django_migrations_gets_the_numbers(warned, monkeypatch):
    def deny(alias):
        raise ProgrammingError("permission denied for table django_migrations")

    monkeypatch.setattr(checks, "read_migration_state", deny)
    current = read_version("jobs")
    for version in (current + 1, current):
        with connections["jobs"].schema_editor() as editor:
            write_version(editor, version)
        checks.check_database("jobs")
    [message] = warned()
    assert f"{current + 1:04}" in message
