"""Test that hot-path statements have efficient custom and generic plans, whatever the table statistics."""

from collections.abc import Iterator

import pytest

from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.runtime.connections import open_gateway
from django_pgbroker.store.statement import statement
from tests.fixtures.database import empty_broker_tables
from tests.fixtures.statistics import analyse_broker_tables
from tests.store.plans import explain_prepared, prepare
from tests.store.scene import Scene
from tests.store.statistics import BATCH, HONEST, NAMES, STATES, STEPS, make_params, most_rows

# The django_db mark is needed to create the test database. A module-scoped fixture alone doesn't trigger that.
pytestmark = [pytest.mark.drill, pytest.mark.django_db, pytest.mark.usefixtures("without_autovacuum")]

NOBODY = ClaimedJob(1, 1, 1, 1, 1, 1, 3, 0, 60, 0, 0, 0, None, 0.0, None, True, 1, "{}", None, None, 0.0, 0)


@pytest.fixture(scope="module", params=list(STATES))
def scene(request, django_db_setup, django_db_blocker) -> Iterator[Scene]:
    with django_db_blocker.unblock():
        made = Scene(request.param)
        try:
            yield made
        finally:
            made.close()
            empty_broker_tables()


@pytest.mark.parametrize("mode", ["custom", "generic"])
@pytest.mark.parametrize("name", NAMES)
def test_statement_uses_its_index_and_reads_only_its_batch(scene, name, mode):
    plan = scene.explain(scene.insured, name, mode)

    assert not plan.read_whole, plan.text
    assert set(statement(name).header["index"].split(", ")) - {""} <= plan.indexes, plan.text
    assert plan.sorted_rows <= BATCH, plan.text
    assert plan.rows.get("job", 0) <= most_rows(name, scene.running), plan.text


@pytest.mark.parametrize("scene", sorted(HONEST), indirect=True, scope="module")
@pytest.mark.parametrize("mode", ["custom", "generic"])
@pytest.mark.parametrize("name", NAMES)
def test_statement_needs_no_planner_settings_with_accurate_statistics(scene, name, mode):
    plan = scene.explain(scene.plain, name, mode)

    assert plan.read_whole.isdisjoint({"job", "job_payload"}), plan.text
    assert plan.sorted_rows <= BATCH, plan.text
    assert plan.rows.get("job", 0) <= most_rows(name, scene.running), plan.text


@pytest.mark.parametrize("mode", ["custom", "generic"])
def test_claim_reads_no_jobs_in_paused_queue(scene, mode):
    scene.rows.run("update pgbroker.queue set paused_at = now()")
    try:
        plan = scene.explain(scene.insured, "claim_jobs", mode)
    finally:
        scene.rows.run("update pgbroker.queue set paused_at = null")
    assert plan.rows.get("job", 0) == 0, plan.text


def test_every_statement_has_a_batch_to_work_on_in_this_state(scene):
    """Otherwise the plan checks above would pass trivially."""
    answers = {}
    for name in NAMES:
        with scene.insured.connection.transaction(force_rollback=True):
            answers[name] = scene.insured.fetch(name, scene.work.params[name])
    rows = {name: len(answer) for name, answer in answers.items()}
    assert rows == {
        "claim_jobs": BATCH, "acknowledge_jobs": 0, "release_dependants": 1, "renew_leases": 0, "promote_jobs": 1,
        "find_lapsed_jobs": BATCH, "insert_job": 1, "insert_jobs": 1, "expire_jobs": BATCH, "find_job": 1,
        "find_recorded_claims": BATCH, "find_overdue_jobs": 0, "cancel_jobs": 0, "request_cancels": 1,
        "record_progress": 0, "record_step": 1, "find_steps": STEPS, "lock_jobs": BATCH, "lock_archived_jobs": BATCH,
        "lock_matching_jobs": BATCH, "find_job_window": 1, "run_jobs_now": 0, "release_jobs": 0,
        "set_job_priorities": 0, "move_jobs": 0, "redrive_jobs": 0, "prefetch_jobs": BATCH, "acknowledge_successes": 0,
    }  # fmt: skip
    assert answers["promote_jobs"][0][0] == BATCH


def test_plans_cached_on_empty_table_stay_efficient_when_it_fills(broker_database):
    """A worker that starts while the queue is empty caches its plans before the first job arrives."""
    early = open_gateway("default", "test early", plan_cache_mode="force_generic_plan")
    early.connection.prepare_threshold = None  # otherwise psycopg deallocates prepared statements on rollback

    def plan_for_good(scene: Scene) -> None:
        analyse_broker_tables()
        for name, params in make_params(scene.fields, [NOBODY], [NOBODY]).items():
            prepare(early, name)
            explain_prepared(early, name, params)

    scene = Scene("analysed while empty, then filled", before=plan_for_good)
    try:
        for name in NAMES:
            plan = explain_prepared(early, name, scene.work.params[name])
            assert not plan.read_whole, plan.text
            assert plan.sorted_rows <= BATCH, plan.text
            assert plan.rows.get("job", 0) <= most_rows(name, scene.running), plan.text
        generic = "select min(generic_plans), max(custom_plans) from pg_prepared_statements where name = any(%s)"
        assert early.connection.execute(generic, [NAMES]).fetchone() == (2, 0)
    finally:
        scene.close()
        early.connection.close()
