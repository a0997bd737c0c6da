"""A migration never deadlocks with the application, whichever table the application locks first."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from django.db import OperationalError
from django.db.migrations.loader import MigrationLoader

from django_pgbroker.migrations import _schema_change
from tests.maintenance.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.oldest]

#: No released code runs on an earlier schema.
FIRST_RELEASE = 8

LOCKED_RELATIONS = """
select distinct relation::bigint from pg_locks
where pid = pg_backend_pid() and mode not in ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock')
"""
RELATIONS = """
select pg_class.oid::bigint, root.relname
from pg_class join pg_class as root on root.oid = coalesce(pg_partition_root(pg_class.oid), pg_class.oid)
where root.relnamespace = 'pgbroker'::regnamespace and root.relkind in ('r', 'p', 'S')
"""
WAITING = "select exists (select from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock')"


def read_changes():
    migrations = MigrationLoader(None).disk_migrations
    changes = [migrations[key].operations[-1] for key in sorted(migrations) if key[0] == "django_pgbroker"]
    return changes[FIRST_RELEASE:]


def find_locked_tables(database, change):
    """Run the migration's script, roll it back, and return the existing tables that it locked."""
    names = dict(database.query(RELATIONS))
    with database.connect(autocommit=False) as connection:
        connection.execute(change.sql)
        locked = {names[oid] for (oid,) in connection.execute(LOCKED_RELATIONS) if oid in names}
        connection.rollback()
    return {"job" if name == "lease_token_seq" else name for name in locked}  # Only claims use the sequence.


def test_a_migration_that_locks_several_tables_declares_them(database):
    for change in read_changes():
        database.migrate(f"{change.number - 1:04}")

        locked = find_locked_tables(database, change)

        assert set(change.locks) == (locked if len(locked) > 1 else set()), change.migration


@pytest.mark.parametrize(
    ("change", "first"),
    [pytest.param(each, table, id=f"{each.migration}-{table}") for each in read_changes() for table in each.locks],
)
def test_a_transaction_that_blocks_a_migration_can_still_use_the_other_tables(database, monkeypatch, change, first):
    monkeypatch.setattr(_schema_change, "LOCK_TIMEOUT", "set local lock_timeout = '60s'")
    database.migrate(f"{change.number - 1:04}")

    with ThreadPoolExecutor(1) as pool:
        with database.connect(autocommit=False) as application:
            application.execute(f"lock table pgbroker.{first} in row exclusive mode")
            migrate = pool.submit(database.migrate, change.migration)
            wait_until(lambda: database.query(WAITING)[0][0], "the migration waits")
            for table in change.locks:
                application.execute(f"lock table pgbroker.{table} in row exclusive mode")
        migrate.result()

    assert (change.migration,) in database.query("select name from django_migrations")


def test_migration_times_out_on_table_that_stays_locked(database, monkeypatch):
    database.migrate("0012")
    monkeypatch.setattr(_schema_change, "LOCK_TIMEOUT", "set local lock_timeout = '100ms'")

    with database.connect(autocommit=False) as application:
        application.execute("select from pgbroker.queue")
        with pytest.raises(OperationalError, match="lock"):
            database.migrate("0013")

    assert "job_limit" not in database.tables()
