"""The dashboard reads a bounded number of rows, whatever the statistics say."""

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext

from tests import factories
from tests.admin.test_lists_at_size import count_rows
from tests.fixtures.statistics import STATISTICS

pytestmark = [pytest.mark.drill, pytest.mark.django_db, pytest.mark.usefixtures("without_autovacuum")]


@pytest.mark.parametrize("statistics", STATISTICS)
def test_the_dashboard_reads_a_bounded_number_of_rows(operator, statistics):
    job = factories.JobFactory(running=True)
    with connection.cursor() as cursor:
        cursor.execute(
            "insert into pgbroker.stat_minute select date_trunc('minute', now()) - n / 20 * interval '1 minute',"
            " mod(n, 20), 1, 1, 1, 0, 0, 1, 0, 0 from generate_series(1, 100000) as n"
        )
        # At this size, a planner without statistics prefers to sort a whole queue.
        cursor.execute(
            "insert into pgbroker.job (id, tenant_id, queue_id, job_type_id, state, created_at, available_at,"
            " claim_order) overriding system value"
            " select n, 1, %s, 1, 0, now(), now(), now() from generate_series(1000000, 2000000) as n",
            [job.queue_id],
        )
    STATISTICS[statistics]()
    with CaptureQueriesContext(connection) as captured:
        assert operator.get("/admin/django_pgbroker/?since=7d").status_code == 200
    for query in [each["sql"] for each in captured if "pgbroker" in each["sql"]]:
        assert count_rows(query) <= 21_000, query


@pytest.mark.parametrize("statistics", STATISTICS)
def test_errors_and_tenants_are_counted_from_a_bounded_number_of_rows(operator, statistics):
    job = factories.JobFactory()
    factories.ErrorGroupFactory(fingerprint=1, dead_count=100_000)
    factories.ErrorGroupFactory.create_batch(20, dead_count=1)
    with connection.cursor() as cursor:
        cursor.execute("insert into pgbroker.tenant (name) select 't' || n from generate_series(1, 5000) as n")
        cursor.execute("select max(id) from pgbroker.tenant")
        params = {"last": cursor.fetchone()[0], "queue": job.queue_id}
        cursor.execute(
            "insert into pgbroker.job (id, tenant_id, queue_id, job_type_id, state, created_at, available_at,"
            " claim_order) overriding system value select n, %(last)s - mod(n, 3), %(queue)s, 1, 0, now(), now(), now()"
            " from generate_series(1000000, 1150000) as n",
            params,
        )
        cursor.execute(
            "insert into pgbroker.archived_job (id, tenant_id, queue_id, job_type_id, state, created_at, available_at,"
            " finished_at, priority, attempt, max_attempts, deaths, interruptions, version, arguments, fingerprint)"
            " select n, %(last)s - mod(n, 3), %(queue)s, 1, 13, now(), now(), now(), 0, 1, 1, 0, 0, 1, '{}', 1"
            " from generate_series(3000000, 3100000) as n",
            params,
        )
    STATISTICS[statistics]()
    for page, most in (("", 21_000), ("tenant/", 10_000), ("tenant/1/change/", 41_000)):
        with CaptureQueriesContext(connection) as captured:
            assert operator.get(f"/admin/django_pgbroker/{page}").status_code == 200
        for query in [each["sql"] for each in captured if "pgbroker" in each["sql"]]:
            assert count_rows(query) <= most, query
