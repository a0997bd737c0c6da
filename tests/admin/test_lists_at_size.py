"""The lists of schedules, occurrences, run groups and errors read a bounded number of rows with any filter.

This also holds with statistics that were collected while the tables were empty. Missing statistics aren't tested,
because PostgreSQL then estimates from the file sizes, which is accurate enough.
"""

import json
import re

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext

from django_pgbroker.admin.pagination import KeysetChangeList
from tests.admin.large_data_set import BUSY_SCHEDULE_ID, STATISTICS, large_data_set
from tests.admin.pages import detail_url, list_url
from tests.messages import Mentions

pytestmark = [pytest.mark.drill, pytest.mark.django_db, pytest.mark.usefixtures("without_autovacuum")]

PAGE = 100
#: Scaled down so that it covers as small a share of these tables as the real window does of large ones.
WINDOW = 2_000
#: One page of rows plus the rows that they link to.
ROWS_PER_PAGE = 5 * PAGE
#: These tables are always small.
SMALL_TABLES = {"tenant", "queue", "job_type"}

STATUS_FILTERS = [f"state={status}" for status in ("removed", "disabled", "failing", "late", "ended", "enabled")]
SWITCHES = ["unsealed", "overdue", "top"]
DECISIONS = ["dead", "muted", "quarantined"]

#: The filters and searches that each list offers.
FILTERS = {
    "schedule": [
        *STATUS_FILTERS, "owner=code", "owner=people", "tenant=7", "job_type=shop.work_3", "job_type=shop.none",
        "q=schedule+77", "q=nothing", "q=%2377", "state=enabled&tenant=7&owner=code&job_type=shop.work_3",
    ],
    "schedulerun": [
        f"schedule={BUSY_SCHEDULE_ID}", "schedule=7", "schedule=99999999", *[f"state={n}" for n in range(3)],
        *[f"cause={n}" for n in range(4)], f"schedule={BUSY_SCHEDULE_ID}&state=1", "schedule=7&state=0&cause=0",
        f"schedule={BUSY_SCHEDULE_ID}&problem=missed", "schedule=7&problem=failed",
    ],
    "rungroup": [
        *[f"state={n}" for n in range(3)], *[f"{switch}={n}" for switch in SWITCHES for n in (0, 1)],
        "q=nightly+77", "q=nothing", "q=77", "q=%2377", "state=0&top=0&unsealed=1",
    ],
    "errorgroup": [
        *[f"{decision}={n}" for decision in DECISIONS for n in (0, 1)], "queue=3", "queue=999", "job_type=5",
        "q=00000000000000ff", "dead=1&muted=1&queue=3",
    ],
}  # fmt: skip


@pytest.fixture(autouse=True)
def without_declared_names():
    """Override the fixture that deletes queues and job types, because the data set refers to them."""


@pytest.fixture(autouse=True)
def small_window(monkeypatch):
    monkeypatch.setattr(KeysetChangeList, "window_rows", WINDOW)


@pytest.fixture(scope="module", params=STATISTICS)
def data_set(request, django_db_setup, django_db_blocker):
    with django_db_blocker.unblock(), large_data_set(request.param):
        yield


def get_with_row_limit(browser, address, max_rows):
    """Request a page and check that none of its queries reads more than the given number of rows."""
    with CaptureQueriesContext(connection) as captured:
        page = browser.get(address)
    assert page.status_code == 200
    queries = [re.sub(r"^savepoint \w+; |; release savepoint \w+$", "", query["sql"]) for query in captured]
    broker_queries = [query for query in queries if re.search(r'\bpgbroker"?\.', query)]
    assert len(broker_queries) >= 2
    for query in broker_queries:
        assert count_rows(query) <= (tab_query_limit(query) or max_rows), query
    return page


def tab_query_limit(query):
    """Return the limit for the queries behind the job list's tabs, which test_job_search_at_size.py covers."""
    return 40_000 if "AS scanned" in query or "tablesample" in query else None


def count_rows(query):
    """Return the number of rows that the query scans, excluding the small tables."""
    with connection.cursor() as cursor:
        cursor.execute(f"explain (analyze, timing off, format json) {query}")
        [(plan,)] = cursor.fetchall()
    return sum(_rows_of((json.loads(plan) if isinstance(plan, str) else plan)[0]["Plan"]))


def _rows_of(node):
    if node.get("Relation Name") not in {None, *SMALL_TABLES}:
        removed = node.get("Rows Removed by Filter", 0) + node.get("Rows Removed by Index Recheck", 0)
        yield (node["Actual Rows"] + removed) * node["Actual Loops"]
    for child in node.get("Plans", []):
        yield from _rows_of(child)


@pytest.mark.parametrize("model", FILTERS)
def test_first_next_and_previous_pages_read_one_page_of_rows(data_set, operator, model):
    first = get_with_row_limit(operator, list_url(model), ROWS_PER_PAGE)
    assert len(first.context["cl"].result_list) == PAGE
    second = get_with_row_limit(operator, list_url(model) + first.context["cl"].older_query, ROWS_PER_PAGE)
    assert len(second.context["cl"].result_list) == PAGE
    back = get_with_row_limit(operator, list_url(model) + second.context["cl"].newer_query, ROWS_PER_PAGE)
    assert list(back.context["cl"].result_list) == list(first.context["cl"].result_list)


@pytest.mark.parametrize(("model", "chosen"), [(model, chosen) for model in FILTERS for chosen in FILTERS[model]])
def test_every_filter_reads_at_most_one_window(data_set, operator, model, chosen):
    first = get_with_row_limit(operator, f"{list_url(model)}?{chosen}", WINDOW + ROWS_PER_PAGE).context["cl"]
    if first.older_query is not None:
        second = get_with_row_limit(operator, list_url(model) + first.older_query, WINDOW + ROWS_PER_PAGE).context["cl"]
        get_with_row_limit(operator, list_url(model) + second.newer_query, WINDOW + ROWS_PER_PAGE)


def test_occurrences_of_one_schedule_need_no_window(data_set, operator):
    for address in (f"?schedule={BUSY_SCHEDULE_ID}", f"?schedule={BUSY_SCHEDULE_ID}&before=1", "?schedule=7"):
        get_with_row_limit(operator, list_url("schedulerun") + address, ROWS_PER_PAGE)


@pytest.mark.parametrize(
    ("model", "key"),
    [("schedule", 7), ("schedulerun", 5), ("rungroup", 1), ("rungroup", 9), ("errorgroup", 1), ("errorgroup", 9)],
)
def test_detail_page_reads_a_bounded_number_of_rows(data_set, operator, model, key):
    get_with_row_limit(operator, detail_url(model, key), ROWS_PER_PAGE)


def test_calendar_of_a_busy_schedule_reads_a_bounded_number_of_rows(data_set, operator, monkeypatch):
    # Use a limit far below the number of occurrences. Otherwise the planner may read and sort them all.
    for module in ("operations.schedules.history", "presenters.schedules"):
        monkeypatch.setattr(f"django_pgbroker.{module}.MAX_HEATMAP_RUNS", PAGE)
    # The page reads each occurrence and looks up its job in the live and the archive table.
    page = get_with_row_limit(operator, detail_url("schedule", BUSY_SCHEDULE_ID), 2 * PAGE + ROWS_PER_PAGE)

    assert page.content.decode() == Mentions(f"{PAGE} occurrences")
