"""Job lists read one page of rows, however many run groups, names, workers and errors there are."""

import pytest
from django.db import connection

from django_pgbroker.admin.pagination import KeysetChangeList
from django_pgbroker.operations.queries import job_list
from tests import factories
from tests.admin.pages import detail_url, list_url
from tests.admin.test_lists_at_size import PAGE, ROWS_PER_PAGE, WINDOW, get_with_row_limit
from tests.fixtures.database import empty_broker_tables
from tests.fixtures.statistics import STATISTICS

pytestmark = [pytest.mark.drill, pytest.mark.django_db, pytest.mark.usefixtures("without_autovacuum")]

#: The older half of the jobs shares one group and one error. A scan by primary key would read the newer half first.
FILL = """
insert into pgbroker.run_group (tenant_id, name) select 1, 'group ' || n from generate_series(1, 2000) as n;

insert into pgbroker.worker (
    name, hostname, process_id, version, queues, job_type_ids, concurrency, heartbeat_seconds, heartbeat_at
)
select 'worker ' || n, 'host', n, '1', '{}', '{}', 1, 12, now() from generate_series(1, 2000) as n;

insert into pgbroker.job (
    tenant_id, queue_id, job_type_id, run_group_id, state, unmet, created_at, available_at, claim_order
)
select 1, 1, 1, case when n <= 10000 then 1 else 2 + n % 1999 end, 3, 1, now(), now(), now()
from generate_series(1, 20000) as n;

update pgbroker.job
set state = 1, unmet = 0, worker_id = id / 10, lease_token = id, leased_at = now(), lease_expires_at = now(),
    started_at = now(), is_tracked = true
where id % 10 = 0;

insert into pgbroker.job_progress (job_id, lease_token, done, stage, updated_at)
select id, id, 1, repeat('reading ', 12), now() from pgbroker.job;

insert into pgbroker.archived_job (
    id, tenant_id, queue_id, job_type_id, run_group_id, fingerprint, created_at, available_at, finished_at, state,
    priority, attempt, max_attempts, deaths, interruptions, version, arguments
)
select 100000 + id, 1, 1, 1, run_group_id, run_group_id, now(), now(), now(), 13, 0, 3, 3, 0, 0, 1, '{}'
from pgbroker.job;

insert into pgbroker.execution (
    job_id, lease_token, tenant_id, queue_id, job_type_id, worker_id, leased_at, finished_at, attempt, outcome
)
select id, id, 1, 1, 1, 1 + id % 2000, now(), now(), 1, 2 from pgbroker.archived_job;

insert into pgbroker.job_name (tenant_id, run_group_id, name, job_id)
select 1, case when id % 2 = 0 then run_group_id end, 'job ' || id, id from pgbroker.job;
"""


@pytest.fixture(autouse=True)
def without_declared_names():
    """Override the fixture that deletes queues and job types, because the jobs refer to them."""


@pytest.fixture(autouse=True)
def large_tables(monkeypatch):
    """These tables stand for large ones, so they must not be read in full."""
    monkeypatch.setitem(job_list.SMALL_TABLE, "rows", 1_000)


@pytest.fixture(scope="module", params=["analysed", "drained"])
def jobs(request, django_db_setup, django_db_blocker):
    with django_db_blocker.unblock():
        empty_broker_tables()
        factories.QueueFactory()
        factories.JobTypeFactory()
        factories.ErrorGroupFactory(fingerprint=1, dead_count=10_000)
        with connection.cursor() as cursor:
            cursor.execute(FILL)
        STATISTICS[request.param]()
        yield
        empty_broker_tables()


LISTS = [
    *[("job", chosen) for chosen in ("", "run_group=1", "state=1", "state=3")],
    *[("deadletter", chosen) for chosen in ("", "run_group=1", "fingerprint=0000000000000001")],
]

#: Retention drops the partitions of these tables, so they are never drained and refilled.
HISTORY = [("archivedjob", ""), ("archivedjob", "run_group=1"), ("execution", "")]


@pytest.mark.parametrize(
    ("jobs", "model", "chosen"),
    [*[("analysed", *each) for each in LISTS + HISTORY], *[("drained", *each) for each in LISTS]],
    indirect=["jobs"],
)
def test_first_next_and_previous_pages_read_one_page_of_rows(jobs, operator, model, chosen):
    first = get_with_row_limit(operator, f"{list_url(model)}?{chosen}", ROWS_PER_PAGE).context["cl"]
    second = get_with_row_limit(operator, list_url(model) + first.older_query, ROWS_PER_PAGE).context["cl"]
    back = get_with_row_limit(operator, list_url(model) + second.newer_query, ROWS_PER_PAGE).context["cl"]
    assert len(first.result_list) == len(second.result_list) == PAGE
    assert back.result_list == first.result_list


def test_queue_without_blocked_jobs_reads_at_most_one_window(jobs, operator, monkeypatch):
    monkeypatch.setattr(KeysetChangeList, "window_rows", WINDOW)
    get_with_row_limit(operator, f"{list_url('job')}?state=3&queue=2", WINDOW + ROWS_PER_PAGE)


@pytest.mark.parametrize(("model", "key"), [("job", 19_990), ("archivedjob", 119_990), ("errorgroup", 1)])
def test_detail_page_reads_a_bounded_number_of_rows(jobs, operator, model, key):
    get_with_row_limit(operator, detail_url(model, key), ROWS_PER_PAGE)
