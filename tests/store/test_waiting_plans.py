"""Test that the doctor finds held and quarantined jobs without scanning a million blocked jobs."""

import pytest

from django_pgbroker.domain.states import JobState, ParkedReason
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.statement import statement
from tests.fixtures.database import empty_broker_tables
from tests.fixtures.statistics import STATISTICS, analyse_broker_tables
from tests.maintenance.rows import Rows
from tests.store.jobs import JobRows
from tests.store.plans import explain

pytestmark = [pytest.mark.drill, pytest.mark.django_db]

BATCH = 100

JOBS = """
insert into pgbroker.job (
    id, tenant_id, queue_id, job_type_id, created_at, available_at, claim_order, state, unmet, parked_reason, parked_on
)
overriding system value
select number, (select min(id) from pgbroker.tenant), %s, %s, now(), now(), now(), %s, %s, %s, %s
from generate_series(%s::int, %s::int) as number
"""

#: The first 50,000 failed dependencies belong to finished jobs. Of the live jobs, only the last 50,000 are held.
EDGES = """
insert into pgbroker.job_dependency (job_id, depends_on_job_id, on_failure, failed_at)
select number, 1, 2, case when number not between 50001 and 1000000 then now() end
from generate_series(2, 1050000) as number
"""


@pytest.fixture(scope="module")
def gateway(without_autovacuum, django_db_blocker):
    with django_db_blocker.unblock():
        empty_broker_tables()
        rows = Rows(open_gateway("default", "test plans", statement_timeout="0"))
        job_rows = JobRows(rows)
        analyse_broker_tables()
        rows.run(JOBS, job_rows.queue, job_rows.job_type, JobState.BLOCKED, 1, None, None, 50_001, 1_050_000)
        rows.run(EDGES)
        parked = job_rows.queue, job_rows.job_type, JobState.PARKED, 0, ParkedReason.QUARANTINE
        rows.run(JOBS, *parked, -job_rows.job_type, 2_000_001, 2_050_000)
        rows.run(JOBS, *parked, -(2**60), 2_050_001, 2_100_000)
        yield rows.gateway
        rows.gateway.connection.close()
        empty_broker_tables()


@pytest.fixture(scope="module", params=["analysed while empty", *STATISTICS])
def statistics(request, gateway):
    if request.param in STATISTICS:
        STATISTICS[request.param]()


@pytest.mark.parametrize("mode", ["custom", "generic"])
@pytest.mark.parametrize("name", ["find_held_dependents", "find_quarantined_jobs"])
def test_statement_uses_its_index_and_reads_only_its_batch(gateway, statistics, name, mode):
    gateway.connection.execute(f"set plan_cache_mode = force_{mode}_plan")

    plan = explain(gateway, name, {"batch": BATCH})

    assert set(statement(name).header["index"].split(", ")) <= plan.indexes, plan.text
    assert BATCH <= max(plan.rows.values()) <= 3 * BATCH, plan.text
    assert plan.blocks <= 20 * BATCH, plan.text
