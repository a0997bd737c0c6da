"""The pages of a run group read a bounded number of rows, however many members and pending deltas it has."""

import re

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext

from django_pgbroker.models import Job, RunGroup
from django_pgbroker.operations.workflows.graph_sample import MAX_EDGES
from django_pgbroker.operations.workflows.group_overview import MAX_COUNTED, MAX_DELTAS
from django_pgbroker.runtime.db.connections import open_gateway
from tests import factories
from tests.admin.pages import detail_url, list_url
from tests.fixtures.database import empty_broker_tables
from tests.fixtures.statistics import analyse_broker_tables
from tests.known_bugs.test_admin_at_size import count_rows
from tests.maintenance.rows import Rows
from tests.messages import Mentions
from tests.store.plan_environment import BULK_LOAD

pytestmark = [pytest.mark.drill, pytest.mark.django_db, pytest.mark.usefixtures("without_autovacuum")]

PAGE = 100

MEMBERS = """
insert into pgbroker.job (
    tenant_id, queue_id, job_type_id, run_group_id, state, unmet, created_at, available_at, claim_order, priority,
    attempt, max_attempts
)
select (select min(id) from pgbroker.tenant), %s, %s, %s, case when n = 1 then 0 else 3 end, (n > 1)::int, now(), now(),
       now(), 0, 0, 3
from generate_series(1, %s) as n
"""
FINISHED_MEMBERS = """
insert into pgbroker.archived_job (
    id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, finished_at, state, priority, attempt,
    max_attempts, deaths, interruptions, version, arguments
)
select %s + n, (select min(id) from pgbroker.tenant), %s, %s, %s, now(), now(), now(),
       case when n %% 1000 = 0 then 13 else 10 end, 0, 1, 3, 0, 0, 1, '{}'
from generate_series(1, %s) as n
"""
#: Every member waits for the first one.
EDGES = """
insert into pgbroker.job_dependency (job_id, depends_on_job_id)
select id, (select min(id) from pgbroker.job) from pgbroker.job where id > (select min(id) from pgbroker.job)
"""
DELTAS = "insert into pgbroker.run_group_delta (run_group_id, completed) select %s, 1 from generate_series(1, %s)"


@pytest.fixture(autouse=True)
def without_declared_names():
    """Override the fixture that deletes queues and job types, because the jobs refer to them."""


@pytest.fixture(scope="module", params=[1_000_000])
def large_group(request, django_db_setup, django_db_blocker):
    """A run group with ``request.param`` each of waiting members, finished members and unaggregated deltas."""
    count = request.param
    with django_db_blocker.unblock():
        empty_broker_tables()
        group = factories.RunGroupFactory(name="crowd", member_count=2 * count)
        factories.RunGroupFactory.create_batch(150)
        rows = Rows(open_gateway("default", "test crowd", **BULK_LOAD))
        queue, job_type = rows.queue(), rows.job_type()
        # The newer jobs have no group, so a query that used only the primary key would scan them all.
        for run_group, first in ((group.pk, 10_000_000), (None, 20_000_000)):
            rows.run(MEMBERS, queue, job_type, run_group, count)
            rows.run(FINISHED_MEMBERS, first, queue, job_type, run_group, count)
        rows.run(EDGES)
        rows.run(DELTAS, group.pk, count)
        analyse_broker_tables()
        try:
            yield group
        finally:
            empty_broker_tables()
            rows.gateway.connection.close()


def _strip_savepoint(query):
    """Strip the savepoint statements around a query."""
    return re.sub(r"^savepoint \w+; |; release savepoint \w+$", "", query)


def get_with_row_limit(browser, address, max_rows, max_queries):
    """Request a page and check the number of queries and the rows that each of them reads."""
    with CaptureQueriesContext(connection) as captured:
        page = browser.get(address)
    assert page.status_code == 200
    assert len(captured) <= max_queries
    queries = [_strip_savepoint(query["sql"]) for query in captured if re.search(r'"?pgbroker"?\.', query["sql"])]
    assert len(queries) >= 2
    for query in queries:
        # The job list counts its tabs in one query with limits of its own.
        assert count_rows(query) <= (30_000 if "AS scanned" in query else max_rows), query
    return page.content.decode()


def test_group_list_reads_one_page_of_rows(large_group, operator):
    get_with_row_limit(operator, list_url("rungroup"), MAX_DELTAS + 4 * PAGE, 9)


def test_group_page_reads_bounded_rows_and_shows_the_limit(large_group, operator):
    page = get_with_row_limit(operator, detail_url("rungroup", large_group.pk), 4 * MAX_EDGES, 26)

    assert f"{MAX_COUNTED:,}" in page


def test_job_with_many_dependents_reads_one_page_of_edges(large_group, operator):
    page = get_with_row_limit(operator, detail_url("job", Job.objects.order_by("pk").first().pk), 10 * PAGE, 23)

    assert page == Mentions(50)


@pytest.mark.parametrize("model", ["job", "archivedjob", "deadletter"])
def test_group_members_are_paged_with_the_group_index(large_group, operator, model):
    get_with_row_limit(operator, f"{list_url(model)}?run_group={large_group.pk}", 6 * PAGE, 11)
    assert RunGroup.objects.get(pk=large_group.pk).member_count > 0
