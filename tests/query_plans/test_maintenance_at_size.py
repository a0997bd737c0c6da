"""Test maintenance query plans with a million live jobs, 200,000 in each state. Run with ``make drill``."""

from collections.abc import Iterator

import pytest

from django_pgbroker.runtime.db.connections import open_gateway
from tests.fixtures.statistics import reset_statistics
from tests.maintenance import plans
from tests.maintenance.rows import Rows
from tests.store.plan_environment import BULK_LOAD, PLAIN

pytestmark = [pytest.mark.drill, pytest.mark.usefixtures("without_autovacuum")]

JOBS_A_STATE = 200_000


@pytest.fixture
def bulk_rows(broker_database) -> Iterator[Rows]:
    opened = open_gateway("default", "test rows", **PLAIN, **BULK_LOAD)
    yield Rows(opened)
    opened.connection.close()


@pytest.mark.parametrize("state", plans.STATES, ids=lambda state: state.__name__)
def test_maintenance_statements_use_their_indexes_with_a_million_jobs(gateway, bulk_rows, state):
    reset_statistics()
    state(bulk_rows, JOBS_A_STATE // 4 if state is plans.many else JOBS_A_STATE)
    assert bulk_rows.one("select count(*) from pgbroker.job") >= 5 * JOBS_A_STATE
    plans.check_statements(gateway)
