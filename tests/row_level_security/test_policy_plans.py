"""Under row-level security, the statements that run for every job keep their plans."""

import pytest

from tests.query_plans.test_hot_path import HOT_PATH, MAX_ROWS, environment

__all__ = ["environment"]

pytestmark = [pytest.mark.oldest, pytest.mark.slow]

CALLS = "select coalesce(sum(calls), 0) from pg_stat_xact_user_functions where funcname ~ %s"


@pytest.mark.parametrize("mode", ["custom", "generic"])
@pytest.mark.parametrize("name", HOT_PATH)
def test_a_worker_uses_the_same_indexes_and_looks_up_no_tenant(applied_roles, environment, name, mode):
    client = environment.internal.connection
    plain = environment.explain(environment.internal, name, mode)
    with client.transaction(force_rollback=True):
        client.execute(f"set local track_functions = pl; set local role {applied_roles.user('worker')}", prepare=False)
        plan = environment.explain(environment.internal, name, mode)
        assert client.execute(CALLS, ["^(active_|may_link_|sees_(?!all))"]).fetchone() == (0,)
        assert client.execute(CALLS, ["sees_all"]).fetchone() > (0,)

    assert "sees_all_tenants" not in plan.text, "It is evaluated for each row."
    assert (plan.indexes, plan.read_whole) == (plain.indexes, plain.read_whole)
    assert sum(plan.rows.values()) <= MAX_ROWS, plan.text
