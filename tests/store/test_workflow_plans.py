"""Test the custom and generic query plans of workflow maintenance statements with many blocked jobs."""

from collections.abc import Iterator

import pytest

from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.statement import statement
from tests.fixtures.database import empty_broker_tables
from tests.fixtures.statistics import STATISTICS, analyse_broker_tables, reset_statistics
from tests.maintenance.rows import Rows
from tests.store.jobs import JobRows
from tests.store.plans import explain

# The django_db mark is needed to create the test database. A module-scoped fixture alone doesn't trigger that.
pytestmark = [pytest.mark.drill, pytest.mark.django_db, pytest.mark.usefixtures("without_autovacuum")]

BATCH = 100
JOBS = 100_000

#: Jobs 1 to 1,000 are pending and the next 1,000 are dead. Each later job is blocked by one of those 2,000.
PARENTS, DEAD = 1_000, 1_000

FILL = """
insert into pgbroker.job (id, tenant_id, queue_id, job_type_id, state, created_at, available_at, claim_order, unmet)
overriding system value
select number, {tenant}, {queue}, {job_type}, case when number <= 1000 then 0 else 3 end, now(), now(), now(),
    (number > 1000)::int
from generate_series(1, {jobs}) as number where number <= 1000 or number > 2000;
insert into pgbroker.job_payload (job_id, arguments) select id, '{{}}' from pgbroker.job;
insert into pgbroker.archived_job (
    id, tenant_id, queue_id, job_type_id, created_at, available_at, finished_at, state, priority, attempt, max_attempts,
    deaths, interruptions, version, arguments, run_group_id
)
select number, {tenant}, {queue}, {job_type}, now(), now(), now(), case when number <= 2000 then 13 else 11 end, 0, 1,
    3, 0, 0, 1, '{{}}'::jsonb, 1 + number %% 1000
from generate_series(1001, 2000) as number
union all
select number, {tenant}, {queue}, {job_type}, now(), now(), now(), 11, 0, 1, 3, 0, 0, 1, '{{}}'::jsonb, null
from generate_series(200001, 220000) as number;
insert into pgbroker.run_group (created_at, ended_at, id, tenant_id, name, sealed_at)
overriding system value
select now() - interval '90 days', now() - interval '90 days', number, {tenant}, 'g' || number, now()
from generate_series(1, 1000) as number;
insert into pgbroker.job_dependency (created_at, job_id, depends_on_job_id, deadline_at)
select now() - interval '90 days', number, 1 + number %% 2000,
    case when number %% 50 = 0 then now() + (number %% 3 - 1) * interval '1 day' end
from generate_series(2001, {jobs}) as number;
insert into pgbroker.job_dependency (job_id, depends_on_group_id)
select number, 1 + number %% 1000 from generate_series(2001, {jobs}) as number where number %% 10 = 0;
insert into pgbroker.job_dependency (job_id, signal, deadline_seconds)
select number, 's', 60 from generate_series(2001, {jobs}) as number where number %% 50 = 0;
insert into pgbroker.parent_ending (job_id) select id from pgbroker.archived_job where state = 13;
insert into pgbroker.parent_ending (run_group_id) select id from pgbroker.run_group;
insert into pgbroker.run_group_delta (run_group_id, completed)
select 1 + number %% 1000, 1 from generate_series(1, {jobs}) as number;
insert into pgbroker.job_name (tenant_id, name, job_id) select {tenant}, 'n' || id, id from pgbroker.job;
insert into pgbroker.signal (tenant_id, name) select {tenant}, 's' || number from generate_series(1, {jobs}) as number;
insert into pgbroker.schedule (tenant_id, name, definition, counts_from)
select {tenant}, 's' || number, '{{}}', now() from generate_series(1, 1000) as number;
insert into pgbroker.schedule_run (schedule_id, scheduled_for, created_at, job_id, run_group_id)
select id, now() - number * interval '1 hour', now() - interval '90 days',
    case when number %% 2 = 0 then 100000 + number end, case when number %% 2 = 1 then number end
from generate_series(100, 1, -1) as number cross join pgbroker.schedule;
"""


def array(values) -> str:
    return "{" + ",".join(str(each) for each in values) + "}"


DEAD_IDS = array(range(1_001, 1_001 + BATCH))
LIVE_IDS = array(range(1, BATCH + 1))
BLOCKED_IDS = array(range(50_001, 50_001 + BATCH))
CANCELLED_IDS = array(range(200_001, 200_001 + BATCH))
SOME = {
    "notices": LIVE_IDS,
    "told_to": array([0] * BATCH),
    "opens": array(["t"] * BATCH),
    "fails": array(["t"] * BATCH),
}

PARAMS = {
    "lock_dependency_updates": {"after": 0, "batch": BATCH},
    "lock_dependency_updates_of": {"job_ids": DEAD_IDS, "group_ids": LIVE_IDS, "batch": BATCH},
    "try_lock_archived_parents": {"ids": DEAD_IDS},
    "find_parent_states": {"ids": array([*range(1, 51), *range(1_001, 1_051)])},
    "try_lock_parent_groups": {"ids": LIVE_IDS},
    "find_existing_groups": {"ids": LIVE_IDS},
    "find_edges_of_jobs": {**SOME, "parents": DEAD_IDS, "batch": BATCH},
    "find_edges_of_groups": {**SOME, "parents": LIVE_IDS, "batch": BATCH},
    "find_unstarted_deadlines": {"after": 0, "batch": BATCH},
    "start_deadlines": {"ids": BLOCKED_IDS, "reason": "late"},
    "find_late_edges": {"batch": BATCH},
    "close_late_edges": {"ids": BLOCKED_IDS, "reason": "late"},
    "lock_blocked_jobs": {"ids": BLOCKED_IDS},
    "find_blocked_jobs": {"ids": BLOCKED_IDS},
    "lock_edges": {"ids": BLOCKED_IDS},
    "mark_edges": {
        "ids": BLOCKED_IDS, "satisfied": array(["t"] * BATCH), "failed": array(["f"] * BATCH),
        "reasons": array(["NULL"] * BATCH),
    },
    "decrement_unmet": {"ids": BLOCKED_IDS, "counts": array([1] * BATCH)},
    "cancel_dependents": {
        "ids": BLOCKED_IDS, "culprits": array([7] * BATCH), "reasons": array(["why"] * BATCH),
    },
    "finish_dependency_updates": {"done": LIVE_IDS, "ids": array(range(500, 600)), "told_to": array([5] * BATCH)},
    "add_missing_dependency_updates": {"ids": BLOCKED_IDS, "again": False},
    "lock_cancelled_jobs": {"ids": CANCELLED_IDS},
    "find_cancelled_jobs": {"ids": CANCELLED_IDS},
    "find_open_parents": {"ids": BLOCKED_IDS},
    "lock_parent_jobs": {"ids": LIVE_IDS},
    "try_lock_parent_jobs": {"ids": LIVE_IDS},
    "lock_parent_groups": {"ids": LIVE_IDS},
    "lock_restorable_jobs": {"ids": CANCELLED_IDS},
    "forget_failed_edges": {"ids": CANCELLED_IDS},
    "find_resumed_work": {"ids": "{1001}"},
    "find_handled_groups": {"ids": LIVE_IDS},
    "redrive_jobs": {
        "ids": CANCELLED_IDS, "keep_attempts": False, "timeout_seconds": 60, "is_revival": True, "at_most_once": "{}",
    },
    "release_blocked_jobs": {"ids": BLOCKED_IDS, "reason": "released"},
    "lock_groups": {"ids": LIVE_IDS},
    "aggregate_groups": {"ids": LIVE_IDS, "batch": BATCH},
    "find_root_causes": {"group_ids": "{1}", "job_ids": "{1001}", "most": 1_000},
    "set_group_states": {
        "ids": LIVE_IDS, "states": array([1] * BATCH), "ended": array(["t"] * BATCH),
        "culprits": array(["NULL"] * BATCH), "reasons": array(["NULL"] * BATCH),
    },
    "find_uncounted_groups": {"after": 0, "batch": BATCH},
    "find_blocked_window": {"after": 0, "batch": BATCH},
    "recount_blocked_jobs": {"ids": BLOCKED_IDS},
    "find_stalled_groups": {"after": 0, "batch": BATCH},
    "prune_edges": {"after": 0, "days": 30, "batch": BATCH},
    "prune_job_names": {"after": 0, "days": 30, "batch": BATCH},
    "prune_signals": {"after": 0, "days": 30, "batch": BATCH},
    "prune_run_groups": {"after": 0, "days": 30, "batch": BATCH},
    "prune_schedule_runs": {"after": 0, "days": 30, "kept": 10, "batch": BATCH},
}  # fmt: skip


@pytest.fixture(scope="module", params=["analysed while empty", *STATISTICS])
def gateway(request, django_db_setup, django_db_blocker) -> Iterator[object]:
    with django_db_blocker.unblock():
        empty_broker_tables()
        reset_statistics()
        rows = Rows(open_gateway("default", "test rows", statement_timeout="0", enable_seqscan="on"))
        job_rows = JobRows(rows)
        if request.param == "analysed while empty":
            analyse_broker_tables()
        for each in FILL.format(
            tenant=rows.one("select min(id) from pgbroker.tenant"),
            queue=job_rows.queue,
            job_type=job_rows.job_type,
            jobs=JOBS,
        ).split(";\n"):
            rows.run(each)
        if request.param in STATISTICS:
            STATISTICS[request.param]()
        opened = open_gateway("default", "test plans")
        yield opened
        opened.connection.close()
        rows.gateway.connection.close()
        empty_broker_tables()
        reset_statistics()


@pytest.mark.parametrize("mode", ["custom", "generic"])
@pytest.mark.parametrize("name", PARAMS)
def test_statement_uses_its_index_and_reads_only_its_batch(gateway, name, mode):
    gateway.connection.execute(f"set plan_cache_mode = force_{mode}_plan")

    plan = explain(gateway, name, PARAMS[name])

    assert not plan.read_whole, plan.text
    assert set(statement(name).header["index"].split(", ")) <= plan.indexes, plan.text
    for table, touched in plan.rows.items():
        assert touched <= 12 * BATCH, f"{table}: {touched}: {plan.text}"
    assert plan.blocks <= 60 * BATCH, plan.text
