"""The statements that run for every job read an amount proportional to their batch, not to the size of the tables.

This is the only plan test in CI. Stale statistics, index choice and all other statements are covered by `make drill`.
"""

import pytest
from django.db import connection

from tests.query_plans.large_history import LargeHistory
from tests.store.plan_environment import PlanEnvironment
from tests.store.statistics import BATCH, Size

pytestmark = [pytest.mark.oldest, pytest.mark.slow]

HOT_PATH = [
    "insert_job", "insert_jobs", "claim_jobs", "renew_leases", "acknowledge_jobs", "release_dependents",
    "promote_jobs", "expire_jobs", "find_expired_leases", "find_overdue_jobs", "find_recorded_claims", "find_job",
    "record_progress", "record_step", "find_steps", "lock_outcomes", "prefetch_jobs", "acknowledge_successes",
    "save_logs", "record_starts", "empty_forwarding_jobs",
]  # fmt: skip

JOBS = 50_000

# A good plan reads each row of its batch a few times, and a bad plan reads all JOBS. The limit is far from both.
MAX_ROWS = 30 * BATCH


@pytest.fixture(scope="module")
def environment(django_db_setup, django_db_blocker):
    with django_db_blocker.unblock():
        with connection.cursor() as cursor:
            # ANALYZE samples 300 rows per unit. With every row in the sample, the statistics are not random.
            cursor.execute(f"set default_statistics_target = {2 * JOBS // 300}")
        environment = PlanEnvironment(
            "many rows", size=Size(JOBS, JOBS), before=lambda environment: LargeHistory(environment.rows, JOBS)
        )
        renewal = dict(environment.work.params["renew_leases"])
        environment.work.params["record_starts"] = {"succeeded": renewal.pop("begun"), **renewal}
        yield environment
        environment.close()


@pytest.mark.parametrize("mode", ["custom", "generic"])
@pytest.mark.parametrize("name", HOT_PATH)
def test_rows_read_are_bounded_by_the_batch(environment, name, mode):
    # Enqueue runs on the application's connection, without the worker's planner settings.
    plan = environment.explain(environment.plain if name.startswith("insert_job") else environment.internal, name, mode)

    assert sum(plan.rows.values()) <= MAX_ROWS, plan.text


@pytest.mark.parametrize("name", ["find_enqueue_time", "find_job_history"])
def test_task_lookups_are_bounded_on_the_application_connection(environment, name):
    plan = environment.explain(environment.plain, name, "custom")

    assert sum(plan.rows.values()) <= MAX_ROWS, plan.text


@pytest.mark.parametrize(("name", "index"), [("claim_jobs", "job_claim"), ("expire_jobs", "job_expiring")])
def test_a_missing_index_exceeds_the_limit(environment, name, index):
    with environment.internal.connection.transaction(force_rollback=True):
        environment.internal.connection.execute(f"drop index pgbroker.{index}")
        plan = environment.explain(environment.internal, name, "generic")

    assert sum(plan.rows.values()) > 10 * MAX_ROWS, plan.text


@pytest.mark.parametrize("mode", ["custom", "generic"])
def test_omitting_history_is_bounded_by_the_batch(environment, mode):
    with environment.internal.connection.transaction(force_rollback=True):
        environment.internal.send("lock_outcomes", environment.work.params["lock_outcomes"])
        plan = environment.explain(environment.internal, "omit_history", mode)

    assert sum(plan.rows.values()) <= MAX_ROWS, plan.text
