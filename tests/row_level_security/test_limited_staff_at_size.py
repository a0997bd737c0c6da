"""The pages of staff who are limited to one tenant don't read past the rows of other tenants."""

import pytest
from django.db import transaction

from django_pgbroker import tenant
from django_pgbroker.admin.pagination import KeysetChangeList
from django_pgbroker.domain.activity import RANGES
from django_pgbroker.models import Tenant
from django_pgbroker.operations.queries.activity import read_activity
from django_pgbroker.operations.queries.job_finder import SCAN_ROWS
from tests import factories
from tests.fixtures.statistics import STATISTICS
from tests.row_level_security.roles import run_sql
from tests.row_level_security.test_limited_staff import HOME, staff, tenants_of

__all__ = ["tenants_of"]

pytestmark = [pytest.mark.oldest, pytest.mark.slow, pytest.mark.usefixtures("without_autovacuum")]

ROWS, TENANTS = 20_000, 97
OWN_ROWS = ROWS // TENANTS + 1

FILL = """
insert into pgbroker.tenant (name) select 'tenant' || n from generate_series(2, %(tenants)s) as n;

create temporary table numbered as
select n as id, (select array_agg(id order by id) from pgbroker.tenant)[1 + n %% %(tenants)s] as tenant_id,
    %(queue)s as queue_id, %(job_type)s as job_type_id, now() as at
from generate_series(1, %(rows)s) as n;

insert into pgbroker.archived_job (
    id, tenant_id, queue_id, job_type_id, created_at, available_at, finished_at, state, priority, attempt,
    max_attempts, deaths, interruptions, version, arguments
)
select *, at, at, 10 + id %% 2 * 3, 0, 1, 3, 0, 0, 1, '{}' from numbered;

insert into pgbroker.execution (
    job_id, tenant_id, queue_id, job_type_id, leased_at, finished_at, lease_token, attempt, outcome
)
select *, at, id, 1, 1 from numbered;

insert into pgbroker.job (id, tenant_id, queue_id, job_type_id, created_at, available_at, claim_order, state)
overriding system value
select %(rows)s + id, tenant_id, queue_id, job_type_id, at, at, at, id %% 2 * 2 from numbered;

insert into pgbroker.job_payload (job_id, arguments) select id, '{}' from pgbroker.job;
"""
ROWS_READ = """
select sum(seq_tup_read + coalesce(idx_tup_fetch, 0)) from pg_stat_xact_user_tables
where relname ~ '^(job$|archived_job|execution)'
"""

PAGES = [
    "?since=1h",
    "?since=7d",
    "job/",
    "job/?since=1h",
    "job/?state=2&since=1h",
    "job/?worker=1",
    "archivedjob/?since=1h",
    "archivedjob/?before=10000&since=1h",
    "deadletter/?since=1h",
    "execution/",
    "execution/?outcome=6",
    "execution/?outcome=6&after=5000-0",
]


@pytest.fixture
def jobs(roles, settings):
    settings.PGBROKER = {"TENANCY": True, "STAFF_TENANTS": f"{__name__}.tenants_of"}
    job_type = factories.JobTypeFactory()
    names = {"queue": factories.QueueFactory().pk, "job_type": job_type.pk}
    factories.WorkerFactory()
    run_sql(FILL + "drop table numbered", {"rows": ROWS, "tenants": TENANTS, **names})
    return job_type


def count_rows_read(client, page):
    with transaction.atomic():
        run_sql("set local max_parallel_workers_per_gather = 0")
        [(before,)] = run_sql(ROWS_READ)
        assert client.get(HOME + page).status_code == 200
        [(after,)] = run_sql(ROWS_READ)
    return after - before


@pytest.mark.parametrize("statistics", ["analysed", "never analysed"])
def test_pages_read_few_rows_of_other_tenants(jobs, roles, statistics):
    STATISTICS[statistics]()
    client = staff("tenant5")

    with roles.login("operator"):
        read = {page: count_rows_read(client, page) for page in PAGES}

    assert {page: rows for page, rows in read.items() if rows > 6 * OWN_ROWS} == {}


@pytest.fixture
def short_scans(monkeypatch):
    for name in SCAN_ROWS:
        monkeypatch.setitem(SCAN_ROWS, name, 20)
    run_sql("truncate pgbroker.job")


@pytest.mark.parametrize(("name", "own_ids"), [("tenant5", [101, 4]), ("default", [194, 97])])
def test_the_type_filter_finds_their_old_jobs_of_a_rare_type(jobs, roles, short_scans, name, own_ids):
    rare = factories.JobTypeFactory(name="shop.rare")
    run_sql("update pgbroker.archived_job set job_type_id = %s where id = any (%s)", [rare.pk, [1, 2, *own_ids]])
    client, page = staff(name), f"archivedjob/?job_type={rare.pk}"

    with roles.login("operator"):
        assert [job.pk for job in client.get(HOME + page).context["cl"].result_list] == own_ids
        assert count_rows_read(client, page) < 50


def test_the_type_filter_skips_a_type_that_is_common_in_other_tenants(jobs, roles, short_scans):
    run_sql("delete from pgbroker.archived_job where tenant_id = %s", [Tenant.objects.get(name="tenant5").pk])
    client = staff("tenant5")

    with roles.login("operator"):
        assert count_rows_read(client, f"archivedjob/?job_type={jobs.pk}") < OWN_ROWS


def test_the_dashboard_of_a_tenant_without_pending_jobs_skips_those_of_others(jobs, roles):
    run_sql("delete from pgbroker.job where tenant_id = (select id from pgbroker.tenant where name = 'tenant5')")
    client = staff("tenant5")

    with roles.login("operator"):
        assert count_rows_read(client, "?since=1h") <= 6 * OWN_ROWS


def test_the_charts_read_only_indexes(jobs, roles):
    run_sql("vacuum analyze pgbroker.execution, pgbroker.archived_job")

    with roles.login("operator"), tenant("tenant5"), transaction.atomic():
        [(before,)] = run_sql(ROWS_READ)
        total = read_activity("default", RANGES["7d"]).total
        [(after,)] = run_sql(ROWS_READ)

    assert total.outcomes.total() == total.durations["wait"].counts.total() == OWN_ROWS
    assert after - before < OWN_ROWS / 10


def test_the_list_of_occurrences_runs_no_query_for_each_row(jobs, roles):
    own, other = (factories.ScheduleFactory(tenant=Tenant.objects.get(name=name)) for name in ("tenant5", "tenant6"))
    run_sql(
        "insert into pgbroker.schedule_run (schedule_id, scheduled_for, job_id)"
        " select case when n = 1 then %s else %s end, now() - n * interval '1 m', n from generate_series(1, 500) as n",
        [own.pk, other.pk],
    )
    client = staff("tenant5")

    with transaction.atomic():
        run_sql(f"set local track_functions = pl; set local role {roles.user('operator')}")
        rows = client.get(HOME + "schedulerun/").context["cl"].result_list
        [(calls,)] = run_sql("select sum(calls) from pg_stat_xact_user_functions where funcname ~ 'schedule'")

    assert [row.schedule_id for row in rows] == [own.pk]
    assert calls < 10


def follow_pages(client, page):
    ids, query = [], ""
    while query is not None:
        changelist = client.get(HOME + (f"{page.partition('?')[0]}{query}" if query else page)).context["cl"]
        ids += [getattr(row, changelist.keyset_admin.key[0]) for row in changelist.result_list]
        query = changelist.older_query
    return ids


@pytest.mark.parametrize(
    ("names", "tenant_rows"),
    [
        pytest.param(["tenant5"], 1000, id="one"),
        pytest.param(["tenant5"], 50, id="one with many waiting jobs"),
        pytest.param(["default"], 1000, id="the first"),
        pytest.param(["tenant5", "tenant6"], 1000, id="two"),
    ],
)
def test_paging_finds_each_of_their_jobs_once(jobs, roles, monkeypatch, names, tenant_rows):
    for name, rows in {"tenant": tenant_rows, "live": 60, "finished": 60, "dead": 60}.items():
        monkeypatch.setitem(SCAN_ROWS, name, rows)
    monkeypatch.setattr(KeysetChangeList, "window_rows", 60)
    own = "select job_id from pgbroker.execution join pgbroker.tenant on id = tenant_id where name = any (%s)"
    finished = sorted(job_id for (job_id,) in run_sql(own, [names]))
    live = [ROWS + job_id for job_id in finished]
    pending = [job_id for job_id in live if job_id % 2 == 0]
    client = staff(*names)

    with roles.login("operator"):
        assert follow_pages(client, "job/") == live[::-1]
        assert sorted(follow_pages(client, "job/?since=1h")) == live
        assert sorted(follow_pages(client, f"job/?state=0&q=type:{jobs.name}")) == pending
        assert sorted(follow_pages(client, "archivedjob/?since=1h")) == finished
        assert sorted(follow_pages(client, "execution/?outcome=1")) == finished
