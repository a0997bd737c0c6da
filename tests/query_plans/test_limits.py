"""The statements for limits and fair queues read an amount proportional to their batch, whatever the statistics say."""

import pytest

from tests.fixtures.statistics import analyse_broker_tables
from tests.store.plan_environment import PlanEnvironment
from tests.store.plans import prepare, run_and_explain
from tests.store.statistics import ACCURATE_STATES, BATCH, STATES, Size

JOBS = 30_000

# A good plan reads each row of its batch a few times, and a bad plan reads thousands of jobs or keys.
MAX_ROWS = 30 * BATCH

BOUNDS = {"floor": 1.0, "tenant_floors": '{"1": 2}', "job_ids": "{1,2,3}"}

SETUP = """
truncate pgbroker.job_limit, pgbroker.limit_job_type, pgbroker.limit_key restart identity;
insert into pgbroker.job_limit (name, kind, scope, maximum, per_seconds, burst)
values ('slots', 1, 1, 2, null, null), ('rate', 2, 1, 1, 60, 20);
insert into pgbroker.limit_job_type (limit_id, job_type_id, key_pattern, key_arguments, defaults, cost, is_per_tenant)
select id, {job_type}, '', '[]', '{{}}', 1, kind = 1 from pgbroker.job_limit;
insert into pgbroker.limit_key (id, key) select number, '' from generate_series(1, 10000) as number;
update pgbroker.limit_key set limit_id = 2, tokens = 20 where id = 11;
update pgbroker.job
set tenant_id = case when id % 100 = 0 then 2 + id / 100 % 50 else 1 end,
    fair_tenant_id = case when id % 100 = 0 then 2 + id / 100 % 50 else 1 end,
    sequence_id = case when id % 3 = 0 then 1 + id % 10 end
where state = 0;
update pgbroker.job set state = 4, parked_reason = 1, parked_on = 11 + id % 5 where state = 0 and id % 4 = 1;
"""

CHUNKS = """
insert into pgbroker.limit_job_type (limit_id, job_type_id, key_pattern, key_arguments, defaults, cost, is_per_tenant)
select distinct -job_type_id, job_type_id, '', '[]'::jsonb, '{}'::jsonb, 0, true from pgbroker.limit_job_type
"""


@pytest.fixture(
    scope="module",
    params=[
        pytest.param(
            name, marks=[pytest.mark.slow, pytest.mark.oldest] if name in ACCURATE_STATES else pytest.mark.drill
        )
        for name in STATES
    ],
)
def environment(request, django_db_setup, django_db_blocker):
    with django_db_blocker.unblock():
        environment = PlanEnvironment(request.param, size=Size(JOBS, JOBS))
        connection = environment.rows.gateway.connection
        connection.execute(SETUP.format(job_type=environment.tables.job_rows.job_type), prepare=False)
        if request.param in ACCURATE_STATES:
            analyse_broker_tables()
        yield environment
        connection.execute("truncate pgbroker.job_limit, pgbroker.limit_job_type, pgbroker.limit_key")
        environment.close()


@pytest.mark.parametrize("mode", ["custom", "generic"])
@pytest.mark.parametrize(
    "claim", ["claim_jobs", "claim_fair_jobs", "claim_jobs_from_bound", "claim_fair_jobs_from_bounds"]
)
def test_rows_read_are_bounded_by_the_batch(environment, claim, mode):
    gateway = environment.internal
    params = {
        **environment.work.params["claim_jobs"], "after_tenant": 7, "phase": 0.5, "after": 0,
        "key_ids": "{1,2,11,12}", "queue_ids": f"{{{environment.tables.job_rows.queue}}}", "idle_seconds": 0.0,
        "unused_ids": "{13}", "starts_at": 0.0, "ends_at": 1.0, "most": 10, "due_from": 0.0, **BOUNDS,
        "is_bounded": "bound" in claim, "due_seconds": 1.0, "takes_first": True,
        **{name: environment.work.params["acknowledge_jobs"][name] for name in ("ids", "tokens")},
    }  # fmt: skip
    cycle = [
        "claim_only_job", "lock_freed_keys", "claim_successors",
        "line_up_tenants", "wake_parked_jobs", "find_skipped_jobs", claim, "lock_job_keys", "check_turns", "admit_jobs",
        "save_turns", "line_up_tenants",
        "claim_followers", "wake_parked_jobs", "read_poll_status", "find_awaited_keys", "wake_misplaced_jobs",
        "prune_limit_keys", "record_timeouts", "list_unused_tokens", "lock_freed_keys", "return_tokens",
    ]  # fmt: skip
    gateway.connection.execute(f"set plan_cache_mode = force_{mode}_plan")

    with gateway.connection.transaction(force_rollback=True):
        for name in cycle:
            prepare(gateway, name)
            plan = run_and_explain(gateway, name, params)
            gateway.connection.execute(f"deallocate {name}", prepare=False)
            assert sum(plan.rows.values()) <= MAX_ROWS, (name, plan.rows, plan.indexes)
        [(parked,)] = gateway.connection.execute(
            "select count(*) from pgbroker.job where parked_on not between 11 and 15"
        )
        [(refunded,)] = gateway.connection.execute("select current_setting('pgbroker.unused_keys')::bigint[]")

    assert parked > 0
    assert refunded


@pytest.mark.parametrize("mode", ["custom", "generic"])
def test_gathering_a_chunk_reads_an_amount_proportional_to_its_size(environment, mode):
    gateway = environment.internal
    params = {
        **environment.work.params["claim_jobs"], "size": BATCH, "wait_seconds": 0.0, "is_bounded": False,
        "seconds": "{1}", **{name: environment.work.params["acknowledge_jobs"][name] for name in ("ids", "tokens")},
    }  # fmt: skip
    gateway.connection.execute(f"set plan_cache_mode = force_{mode}_plan")

    with gateway.connection.transaction(force_rollback=True):
        gateway.connection.execute(CHUNKS, prepare=False)
        for name in ("pause_limit_keys", "claim_jobs", "lock_job_keys", "gather_chunk", "admit_jobs"):
            prepare(gateway, name)
            plan = run_and_explain(gateway, name, params)
            gateway.connection.execute(f"deallocate {name}", prepare=False)
            assert sum(plan.rows.values()) <= MAX_ROWS, (name, plan.rows, plan.indexes)
        [(chunk,)] = gateway.connection.execute("select current_setting('pgbroker.chunk')::bigint[]")

    assert len(chunk) > 1
