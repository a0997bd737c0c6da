"""Test that hot-path statements have efficient custom and generic plans, whatever the table statistics."""

from collections.abc import Iterator

import pytest

from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.statement import statement
from tests.fixtures.database import empty_broker_tables
from tests.fixtures.statistics import analyse_broker_tables
from tests.store.plan_environment import PlanEnvironment
from tests.store.plans import explain_prepared, prepare
from tests.store.statistics import ACCURATE_STATES, BATCH, NAMES, STATES, STEPS, make_params, max_rows

# The django_db mark is needed to create the test database. A module-scoped fixture alone doesn't trigger that.
pytestmark = [pytest.mark.drill, pytest.mark.django_db, pytest.mark.usefixtures("without_autovacuum")]

PLACEHOLDER_CLAIM = ClaimedJob(1, 1, 1, 1, 1, 1, 3, 0, 60, 0, 0, 0, None, 0.0, None, True, 1, "{}", None, None, 0.0, 0)


@pytest.fixture(scope="module", params=list(STATES))
def environment(request, django_db_setup, django_db_blocker) -> Iterator[PlanEnvironment]:
    with django_db_blocker.unblock():
        made = PlanEnvironment(request.param)
        try:
            yield made
        finally:
            made.close()
            empty_broker_tables()


@pytest.mark.parametrize("mode", ["custom", "generic"])
@pytest.mark.parametrize("name", NAMES)
def test_statement_uses_its_index_and_reads_only_its_batch(environment, name, mode):
    plan = environment.explain(environment.internal, name, mode)

    assert not plan.read_whole, plan.text
    assert set(statement(name).header["index"].split(", ")) - {""} <= plan.indexes, plan.text
    assert plan.sorted_rows <= BATCH, plan.text
    assert plan.rows.get("job", 0) <= max_rows(name, environment.running), plan.text


@pytest.mark.parametrize("environment", sorted(ACCURATE_STATES), indirect=True, scope="module")
@pytest.mark.parametrize("mode", ["custom", "generic"])
@pytest.mark.parametrize("name", NAMES)
def test_statement_needs_no_planner_settings_with_accurate_statistics(environment, name, mode):
    plan = environment.explain(environment.plain, name, mode)

    assert plan.read_whole.isdisjoint({"job", "job_payload"}), plan.text
    assert plan.sorted_rows <= BATCH, plan.text
    assert plan.rows.get("job", 0) <= max_rows(name, environment.running), plan.text


@pytest.mark.parametrize("mode", ["custom", "generic"])
def test_claim_reads_no_jobs_in_paused_queue(environment, mode):
    environment.rows.run("update pgbroker.queue set paused_at = now()")
    try:
        plan = environment.explain(environment.internal, "claim_jobs", mode)
    finally:
        environment.rows.run("update pgbroker.queue set paused_at = null")
    assert plan.rows.get("job", 0) == 0, plan.text


def test_every_statement_has_a_batch_to_work_on_in_this_state(environment):
    """Otherwise the plan checks above would pass trivially."""
    answers = {}
    for name in NAMES:
        with environment.internal.connection.transaction(force_rollback=True):
            answers[name] = environment.internal.fetch(name, environment.work.params[name])
    rows = {name: len(answer) for name, answer in answers.items()}
    assert rows == {
        "claim_jobs": BATCH, "acknowledge_jobs": 0, "release_dependents": 1, "renew_leases": 0, "promote_jobs": 1,
        "find_expired_leases": BATCH, "insert_job": 1, "insert_jobs": 1, "expire_jobs": BATCH, "find_job": 1,
        "find_recorded_claims": BATCH, "find_overdue_jobs": 0, "cancel_jobs": 0, "request_cancels": 1,
        "record_progress": 0, "record_step": 1, "find_steps": STEPS, "lock_jobs": BATCH, "lock_archived_jobs": BATCH,
        "run_jobs_now": 0, "release_jobs": 0,
        "set_job_priorities": 0, "move_jobs": 0, "redrive_jobs": 0, "prefetch_jobs": BATCH, "acknowledge_successes": 0,
    }  # fmt: skip
    assert answers["promote_jobs"][0][0] == BATCH


def test_plans_cached_on_empty_table_stay_efficient_when_it_fills(broker_database):
    """A worker that starts while the queue is empty caches its plans before the first job arrives."""
    early = open_gateway("default", "test early", plan_cache_mode="force_generic_plan")
    early.connection.prepare_threshold = None  # otherwise psycopg deallocates prepared statements on rollback

    def cache_plans(environment: PlanEnvironment) -> None:
        analyse_broker_tables()
        for name, params in make_params(environment.tables, [PLACEHOLDER_CLAIM], [PLACEHOLDER_CLAIM]).items():
            prepare(early, name)
            explain_prepared(early, name, params)

    environment = PlanEnvironment("analysed while empty, then filled", before=cache_plans)
    try:
        for name in NAMES:
            plan = explain_prepared(early, name, environment.work.params[name])
            assert not plan.read_whole, plan.text
            assert plan.sorted_rows <= BATCH, plan.text
            assert plan.rows.get("job", 0) <= max_rows(name, environment.running), plan.text
        generic = "select min(generic_plans), max(custom_plans) from pg_prepared_statements where name = any(%s)"
        assert early.connection.execute(generic, [NAMES]).fetchone() == (2, 0)
    finally:
        environment.close()
        early.connection.close()


def test_a_check_uses_its_indexes_and_reads_only_the_jobs_that_it_counts(environment):
    job_rows = environment.tables.job_rows
    environment.work.params["check_queues"] = {
        "queue_ids": f"{{{job_rows.queue}}}", "type_lists": "{1}", "job_type_lists": f'{{"{{{job_rows.job_type}}}"}}',
        "version_lists": '{"{9}"}', "most": BATCH,
    }  # fmt: skip
    plan = environment.explain(environment.internal, "check_queues", "generic")

    assert not plan.read_whole, plan.text
    assert set(statement("check_queues").header["index"].split(", ")) <= plan.indexes, plan.text
    assert BATCH <= plan.rows["job"] <= 2 * BATCH + 1, plan.text
