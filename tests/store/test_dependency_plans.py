"""Test the query plans of dependency and run group statements with many dependencies."""

from collections import defaultdict
from typing import Any

import pytest

from django_pgbroker.store.statement import statement
from tests.fixtures.statistics import STATISTICS
from tests.store.jobs import JobRows
from tests.store.plans import explain
from tests.store.test_error_group_plans import set_session

pytestmark = [pytest.mark.drill, pytest.mark.usefixtures("without_autovacuum")]

COUNT = 30_000

TABLES = ("job", "job_payload", "job_dependency", "job_name", "run_group", "signal", "archived_job", "parent_ending")

LINKS = {
    "edges": '[{"child_id": 99999, "tenant": "default", "job_id": 1, "is_satisfied": false, "on_failure": 0}]',
    "names": '[{"job_id": 99999, "tenant": "default", "name": "a new key"}]',
    "member_of": "{7}",
    "failed_job_ids": "{1}",
    "failed_group_ids": "{}",
}

#: Statements that only maintenance tasks run, on connections with sorts disabled.
MAINTENANCE_ONLY = {
    "try_lock_parents", "find_missed_signals", "find_resolvable_edges", "resolve_edge", "reject_edge",
    "lock_overdue_groups", "lock_waiting_members", "has_waiting_members",
}  # fmt: skip

#: Tuples of statement name, parameters, and the maximum rows read from a large table.
STATEMENTS: list[tuple[str, dict[str, Any], int]] = [
    ("link_jobs", LINKS, 0),
    ("find_named_parents",
        {
            "tenant": "default", "kinds": "{2,2,3,4}", "names": '{"n7","n9","k8","g9"}',
            "groups": '{NULL,"g9",NULL,NULL}', "group_id": 7,
        },
        8,
    ),
    ("lock_parents", {"job_ids": "{1,2,3}", "group_ids": "{8,9}", "group_id": 7}, 8),
    ("try_lock_parents", {"job_ids": "{1,2,3}", "group_ids": "{8,9}"}, 8),
    ("find_parents",
        {"job_ids": "{1,2,1000001}", "group_ids": "{8,9}", "signals": '{"s1","other"}', "tenant": "default"}, 12,
    ),
    ("find_run_group", {"id": 7, "tenant": None, "name": None}, 2),
    ("find_run_group", {"id": None, "tenant": "default", "name": "g7"}, 2),
    ("begin_seal", {"ids": "{7}", "reason": None, "is_cancel": False}, 4),
    ("mark_cancelled", {"ids": "{7}", "is_cancelled": True, "states": "{0}"}, 4),
    ("require_all_members", {"ids": "{7}"}, 4),
    ("seal_run_groups", {"ids": "{7}", "reason": None, "is_cancel": False}, 4),
    ("find_cycle",
        {"job_id": None, "group_id": 7, "target_job_ids": "{1,2}", "target_group_ids": "{9}"}, 40,
    ),
    ("find_signal_edges", {"tenant_id": 1, "name": "s1", "batch": 100}, 100),
    ("find_edges_of_sent_signals", {"tenant": "default", "names": '{"s1","other"}', "batch": 100}, 110),
    ("find_missed_signals", {"after_tenant_id": 0, "after_name": "", "names": 20, "batch": 10}, 400),
    ("find_awaited_signals", {"after_tenant_id": 0, "after_name": "", "names": 20, "most": 1000}, 800),
    ("satisfy_edges", {"ids": "{1,2,3,4,5}"}, 40),
    ("find_resolvable_edges", {"after": 0, "batch": 50}, 400),
    ("resolve_edge", {"id": 12_003, "job_id": 3, "run_group_id": None, "has_ended": True}, 12),
    ("resolve_edge", {"id": 12_003, "job_id": None, "run_group_id": 3, "has_ended": True}, 12),
    ("reject_edge", {"id": 12_003, "reason": "cyclic"}, 6),
    ("lock_overdue_groups", {"batch": 10}, 20),
    ("lock_waiting_members", {"group_id": 7, "batch": 10}, 40),
    ("has_waiting_members", {"group_id": 7}, 40),
    ("find_signals_of_job", {"id": 15_002}, 10),
    ("find_parent_results", {"id": 15_001, "group_id": None, "most": 100}, 400),
    ("find_parent_results", {"id": None, "group_id": 7, "most": 100}, 400),
]  # fmt: skip


def fill(rows):
    """Create jobs, groups, names and signals. Half of the jobs get dependencies of various kinds."""
    job_rows = JobRows(rows)
    job_rows.fill(COUNT)
    rows.run("update pgbroker.job set run_group_id = 1 + id %% 2000 where id %% 2 = 0")
    rows.run("update pgbroker.job set state = 3, unmet = 1 where id > 15000")
    rows.run(
        "insert into pgbroker.run_group (tenant_id, name, seal_by, parent_id, sealed_at)"
        " select 1, 'g' || n, now() + (n - 5) * interval '1 s', nullif(n / 100, 0),"
        "  case when n %% 3 = 0 then now() end from generate_series(1, 2000) as n"
    )
    rows.run(
        "insert into pgbroker.job_dependency ("
        "  job_id, depends_on_job_id, depends_on_group_id, signal, wanted, is_deferred, tenant_id, deadline_at)"
        " select id, case id %% 4 when 0 then id - 15000 end, case id %% 4 when 1 then 1 + id %% 2000 end,"
        "  case id %% 4 when 2 then 's' || id %% 500 end,"
        "  case id %% 12 when 3 then jsonb_build_object('kind', 'job', 'key', 'w' || id)"
        "   when 7 then jsonb_build_object('kind', 'job', 'group', 'g' || id %% 2000, 'name', 'w' || id)"
        "   when 11 then jsonb_build_object('kind', 'group', 'name', 'w' || id) end, id %% 4 = 3, 1,"
        "  now() + interval '1 day'"
        " from pgbroker.job where id > 15000 order by id"
    )
    rows.run(
        "insert into pgbroker.job_name (tenant_id, run_group_id, name, job_id)"
        " select 1, 1 + id %% 2000, 'n' || id, id from pgbroker.job where id %% 2 = 0"
        " union all select 1, null, 'k' || id, id from pgbroker.job where id %% 2 = 0"
    )
    rows.run(
        "insert into pgbroker.signal (tenant_id, name)"
        " select 1, case when n > 10 then 'x' else 's' end || n from generate_series(1, 5000) as n"
    )
    rows.run(
        "insert into pgbroker.archived_job (id, tenant_id, queue_id, job_type_id, created_at, available_at,"
        "  finished_at, state, priority, attempt, max_attempts, deaths, interruptions, version, arguments,"
        " run_group_id)"
        " select 1000000 + n, 1, %s, %s, now(), now(), now() - interval '1 min', 10 + n %% 4, 0, 1, 3, 0, 0, 1, '{}',"
        "  case when n %% 2 = 0 then 1 + n / 2 %% 2000 end"
        " from generate_series(1, 20000) as n",
        job_rows.queue, job_rows.job_type,
    )  # fmt: skip


@pytest.fixture(params=STATISTICS)
def filled(request, rows):
    fill(rows)
    STATISTICS[request.param]()
    return rows


@pytest.mark.parametrize("mode", ["force_custom_plan", "force_generic_plan"])
@pytest.mark.parametrize("as_caller", [True, False])
def test_statements_use_their_indexes_and_read_few_rows(gateway, filled, mode, as_caller):
    """Enqueue statements run on the caller's connection, which doesn't have the internal planner settings."""
    set_session(gateway, mode, as_caller)
    wrong, used = [], defaultdict(set)
    for name, params, max_rows in STATEMENTS:
        if as_caller and name in MAINTENANCE_ONLY:
            continue
        plan = explain(gateway, name, params)
        used[name] |= plan.indexes
        touched = {table: count for table, count in plan.rows.items() if table in TABLES and count > max_rows}
        read_whole = plan.read_whole - {"archived_job"}  # empty partitions may be scanned sequentially
        if touched or read_whole or plan.blocks > 4 * max_rows + 250:
            wrong.append((name, touched, read_whole, plan.blocks))
    assert not wrong, wrong
    if not as_caller:  # the caller's connection may scan small tables sequentially
        for name, indexes in used.items():
            assert set(filter(None, statement(name).header["index"].split(", "))) <= indexes, (name, indexes)
