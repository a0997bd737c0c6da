"""Admin lists make the same queries and read the same number of rows however long the history is."""

import re

import pytest
from django.db import connection, transaction
from django.test.utils import CaptureQueriesContext

from django_pgbroker.admin.pagination import WINDOW_ROWS, KeysetChangeList
from django_pgbroker.runtime.db.connections import open_gateway
from tests.admin.pages import detail_url, list_url
from tests.admin.test_lists_at_size import count_rows as count_table_rows
from tests.admin.test_lists_at_size import tab_query_limit
from tests.fixtures.database import empty_broker_tables
from tests.fixtures.statistics import analyse_broker_tables
from tests.maintenance.rows import Rows
from tests.query_plans.large_history import LargeHistory
from tests.store.plan_environment import BULK_LOAD

pytestmark = [pytest.mark.drill, pytest.mark.django_db, pytest.mark.usefixtures("without_autovacuum")]

PAGE = 100
FULL_SIZE = 2_000_000

#: The queues and the job type that the rows refer to.
NAMES = [
    "queue (id, name) overriding system value select n, 'queue' || n from generate_series(1, 3) as n",
    "job_type (id, name) overriding system value values (1, 'shop.send_receipt')",
]


class Numbered(LargeHistory):
    """A history with realistic job IDs."""

    oldest_id = 1_000


@pytest.fixture(scope="module", params=[FULL_SIZE])
def years(request, django_db_setup, django_db_blocker):
    """``request.param`` archived jobs in thirteen weekly partitions."""
    with django_db_blocker.unblock():
        empty_broker_tables()
        rows = Rows(open_gateway("default", "test years", **BULK_LOAD))
        for name in NAMES:
            rows.run(f"insert into pgbroker.{name}")
        made = Numbered(rows, request.param)
        analyse_broker_tables()
        try:
            yield made
        finally:
            made.remove()
            empty_broker_tables()
            rows.gateway.connection.close()


def count_rows(query):
    """Return the number of rows that the query scans."""
    with transaction.atomic(), connection.cursor() as cursor:
        # The planner may scan a partition of a few pages sequentially, but never a full-size one.
        cursor.execute("set local enable_seqscan = off")
        cursor.execute(f"explain (analyze, timing off, format json) {query}")
        return sum(_rows_of(cursor.fetchone()[0][0]["Plan"]))


def _rows_of(node):
    if node["Node Type"].endswith("Scan"):
        removed = node.get("Rows Removed by Filter", 0) + node.get("Rows Removed by Index Recheck", 0)
        yield (node["Actual Rows"] + removed) * node["Actual Loops"]
    for child in node.get("Plans", []):
        yield from _rows_of(child)


def get_with_queries(browser, address):
    """Request a page, and return the response and its queries on django_pgbroker's tables."""
    with CaptureQueriesContext(connection) as captured:
        page = browser.get(address)
    assert page.status_code == 200
    assert len(captured) <= 13
    queries = [query["sql"] for query in captured if '"pgbroker".' in query["sql"]]
    for query in filter(tab_query_limit, queries):
        assert count_table_rows(query) <= tab_query_limit(query), query
    queries = [query for query in queries if not tab_query_limit(query)]
    for query in queries:
        assert not re.search(r"count\(|\soffset\s", query, re.IGNORECASE), query
    return page, queries


def rows_of(page):
    return page.context["cl"].result_list


@pytest.mark.parametrize("model", ["archivedjob", "execution"])
def test_first_and_second_pages_read_one_page_of_rows(years, operator, model):
    first, queries = get_with_queries(operator, list_url(model))
    assert len(rows_of(first)) == PAGE
    second, more = get_with_queries(operator, list_url(model) + first.context["cl"].older_query)
    assert len(rows_of(second)) == PAGE
    assert len(more) == len(queries)
    for query in [*queries, *more]:
        assert count_rows(query) <= 4 * PAGE, query


def test_job_page_and_id_search_read_only_that_jobs_rows(years, operator):
    page, queries = get_with_queries(operator, detail_url("archivedjob", years.oldest_id + 7))
    assert str(years.oldest_id + 7) in page.content.decode()
    found, more = get_with_queries(operator, f"{list_url('archivedjob')}?q={years.oldest_id + 7}")
    assert [row.pk for row in rows_of(found)] == [years.oldest_id + 7]
    for query in [*queries, *more]:
        assert count_rows(query) <= 4 * PAGE, query


@pytest.mark.parametrize("query", ["state=10", "state=11", "state=12", "state=13", "queue=2", "state=12&queue=2"])
def test_filter_reads_a_bounded_number_of_rows(years, operator, monkeypatch, query):
    """The scan window is scaled to cover the same share of the table as at full size."""
    window = WINDOW_ROWS * years.count // FULL_SIZE
    monkeypatch.setattr(KeysetChangeList, "window_rows", window)
    _, queries = get_with_queries(operator, f"{list_url('archivedjob')}?{query}")
    for each in queries:
        assert count_rows(each) <= window + 4 * PAGE, each
