"""The history's primary keys become unique indexes while workers write to it and add partitions."""

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.partitions import ensure_partitions
from tests.maintenance.waiting import wait_until
from tests.migrations.conftest import finish
from tests.migrations.test_partition_indexes import INSERT, POLLING

pytestmark = [pytest.mark.slow, pytest.mark.oldest]

BEFORE = "0036"

HISTORY = """
unnest('{pgbroker.archived_job, pgbroker.execution}'::regclass[]) as root
cross join pg_partition_tree(root) join pg_class on oid = relid
"""
#: The tables that don't have exactly one unique index, which is their replica identity and no primary key.
WITHOUT_IDENTITY = f"""
select relname from {HISTORY}
where relreplident <> 'i' or array[true] <> array(
    select indisvalid and indisreplident and not indisprimary from pg_index where indrelid = relid and indisunique
)
"""
KEYS = f"""
select indexrelid::regclass::text, indisprimary, relreplident from {HISTORY}
join pg_index on indrelid = relid where indisunique order by 1
"""
WAITING = "select query from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'"
BUILDING = f"{WAITING} and query ^@ 'create unique index concurrently'"


@pytest.fixture
def history(database):
    database.migrate(BEFORE)
    with database.connect() as connection:
        ensure_partitions(Gateway(connection), "week", days_ahead=7)  # As that release would have.
        connection.execute(INSERT.format(1, 20_000))
    return database


def add_partitions(database, days):
    with database.connect() as connection:
        return ensure_partitions(Gateway(connection), "week", days_ahead=days)


def test_rows_and_partitions_are_added_during_the_build(history):
    with ThreadPoolExecutor(1) as pool, history.connect(autocommit=False) as writer:
        writer.execute(INSERT.format(0, 0))
        migrate = pool.submit(history.migrate)
        wait_until(lambda: history.query(BUILDING), "the build waits for the writer")
        with history.connect(options="-c lock_timeout=1s") as other:
            other.execute(INSERT.format(-1, -1))
        assert add_partitions(history, 14)
        [(built,)] = history.query("select oid from pg_class where relname ^@ 'execution_pkey_'")
    migrate.result()
    assert add_partitions(history, 21)

    assert history.query(WITHOUT_IDENTITY) == []
    assert history.query(f"select indisreplident from pg_index where indexrelid = {built}") == [(True,)]
    with pytest.raises(psycopg.errors.UniqueViolation):
        history.query("insert into pgbroker.execution table pgbroker.execution limit 1")

    names = [name for name, *_ in history.query(KEYS)]
    history.migrate(BEFORE)
    assert history.query(KEYS) == [(name, True, "d") for name in names]


def test_the_migration_starts_while_a_worker_creates_a_partition(database):
    database.migrate(BEFORE)
    with ThreadPoolExecutor(1) as pool, database.connect() as worker:
        migrations = []

        class Paused(Gateway):
            def fetch_one(self, name, params):
                if not migrations:
                    migrations.append(pool.submit(database.migrate))
                    wait_until(lambda: database.query(WAITING), "the migration waits")
                return super().fetch_one(name, params)

        assert ensure_partitions(Paused(worker), "week", days_ahead=14)
        migrations[0].result()

    assert database.query(WITHOUT_IDENTITY) == []


def test_two_migrates_at_once_build_one_index(history, project):
    with history.connect(autocommit=False) as writer:
        writer.execute(INSERT.format(0, 0))
        migrates = [project.start("-m", "django", "migrate") for _ in range(2)]
        wait_until(lambda: history.query(BUILDING) and history.query(POLLING), "both migrations wait")
    for migrate in migrates:
        finish(migrate)

    assert history.query(WITHOUT_IDENTITY) == []


def test_the_build_returns_its_connection_to_djangos_pool_without_a_warning(history, project):
    project.configure(default=history.settings(OPTIONS={"pool": True}))

    assert "INTRANS" not in project.run("-m", "django", "migrate")
    assert history.query(WITHOUT_IDENTITY) == []


def test_the_owners_own_changes_are_kept(history):
    with history.connect() as connection:
        connection.execute("alter table pgbroker.execution_default replica identity full")
        connection.execute("alter function pgbroker.create_partition security definer")

    history.migrate()

    assert [name for name, _, identity in history.query(KEYS) if identity == "f"] == ["pgbroker.execution_default_pkey"]
    assert history.query("select prosecdef from pg_proc where proname = 'create_partition'") == [(True,)]
