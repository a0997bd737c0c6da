"""Tabs, filters and searches read a bounded number of rows, whatever the statistics say."""

from itertools import product

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext

from django_pgbroker import JobFilter, cancel_jobs, redrive_jobs
from django_pgbroker.admin.job_list import changelist
from django_pgbroker.admin.pagination import KeysetChangeList
from django_pgbroker.operations.queries import job_finder, job_list
from django_pgbroker.operations.queries.job_finder import search_jobs
from tests import factories
from tests.admin.pages import list_url
from tests.admin.test_job_type_filter import total_rows_read
from tests.admin.test_lists_at_size import count_rows
from tests.fixtures.database import empty_broker_tables
from tests.fixtures.statistics import STATISTICS

pytestmark = [pytest.mark.drill, pytest.mark.django_db, pytest.mark.usefixtures("without_autovacuum")]

#: 50,000 live and 100,000 archived jobs. The three oldest live jobs have their own queue and tenant.
FILL = """
insert into pgbroker.job (
    id, tenant_id, queue_id, job_type_id, state, attempt, created_at, available_at, claim_order
) overriding system value
select 100000 + n, 1 + (n <= 3)::int, 1 + (n <= 3)::int, 1, case when n between 4 and 15000 then 2 else 0 end,
    (n % 10 = 0)::int, now(), now(), now() - random() * interval '1 minute'
from generate_series(1, 50000) as n;

insert into pgbroker.job_payload (job_id, version, arguments)
select id, 1, jsonb_build_object('order_id', id) from pgbroker.job;

insert into pgbroker.archived_job (
    id, tenant_id, queue_id, job_type_id, created_at, available_at, finished_at, state, priority, attempt,
    max_attempts, deaths, interruptions, version, arguments
)
select 1 + n % 100000, 1, 1, 1, now(), now(), now(), case when n % 5 = 1 then 13 else 10 end, 0, 1, 3, 0, 0, 1,
    jsonb_build_object('order_id', 1 + n % 100000)
from generate_series(1, 100000) as n;

insert into pgbroker.execution (
    job_id, lease_token, tenant_id, queue_id, job_type_id, leased_at, finished_at, attempt, outcome
)
select 5 * n, n, 1, 1, 1, now(), now(), 1, 1 from generate_series(1, 30000) as n;

insert into pgbroker.job_tag (tag, job_id, tenant_id)
select case when n < 15000 then 'import' else 'order:' || n end, 5 * n, 1 from generate_series(1, 30000) as n;
"""

#: The number of jobs on the first page.
PAGES = {
    "": 100, "state=0": 100, "state=2": 100, "state=1": 0, "state=3": 0, "state=4": 0, "state=10": 100, "state=11": 0,
    "state=13": 100, "state=0&queue=1": 100, "queue=2": 3, "tenant=2": 3, "job_type=9": 0, "worker=9": 0,
    "state=10&worker=9": 0, "state=10&since=1h": 100, "state=13&queue=2": 0, "state=10&run_group=9": 0, "q=77": 1,
    "q=nothing": 0, "q=receipt": 100, "q=order_id=1": 1, "q=order:15000": 1, "q=tag:import": 100, "q=no+such+order": 0,
}  # fmt: skip


@pytest.fixture(autouse=True)
def without_declared_names():
    """Keep the queues and job types that the jobs refer to."""


@pytest.fixture(scope="module")
def jobs(django_db_setup, django_db_blocker):
    with django_db_blocker.unblock():
        empty_broker_tables()
        for name in ("default", "rare"):
            factories.QueueFactory(name=name)
            factories.TenantFactory(name=name)
        factories.JobTypeFactory()
        with connection.cursor() as cursor:
            cursor.execute(FILL)
        yield
        empty_broker_tables()


def set_statistics(statistics):
    STATISTICS[statistics]()
    if statistics == "drained":
        with connection.cursor() as cursor:
            # Retention drops these partitions instead of draining them. They can be analyzed while new and empty.
            cursor.execute("update pg_class set relpages = 0 where relname like 'archived_job_finished%'")


@pytest.mark.parametrize("statistics", STATISTICS)
def test_each_page_reads_a_bounded_number_of_rows(jobs, operator, monkeypatch, statistics):
    set_statistics(statistics)
    monkeypatch.setattr(job_finder, "SCAN_ROWS", dict.fromkeys(job_finder.SCAN_ROWS, 100))
    monkeypatch.setattr(changelist, "FURTHER_SCALE", 1)
    monkeypatch.setattr(KeysetChangeList, "window_rows", 1_000)
    monkeypatch.setattr(job_list, "SAMPLED_PAGES", 5)
    problems = []

    for params, expected in PAGES.items():
        with CaptureQueriesContext(connection) as captured:
            page = operator.get(f"{list_url('job')}?{params}", follow=True).context["cl"]
            if page.older_query:
                operator.get(page.request.path + page.older_query)
        assert len(page.result_list) == expected, params
        for query in [each["sql"] for each in captured if "pgbroker" in each["sql"]]:
            if (rows := count_rows(query)) > 5_000:
                problems.append(f"{params}: {rows} rows: {query[:60]} … {query[-100:]}")

    assert not problems, "\n".join(problems)


@pytest.mark.parametrize("statistics", STATISTICS)
def test_the_type_filter_reads_one_window_of_each_index(jobs, operator, monkeypatch, statistics):
    set_statistics(statistics)
    monkeypatch.setattr(job_finder, "SCAN_ROWS", dict.fromkeys(job_finder.SCAN_ROWS, 100))
    monkeypatch.setattr(KeysetChangeList, "window_rows", 1_000)
    monkeypatch.setattr(job_list, "SAMPLED_PAGES", 5)

    for tab, (job_type, expected) in product(("", "state=0", "state=2", "state=10", "state=13"), [(1, 100), (9, 0)]):
        before = total_rows_read()
        page = operator.get(f"{list_url('job')}?job_type={job_type}&{tab}", follow=True).context["cl"]
        assert len(page.result_list) == expected, tab
        assert expected or bool(page.further_query) == (tab not in {"state=10", "state=13"}), tab
        assert total_rows_read() - before <= 5_000, tab


def test_estimates_need_no_statistics(jobs):
    STATISTICS["drained"]()

    estimates = job_list.estimate_job_counts("default")

    assert estimates == pytest.approx({0: 35_000, 2: 15_000, 10: 80_000, 13: 20_000}, rel=0.7)


@pytest.mark.parametrize("statistics", STATISTICS)
def test_the_command_searches_everything_in_bounded_queries(jobs, statistics):
    set_statistics(statistics)
    for text, count in {"order_id=1": 1, "order_id=100001": 1, "tag:import": 100, "receipt": 100, "77": 1}.items():
        with CaptureQueriesContext(connection) as captured:
            assert len(search_jobs(JobFilter(search=text)).rows) == count, text
        for query in {each["sql"] for each in captured[:3] + captured[-4:]}:
            assert count_rows(query) <= 60_000, query


@pytest.mark.parametrize("statistics", STATISTICS)
def test_an_action_reads_each_job_about_once(jobs, statistics):
    set_statistics(statistics)
    for function, conditions, count in (
        (cancel_jobs, {"search": "order_id=100001"}, 1),
        (cancel_jobs, {"search": "tag:order:20001"}, 1),
        (cancel_jobs, {"queue": "rare"}, 2),
        (redrive_jobs, {"search": "order_id=2"}, 1),
        (redrive_jobs, {"states": ["cancelled"]}, 4),
    ):
        before = total_rows_read()
        assert function(JobFilter(**conditions), actor="ada", in_background=False).changed == count, conditions
        assert total_rows_read() - before <= 260_000, conditions
