"""No statement reads more rows as the tables grow, whatever the planner's statistics are."""

import tracemalloc

import pytest
from django.db import connection

from django_pgbroker.models import JobType
from django_pgbroker.store.personal_data.rows import WINDOW
from tests.fixtures.statistics import analyse_broker_tables, simulate_drained_tables
from tests.management.commands import run
from tests.personal_data.sample_data import ADA, BY_MATCH, BY_TENANT, erase

pytestmark = pytest.mark.drill

FILL = """
create temporary view numbers as
select n, case when mod(n, 50) = 0 then (select id from pgbroker.tenant where name = 'acme') else 1 end as tenant_id,
    jsonb_build_object('email', case when mod(n, 100) = 0 then '{marker}' else n::text end) as arguments
from generate_series(1001, 1000 + {size}) as n;
insert into pgbroker.archived_job (
    id, tenant_id, queue_id, job_type_id, created_at, available_at, finished_at, state, priority, attempt,
    max_attempts, deaths, interruptions, version, arguments
)
select n, tenant_id, 1, {type}, now(), now(), now(), 10 + 3 * mod(n / 7, 2), 0, 1, 3, 0, 0, 1, arguments from numbers;
insert into pgbroker.execution
    (job_id, lease_token, tenant_id, queue_id, job_type_id, leased_at, finished_at, attempt, outcome)
select n, n, tenant_id, 1, {type}, now(), now(), 1, 1 from numbers;
insert into pgbroker.job (id, tenant_id, queue_id, job_type_id, created_at, available_at, claim_order, state)
overriding system value select n + {size}, tenant_id, 1, {type}, now(), now(), now(), 0 from numbers;
insert into pgbroker.job_payload (job_id, arguments) select n + {size}, arguments from numbers;
insert into pgbroker.job_tag (job_id, tenant_id, tag) select n, tenant_id, n::text from numbers;
insert into pgbroker.job_dependency (job_id, tenant_id, depends_on_job_id, satisfied)
select n, tenant_id, n - 100, true from numbers;
insert into pgbroker.job_key select gen_random_uuid(), tenant_id, n, now() from numbers;
insert into pgbroker.audit_entry (actor, source, action, target, reason)
select 'ops', 'code', 'job.retry', jsonb_build_object('jobs', array[n]), 'why' from numbers;
drop view numbers
"""
READ = """
select sum(pg_stat_get_xact_tuples_returned(oid)) from pg_class where relnamespace = 'pgbroker'::regnamespace
"""


def fill(shop, size):
    shop.plant("acme", ADA)
    job_type = JobType.objects.get(name="people.keyed").pk
    connection.connection.execute(FILL.format(size=size, marker=ADA, type=job_type))


@pytest.mark.parametrize(("size", "prepare"), [(12_000, simulate_drained_tables), (50_000, analyse_broker_tables)])
def test_statements_are_bounded(shop, without_autovacuum, size, prepare):
    fill(shop, size)
    prepare()
    unbounded = {}

    def measure(execute, text, *rest):
        if not connection.in_atomic_block or text.startswith("set "):
            return execute(text, *rest)
        [before] = connection.connection.execute(READ).fetchone()
        result = execute(text, *rest)
        [after] = connection.connection.execute(READ).fetchone()
        if after - before > 8 * WINDOW:
            unbounded[text[:200]] = after - before
        return result

    with connection.execute_wrapper(measure):
        assert shop.export(*BY_MATCH)[0].json["rows"]["job"] > size / 100
        assert erase(*BY_MATCH, "--dry-run").status == erase(*BY_MATCH).status == erase(*BY_TENANT).status == 0
    assert unbounded == {}


def test_an_export_is_streamed(shop, tmp_path):
    fill(shop, 15_000)
    path = tmp_path / "large.jsonl"
    tracemalloc.start()
    try:
        assert run("pgbroker_export", "--tenant", "default", "--output", str(path)).status == 0
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 10_000_000 < path.stat().st_size / 3
