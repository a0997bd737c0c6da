"""Reading usage stays bounded with 100,000 keys and 100,000 parked jobs on one key, whatever the statistics say."""

import pytest
from django.db import connection

from django_pgbroker.models import Job, Limit
from django_pgbroker.operations.limits.overview import Count, find_limit, read_limit_waits
from tests.fixtures.statistics import analyse_broker_tables, simulate_drained_tables
from tests.limit_management.helpers import EXPORT, key_of, parked, running, shop  # noqa: F401

pytestmark = [pytest.mark.drill, pytest.mark.django_db, pytest.mark.usefixtures("without_autovacuum", "shop")]

SIZE = 100_000


def rows_read():
    """Return the number of job rows and index entries that this transaction has read."""
    with connection.cursor() as cursor:
        cursor.execute(
            "select sum(pg_stat_get_xact_tuples_returned(oid)) from pg_class where oid = 'pgbroker.job'::regclass "
            "or oid in (select indexrelid from pg_index where indrelid = 'pgbroker.job'::regclass)"
        )
        return cursor.fetchone()[0]


@pytest.mark.parametrize("set_statistics", [simulate_drained_tables, analyse_broker_tables])
def test_the_busiest_key_is_found_without_reading_all_its_jobs(set_statistics):
    running(), running()
    first = parked()
    with connection.cursor() as cursor:
        cursor.execute(
            "insert into pgbroker.limit_key (id, limit_id, key) select n, %s, n::text from generate_series(1, %s) as n",
            [Limit.objects.get(name=EXPORT).pk, SIZE - 1],
        )
        columns = ", ".join(field.column for field in Job._meta.concrete_fields if not field.primary_key)
        cursor.execute(
            f"insert into pgbroker.job ({columns}) select {columns} from pgbroker.job, generate_series(1, %s) "
            "where id = %s",
            [SIZE, first.pk],
        )
    last = Job.objects.get(pk=parked().pk)
    set_statistics()
    before = rows_read()

    [overview] = find_limit(EXPORT, "default")
    [wait] = read_limit_waits(last, "default")

    assert rows_read() - before < SIZE / 4
    assert (overview.keys[0].key, overview.keys[0].running) == ("a", 2)
    assert overview.key_count == Count(SIZE)
    assert overview.parked == overview.keys[0].parked == wait.usage.parked == Count(10_000, is_exact=False)
