"""A migration indexes a large history without blocking writes."""

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from django.db import OperationalError

from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.partitions import ensure_partitions
from tests.maintenance.waiting import wait_until
from tests.migrations.conftest import finish

pytestmark = [pytest.mark.slow, pytest.mark.oldest]

BEFORE = "0023"

INSERT = """
insert into pgbroker.execution (
    job_id, lease_token, tenant_id, queue_id, job_type_id, leased_at, finished_at, attempt, outcome
)
select n, n, 2, 1, 1, now(), now(), 1, 1 from generate_series({}, {}) as n
"""
INDEXES = """
select indisvalid, relispartition, relname ^@ 'execution_tenant_' from pg_index join pg_class on oid = indexrelid
where indpred is not null and indrelid = (select tableoid from pgbroker.execution limit 1)
"""
ADOPTED = [(True, True, True)]
BUILDING = """
select pid from pg_stat_activity
where datname = current_database() and query ^@ 'create index concurrently' and wait_event_type = 'Lock'
"""
POLLING = "select from pg_stat_activity where datname = current_database() and query = 'rollback'"


@pytest.fixture
def history(database):
    database.migrate(BEFORE)
    with database.connect() as connection:
        ensure_partitions(Gateway(connection), "week", days_ahead=7)  # As that release would have.
        connection.execute(INSERT.format(1, 20_000))
    return database


def test_writes_continue_during_the_build_and_an_interrupted_build_is_repeated(history):
    with ThreadPoolExecutor(1) as pool, history.connect(autocommit=False) as writer:
        writer.execute(INSERT.format(0, 0))
        migrate = pool.submit(history.migrate)
        wait_until(lambda: history.query(BUILDING), "the build waits for the writer")
        with history.connect(options="-c lock_timeout=1s") as other:
            other.execute(INSERT.format(-1, -1))
        history.query(f"select pg_cancel_backend(pid) from ({BUILDING}) as build")
        with pytest.raises(OperationalError) as raised:
            migrate.result()
    assert isinstance(raised.value.__cause__, psycopg.errors.QueryCanceled)
    assert history.query(INDEXES) == [(False, False, True)]

    history.migrate(OPTIONS={"server_side_binding": True, "prepare_threshold": 0})
    assert history.query(INDEXES) == ADOPTED

    history.migrate(BEFORE)
    assert history.query(INDEXES) == []


def test_two_migrates_at_once_build_one_index(history, project):
    with history.connect(autocommit=False) as writer:
        writer.execute(INSERT.format(0, 0))
        migrates = [project.start("-m", "django", "migrate") for _ in range(2)]
        wait_until(lambda: history.query(BUILDING) and history.query(POLLING), "both migrations wait")
    for migrate in migrates:
        finish(migrate)

    assert history.query(INDEXES) == ADOPTED


def test_jobs_are_archived_while_the_type_index_is_built(database):
    archive = """
    insert into pgbroker.archived_job (
        id, tenant_id, queue_id, job_type_id, created_at, available_at, finished_at, state, priority, attempt,
        max_attempts, deaths, interruptions, version, arguments
    )
    select n, 1, 1, 1, now(), now(), now(), 10 + n % 2 * 3, 0, 1, 3, 0, 0, 1, '[]' from generate_series({}, {}) as n
    """
    built = "select relispartition from pg_class where relname ^@ 'archived_job_type_'"
    database.migrate("0032")
    with database.connect() as connection:
        connection.execute(archive.format(5, 20_000))

    with ThreadPoolExecutor(1) as pool, database.connect(autocommit=False) as writer:
        writer.execute(archive.format(1, 2))
        migrate = pool.submit(database.migrate)
        wait_until(lambda: database.query(BUILDING), "the build waits for the writer")
        with database.connect(options="-c lock_timeout=1s") as other:
            other.execute(archive.format(3, 4))
    migrate.result()
    assert database.query(built) == [(True,), (True,)]

    database.migrate("0032")
    assert database.query(built) == []
