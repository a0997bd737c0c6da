"""Test hot-path query plans with a million live jobs and ten million archived jobs."""

from collections.abc import Iterator
from typing import NamedTuple

import pytest

from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.statement import statement
from tests.fixtures.database import empty_broker_tables
from tests.maintenance.rows import Rows
from tests.query_plans.large_history import LargeHistory
from tests.store.plan_environment import BULK_LOAD, PlanEnvironment
from tests.store.statistics import ACCURATE_STATES, BATCH, NAMES, STATES, Size, max_rows

# The django_db mark is needed to create the test database. A module-scoped fixture alone doesn't trigger that.
pytestmark = [pytest.mark.drill, pytest.mark.django_db, pytest.mark.usefixtures("without_autovacuum")]

#: The tables that are truncated for each state. The history tables are kept.
LIVE = ("job", "job_payload", "job_dependency", "stat_minute")

MODES = ["custom", "generic"]


class Scale(NamedTuple):
    """The numbers of live and archived jobs."""

    live: int
    archived: int


SCALES = [pytest.param(Scale(1_000_000, 10_000_000), id="1M")]


@pytest.fixture(scope="module", params=SCALES)
def large_history(request, django_db_setup, django_db_blocker) -> Iterator[tuple[Scale, LargeHistory]]:
    with django_db_blocker.unblock():
        rows = Rows(open_gateway("default", "test years", **BULK_LOAD))
        made = LargeHistory(rows, request.param.archived)
        try:
            yield request.param, made
        finally:
            made.remove()
            empty_broker_tables()
            rows.gateway.connection.close()


@pytest.fixture(scope="module", params=list(STATES))
def environment(request, large_history, django_db_blocker) -> Iterator[PlanEnvironment]:
    scale, _ = large_history
    with django_db_blocker.unblock():
        made = PlanEnvironment(request.param, size=Size(few=scale.live, many=scale.live), empties=LIVE)
        try:
            yield made
        finally:
            made.close()


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("name", NAMES)
def test_statement_uses_its_index_and_reads_only_its_batch(environment, name, mode):
    plan = environment.explain(environment.internal, name, mode)

    assert not plan.read_whole, plan.text
    assert set(statement(name).header["index"].split(", ")) - {""} <= plan.indexes, plan.text
    assert plan.sorted_rows <= BATCH, plan.text
    assert plan.rows.get("job", 0) <= max_rows(name, environment.running), plan.text
    for table in ("job_payload", "archived_job", "execution"):
        assert plan.rows.get(table, 0) <= 2 * BATCH, plan.text


@pytest.mark.parametrize("environment", sorted(ACCURATE_STATES), indirect=True, scope="module")
@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("name", NAMES)
def test_statement_needs_no_planner_settings_with_accurate_statistics(environment, name, mode):
    plan = environment.explain(environment.plain, name, mode)

    assert plan.read_whole.isdisjoint({"job", "job_payload"}), plan.text
    assert plan.sorted_rows <= BATCH, plan.text
    assert plan.rows.get("job", 0) <= max_rows(name, environment.running), plan.text
    for table in ("archived_job", "execution"):
        assert plan.rows.get(table, 0) <= 2 * BATCH, plan.text


@pytest.mark.parametrize("mode", MODES)
def test_find_job_reads_one_row_for_oldest_job_and_dead_letter(environment, large_history, mode):
    _, history = large_history
    for job_id, state in ((history.oldest_id, 11), (-1, 13)):
        environment.work.params["find_job"] = {"id": job_id}
        [(found, *_)] = environment.internal.fetch("find_job", {"id": job_id})
        plan = environment.explain(environment.internal, "find_job", mode)
        assert found == state
        assert not plan.read_whole, plan.text
        assert plan.rows["archived_job"] == 1, plan.text


def test_tables_have_the_intended_size(environment, large_history):
    scale, _ = large_history
    for table in ("archived_job", "execution"):
        assert environment.rows.one(f"select count(*) from pgbroker.{table}") >= scale.archived
    assert environment.rows.one("select count(*) from pgbroker.job") >= scale.live - BATCH
