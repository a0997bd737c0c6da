"""Test that maintenance statements use their indexes and read few rows, whatever the table statistics."""

import pytest

from django_pgbroker.store.statement import statement
from tests.fixtures.statistics import reset_statistics
from tests.maintenance import plans

pytestmark = [pytest.mark.drill, pytest.mark.usefixtures("without_autovacuum")]

JOBS_A_STATE = 10_000


@pytest.fixture
def seeded(rows, request):
    reset_statistics()
    request.param(rows, JOBS_A_STATE)


@pytest.mark.parametrize("seeded", plans.STATES, indirect=True, ids=lambda state: state.__name__)
def test_maintenance_statements_use_their_indexes_in_every_table_state(gateway, seeded):
    plans.check_statements(gateway)


def test_plan_check_detects_missing_index(gateway, rows):
    plans.fill(rows, 1000)
    with gateway.transaction():
        gateway.connection.execute("set local enable_seqscan = on")
        gateway.connection.execute("drop index pgbroker.job_expiring")
        plan = plans.plan_of(gateway, "expire_jobs", {"batch": 10}, "force_custom_plan")
        gateway.connection.execute("rollback")
    assert "job_expiring" not in plan.indexes
    assert plan.rows_read["job"] > 400


@pytest.mark.parametrize("seeded", plans.STATES, indirect=True, ids=lambda state: state.__name__)
def test_work_check_reads_at_most_one_job(gateway, rows, seeded):
    def check(readable):
        for cache_mode in ("force_custom_plan", "force_generic_plan"):
            plan = plans.plan_of(gateway, "find_maintenance_work", {"seconds": 3.0}, cache_mode)
            assert set(statement("find_maintenance_work").header["index"].split(", ")) <= plan.indexes, plan
            assert plan.scanned <= {"queue"}, plan
            assert plan.rows_read["job"] == readable, plan

    check(1)
    rows.run("delete from pgbroker.job where state <> 2")
    rows.run("update pgbroker.job set available_at = now() + interval '1 day', expires_at = now() + interval '2 days'")
    check(0)
