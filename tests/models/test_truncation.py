"""The fixtures that reset tables and planner statistics between tests."""

import pytest
from django.db import connection

from django_pgbroker.models import Job, Tenant
from tests.factories import ArchivedJobFactory, ExecutionFactory, JobFactory
from tests.fixtures.database import empty_broker_tables
from tests.fixtures.statistics import analyse_broker_tables, reset_statistics

pytestmark = pytest.mark.usefixtures("without_autovacuum")

TABLES = """
select relname from pg_class where relnamespace = 'pgbroker'::regnamespace and relkind in ('r', 'p')
"""
MANY_QUEUES = "insert into pgbroker.queue (name) select 'q' || n from generate_series(1, 60) as n"


def filled_tables() -> dict[str, int]:
    with connection.cursor() as cursor:
        cursor.execute(TABLES)
        counts = [f"select '{table}', count(*) from pgbroker.{table}" for (table,) in cursor.fetchall()]
        cursor.execute(" union all ".join(counts))
        return {table: count for table, count in cursor.fetchall() if count}


@pytest.mark.usefixtures("broker_database")
def test_every_table_is_emptied_except_for_default_tenant() -> None:
    JobFactory.create_batch(3)
    ArchivedJobFactory(dead=True)
    ExecutionFactory()
    assert {"job", "job_payload", "archived_job_dead", "execution", "queue"} <= filled_tables().keys()

    empty_broker_tables()

    assert filled_tables() == {"tenant": 1}
    assert Tenant.objects.get().name == "default"


@pytest.mark.usefixtures("broker_database")
@pytest.mark.parametrize("repetition", ["first", "second"])
def test_each_test_starts_with_no_rows_and_with_id_one(repetition: str) -> None:
    assert Job.objects.count() == 0

    assert JobFactory().pk == 1


def estimate(table: str) -> float:
    """Return the planner's row estimate for the table."""
    with connection.cursor() as cursor:
        cursor.execute(f"explain (format json) select from pgbroker.{table}")
        return float(cursor.fetchone()[0][0]["Plan"]["Plan Rows"])


@pytest.mark.usefixtures("broker_database")
def test_statistics_helpers_fix_estimate_of_table_analysed_while_empty() -> None:
    with connection.cursor() as cursor:
        cursor.execute(MANY_QUEUES)
        cursor.execute("delete from pgbroker.queue")
        cursor.execute("analyze pgbroker.queue")
        cursor.execute(MANY_QUEUES)
    assert estimate("queue") == 1

    reset_statistics()
    assert estimate("queue") > 1
    analyse_broker_tables()
    assert estimate("queue") == 60
