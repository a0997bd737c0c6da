"""docs/reference/schema.sql shows the schema that the migrations create."""

import difflib
import subprocess

import pytest

from tests.fixtures.server import embedded_binaries
from tests.migrations.conftest import fresh_database
from tools.write_schema import FILE, render_schema

INHERITED_INDEXES = "select relname from pg_class where relispartition and relkind in ('i', 'I')"


@pytest.fixture(scope="module")
def migrated(newest_params, django_db_blocker):
    with fresh_database(newest_params) as database:
        with django_db_blocker.unblock():
            database.migrate()
        yield database


def list_differences(old, new):
    return list(difflib.unified_diff(old.splitlines(), new.splitlines(), lineterm=""))


def test_the_file_is_up_to_date(migrated):
    with migrated.connect() as connection:
        differences = list_differences(FILE.read_text(), render_schema(connection))

    assert not differences, "\n".join(["Run: make reference", *differences])


def test_the_file_creates_everything_that_pg_dump_finds(migrated, database, pytestconfig):
    """This fails if a migration uses a feature that the generator doesn't know."""
    binaries = pytestconfig.getoption("--postgres-bin") or embedded_binaries()

    def dump(source):
        address = [f"--{key}={source.params[key]}" for key in ("host", "port", "user") if key in source.params]
        command = [
            binaries / "pg_dump",
            "--schema-only",
            "--exclude-table=pgbroker.*_[0-9]{4}w*",
            *address,
            source.name,
        ]
        environment = {"PGPASSWORD": source.params.get("password", "")}
        blocks = subprocess.check_output(command, text=True, env=environment).split("\n--\n-- ")
        inherited = {f"Name: {name}" for (name,) in source.query(INHERITED_INDEXES)}
        ours = [each for each in blocks if "pgbroker" in each.partition("\n")[0]]
        return "\n".join(sorted(each for each in ours if each.partition(";")[0] not in inherited))

    with database.connect() as connection:
        connection.execute(FILE.read_text())

    assert "CREATE TABLE pgbroker.job " in (expected := dump(migrated))
    assert not (differences := list_differences(expected, dump(database))), "\n".join(differences)
