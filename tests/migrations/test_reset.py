"""``migrate`` copes when the pgbroker schema and Django's record of migrations disagree."""

import pytest
from django.core.management import CommandError

from tests.migrations.test_migrate import TABLES

pytestmark = [pytest.mark.slow, pytest.mark.oldest]

ADD_JOB = """
insert into pgbroker.job (tenant_id, queue_id, job_type_id, created_at, available_at, claim_order, state)
values (1, 1, 1, now(), now(), now(), 0)
"""
RESET_PUBLIC = "drop schema public cascade; create schema public"
REMOVE_COMMENT = "comment on function pgbroker.clock() is null"


def run(database, *statements):
    with database.connect() as connection:
        connection.execute(";".join(statements))


def test_jobs_survive_when_the_record_of_migrations_is_lost(database, capsys):
    database.migrate()
    run(database, ADD_JOB)
    [recorded] = database.query("select count(*) from django_migrations")
    assert not capsys.readouterr().err

    for loss in ("delete from django_migrations where name > '0005'", "delete from django_migrations", RESET_PUBLIC):
        run(database, loss)
        database.migrate()
        assert database.query("select count(*) from pgbroker.job") == [(1,)]
        assert database.query("select count(*) from django_migrations") == [recorded]
    assert capsys.readouterr().err.count("DROP SCHEMA pgbroker") == 2


def test_a_schema_of_the_first_release_is_kept_and_upgraded(database):
    database.migrate("0008")
    run(database, ADD_JOB, REMOVE_COMMENT, RESET_PUBLIC)

    database.migrate()

    assert database.tables() == TABLES
    assert database.query("select count(*) from pgbroker.job") == [(1,)]


def test_a_schema_of_unknown_version_is_refused_with_a_remedy_that_works(database):
    database.migrate("0010")
    run(database, ADD_JOB, REMOVE_COMMENT, RESET_PUBLIC)

    with pytest.raises(CommandError, match="--fake"):
        database.migrate()
    database.migrate("0010", "--fake")
    database.migrate()

    assert database.tables() == TABLES
    assert database.query("select count(*) from pgbroker.job") == [(1,)]


def test_a_dropped_schema_is_created_again_with_a_warning(database, capsys):
    database.migrate("0008")
    for _ in ("some migrations are recorded", "all are"):
        run(database, "drop schema pgbroker cascade")

        database.migrate()

        assert database.tables() == TABLES
        assert "backup" in capsys.readouterr().err


def test_migrate_works_when_every_statement_is_prepared(database):
    database.migrate(OPTIONS={"server_side_binding": True, "prepare_threshold": 0})

    assert database.tables() == TABLES
