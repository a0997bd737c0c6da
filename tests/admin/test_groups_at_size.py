"""The pages of a run group touch a bounded number of rows, however many members it has: live, ended and uncounted."""

import re

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext

from django_pgbroker.models import Job, RunGroup
from django_pgbroker.operations.workflows.graph_sample import MAX_EDGES
from django_pgbroker.operations.workflows.group_overview import MOST_COUNTED, MOST_UNFOLDED
from django_pgbroker.runtime.connections import open_gateway
from tests import factories
from tests.admin.screens import detail_url, list_url
from tests.cases.test_b085_admin_at_size import count_rows
from tests.fixtures.database import empty_broker_tables
from tests.fixtures.statistics import analyse_broker_tables
from tests.maintenance.rows import Rows
from tests.messages import Mentions
from tests.store.scene import PATIENT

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
ENDED = """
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
    """In place of the one that empties the small tables: the crowd refers to them."""


@pytest.fixture(scope="module", params=[1_000_000])
def crowd(request, django_db_setup, django_db_blocker):
    """A group with so many members that wait, as many that have ended, and as many ends that are not folded."""
    count = request.param
    with django_db_blocker.unblock():
        empty_broker_tables()
        group = factories.RunGroupFactory(name="crowd", member_count=2 * count)
        factories.RunGroupFactory.create_batch(150)
        rows = Rows(open_gateway("default", "test crowd", **PATIENT))
        queue, job_type = rows.queue(), rows.job_type()
        # what came later is of no group: by the key alone a page would go through all of it
        for run_group, first in ((group.pk, 10_000_000), (None, 20_000_000)):
            rows.run(MEMBERS, queue, job_type, run_group, count)
            rows.run(ENDED, first, queue, job_type, run_group, count)
        rows.run(EDGES)
        rows.run(DELTAS, group.pk, count)
        analyse_broker_tables()
        try:
            yield group
        finally:
            empty_broker_tables()
            rows.gateway.connection.close()


def _bare(query):
    """Without the savepoint around it."""
    return re.sub(r"^savepoint \w+; |; release savepoint \w+$", "", query)


def look(browser, address, most_rows, most_queries):
    """Open a page; none of its queries touches more rows than that."""
    with CaptureQueriesContext(connection) as captured:
        page = browser.get(address)
    assert page.status_code == 200
    assert len(captured) <= most_queries
    queries = [_bare(query["sql"]) for query in captured if re.search(r'"?pgbroker"?\.', query["sql"])]
    assert len(queries) >= 2
    for query in queries:
        # The job list counts its tabs in one query with limits of its own.
        assert count_rows(query) <= (30_000 if "AS scanned" in query else most_rows), query
    return page.content.decode()


def test_the_list_touches_a_page_of_groups(crowd, operator):
    look(operator, list_url("rungroup"), MOST_UNFOLDED + 4 * PAGE, 9)


def test_the_page_of_the_group_touches_bounded_parts_and_says_so(crowd, operator):
    page = look(operator, detail_url("rungroup", crowd.pk), 4 * MAX_EDGES, 26)

    assert f"{MOST_COUNTED:,}" in page


def test_the_page_of_a_job_that_all_wait_for_touches_a_page_of_edges(crowd, operator):
    page = look(operator, detail_url("job", Job.objects.order_by("pk").first().pk), 10 * PAGE, 20)

    assert page == Mentions(50)


@pytest.mark.parametrize("model", ["job", "archivedjob", "deadletter"])
def test_the_members_of_a_group_are_paged_by_its_index(crowd, operator, model):
    look(operator, f"{list_url(model)}?run_group={crowd.pk}", 6 * PAGE, 11)
    assert RunGroup.objects.get(pk=crowd.pk).member_count > 0
