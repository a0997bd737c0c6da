"""Lists of finished jobs and dead letters find a job type through its index."""

import pytest
from django.db import connection

from django_pgbroker import JobFilter
from django_pgbroker.operations.queries import job_finder
from django_pgbroker.operations.queries.job_list import list_jobs
from tests import factories
from tests.admin.test_job_list import follow, get, ids
from tests.fixtures.statistics import STATISTICS

pytestmark = [pytest.mark.django_db, pytest.mark.oldest, pytest.mark.usefixtures("without_autovacuum")]

#: Odd IDs are dead letters. Only the two oldest jobs have the rare type.
FILL = """
insert into pgbroker.archived_job (
    id, tenant_id, queue_id, job_type_id, created_at, available_at, finished_at, state, priority, attempt,
    max_attempts, deaths, interruptions, version, arguments
)
select n, %s, %s, case when n <= 2 then %s else %s end, now(), now(), now(), 10 + n %% 2 * 3, 0, 1, 3, 0, 0, 1, '{}'
from generate_series(1, 5000) as n
"""


@pytest.fixture
def types(monkeypatch):
    monkeypatch.setattr(job_finder, "SCAN_ROWS", dict.fromkeys(job_finder.SCAN_ROWS, 100))
    types = {name: factories.JobTypeFactory(name=f"shop.{name}").pk for name in ("rare", "common")}
    with connection.cursor() as cursor:
        cursor.execute(FILL, [factories.TenantFactory().pk, factories.QueueFactory().pk, *types.values()])
    return types


def total_rows_read():
    """Return a running count. Repeating a query with EXPLAIN would miss the planner settings that it ran with."""
    with connection.cursor() as cursor:
        cursor.execute("set local max_parallel_workers_per_gather = 0")
        cursor.execute(
            "select sum(seq_tup_read + coalesce(idx_tup_fetch, 0)) from pg_stat_xact_user_tables"
            " where relname ~ '^(job$|job_payload|archived_job|execution)'"
        )
        return cursor.fetchone()[0]


@pytest.mark.parametrize("statistics", ["analysed", "never analysed"])
def test_an_old_job_of_a_rare_type_is_on_the_first_page(types, operator, statistics):
    STATISTICS[statistics]()

    for model, params, expected in [("job", {"state": 10}, [2]), ("deadletter", {}, [1]), ("archivedjob", {}, [2, 1])]:
        before = total_rows_read()
        page = get(operator, model, job_type=types["rare"], **params)
        assert (ids(page), page.further_query) == (expected, None)
        assert total_rows_read() - before < 20


def test_pages_of_a_common_type_follow_each_other(types, operator):
    first = get(operator, "deadletter", job_type=types["common"])

    assert ids(first) + ids(follow(operator, first, first.older_query)) == list(range(4999, 4599, -2))


def test_without_the_index_a_page_checks_only_the_newest_jobs(types, operator):
    with connection.cursor() as cursor:
        cursor.execute("drop index pgbroker.archived_job_type")

    first = get(operator, "deadletter", job_type=types["rare"])

    assert ids(first) == []
    assert ids(follow(operator, first, first.further_query)) == [1]


@pytest.mark.parametrize(("states", "expected"), [((), [2, 1]), (("dead",), [1]), (("completed",), [2])])
def test_the_command_reads_only_the_jobs_of_the_type(types, states, expected):
    STATISTICS["analysed"]()

    before = total_rows_read()
    page = list_jobs(JobFilter(job_type="shop.rare", states=states), is_finished=True)

    assert ([job.pk for job in page.rows], page.next_before) == (expected, None)
    assert total_rows_read() - before < 20


def test_a_callers_transaction_keeps_its_planner_settings(types):
    list_jobs(JobFilter(job_type="shop.rare"), is_finished=True)

    with connection.cursor() as cursor:
        cursor.execute("show enable_sort")
        assert cursor.fetchone() == ("on",)
