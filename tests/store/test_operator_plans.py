"""Test the query plans of statements used by actions, commands and admin pages, with default planner settings."""

from functools import partial

import pytest

from django_pgbroker import JobFilter
from django_pgbroker.domain.actions import CANCEL_JOB, REDRIVE_JOB
from django_pgbroker.operations.actions.job_selection import preview_jobs
from tests.fixtures.statistics import STATISTICS
from tests.store.plans import count_rows_read, explain
from tests.store.test_dependency_plans import fill
from tests.store.test_error_group_plans import set_session

pytestmark = [pytest.mark.drill, pytest.mark.usefixtures("without_autovacuum")]

BATCH = 20

#: Tables that stay small and may be scanned sequentially.
SMALL_TABLES = {"queue", "tenant", "job_type", "worker"}

ARCHIVED = 1_000_000
SCHEDULED, RUNNING = 11_000, 10_000


def array(*numbers):
    return "{" + ",".join(map(str, numbers)) + "}"


PENDING_IDS = array(*range(1, BATCH + 1))
MIXED_IDS = array(*range(1, BATCH // 2 + 1), *range(ARCHIVED + 1, ARCHIVED + BATCH // 2 + 1))
#: Only a few IDs, because there are few dead letters: twenty lookups would cost about as much as a full scan.
DEAD_IDS = array(*range(ARCHIVED + 3, ARCHIVED + BATCH, 4))


#: Tuples of statement name, parameters, and the maximum rows read from a large table.
STATEMENTS = [
    ("claim_one_job", {"id": 5, "lease_seconds": 60.0, "worker_id": 1}, 4),
    ("promote_one_job", {"id": SCHEDULED + 5}, 4),
    ("postpone_jobs", {"ids": PENDING_IDS, "run_at": "2100-01-01T00:00:00+00:00"}, 2 * BATCH),
    ("find_job_to_clone", {"id": 7}, 4),
    ("find_job_to_clone", {"id": ARCHIVED + 7}, 4),
    ("describe_jobs", {"ids": MIXED_IDS}, 2 * BATCH),
    ("find_existing_jobs", {"ids": MIXED_IDS}, BATCH),
    ("find_job_status", {"id": 7}, 2),
    ("find_job_status", {"id": ARCHIVED + 7}, 2),
    ("find_claims_of_worker", {"worker_id": 1, "registration": None}, 500),
    ("count_pending_types", {"batch": BATCH}, 2 * BATCH),
    ("find_due_jobs", {"queues": "{default}", "head": BATCH, "bound": BATCH, "watched": "{5,900}"}, 4 * BATCH),
    ("summarize_claims", {"bound": BATCH, "since": "2020-01-01T00:00:00+00:00"}, BATCH),
    ("find_moving_queues", {"since": "2020-01-01T00:00:00+00:00"}, BATCH),
    ("find_unstarted_jobs", {"ids": MIXED_IDS, "seconds": 60.0}, 2 * BATCH),
    ("describe_followers", {"id": 5, "bound": BATCH}, 2 * BATCH),
    ("find_interrupted_jobs", {"least": 0, "bound": BATCH}, 500 + 2 * BATCH),
    ("find_long_jobs", {"timeout_seconds": 60, "seconds": 3600.0}, 500),
    ("find_live_members", {"group_id": 7}, 500),
    ("find_first_members", {"group_id": 7, "most": 5}, 10),
    ("find_failed_members", {"group_ids": "{7,8}", "after": 0, "rows": 5, "finished_before": None}, 5),
    ("count_open_members", {"group_id": 7, "most": 5}, 5),
    ("count_group_members", {"ids": "{7,8}", "most": 5}, 20),
    ("count_group_jobs", {"ids": "{7,8}", "most": 5, "groups": 5}, 40),
    ("find_nested_groups", {"group_id": 1, "most": 20}, 120),
    ("find_nested_members", {"group_id": 1, "groups": 20, "open": 5, "dead": 5}, 120),
    ("find_run_groups", {"id": 7, "name": "g7", "tenant": None}, 6),
    ("read_edges", {"ids": "{15001,15002,3}", "group_ids": "{7}", "most": 10, "total": None}, 80),
    ("sample_members", {"group_ids": "{7}", "per_end": 5, "most": 100}, 100),
    ("discard_jobs", {"ids": DEAD_IDS, "actor": "ada", "reason": None}, 2 * BATCH),
    ("edit_dead_letter", {"id": ARCHIVED + 3, "arguments": "{}", "version": 1}, 4),
    ("edit_payload", {"id": 5, "arguments": "{}", "version": 1}, 4),
    ("find_cutoff", {}, 1),
    ("find_bulk_progress", {"target": '{"bulk": 7}'}, 20),
]  # fmt: skip


@pytest.fixture(params=STATISTICS)
def filled(request, rows):
    """Add running jobs, scheduled jobs, group deltas, audit entries and a worker to the dependency test data."""
    fill(rows)
    rows.run(
        "update pgbroker.job set state = 1, lease_token = id, worker_id = 1 + id %% 5, leased_at = now(),"
        " started_at = now() - interval '2 h', timeout_seconds = 60,"
        " lease_expires_at = now() + interval '1 h' where id between %s and %s",
        RUNNING + 1, RUNNING + 500,
    )  # fmt: skip
    rows.run(
        "update pgbroker.job set state = 2, available_at = now() + interval '1 h' where id between %s and %s",
        SCHEDULED + 1, SCHEDULED + 1_000,
    )  # fmt: skip
    rows.run(
        "insert into pgbroker.run_group_delta (run_group_id) select 1 + n %% 2000 from generate_series(1, 20000) n"
    )
    rows.run(
        "insert into pgbroker.audit_entry (actor, source, action, target, after, count)"
        " select 'ada', 'code', 'job.cancel', jsonb_build_object('bulk', n / 10), '{\"reached\": 5}', 10"
        " from generate_series(1, 20000) as n"
    )
    # Flush the GIN pending list, as vacuum would. Reading it costs nearly as much as scanning a table of this size.
    rows.run("select gin_clean_pending_list('pgbroker.audit_entry_target')")
    rows.run(
        "insert into pgbroker.worker (name, hostname, process_id, version, queues, job_type_ids, concurrency,"
        " heartbeat_seconds, heartbeat_at) select 'w', 'h', 1, '1', '{}', array_agg(id), 1, 12, now()"
        " from pgbroker.job_type"
    )
    rows.run("insert into pgbroker.stat_minute values (date_trunc('minute', now()), 1, 1, 1, 1, 0, 0, 1, 0, 0)")
    STATISTICS[request.param]()
    return rows


@pytest.mark.parametrize("mode", ["force_custom_plan", "force_generic_plan"])
def test_operator_statements_read_few_rows(gateway, filled, mode):
    set_session(gateway, mode, as_caller=True)
    wrong = []
    for name, params, max_rows in STATEMENTS:
        plan = explain(gateway, name, params)
        touched = {table: count for table, count in plan.rows.items() if count > max_rows and table not in SMALL_TABLES}
        if touched:
            wrong.append((name, params, touched, plan.read_whole, plan.indexes))
    assert not wrong, wrong


@pytest.mark.parametrize(
    ("action", "states", "table"),
    [(CANCEL_JOB, ["pending"], "job"), (REDRIVE_JOB, ["dead"], "archived_job"),
     (REDRIVE_JOB, ["cancelled", "dead"], "archived_job")],
)  # fmt: skip
def test_a_bulk_action_reads_a_window_in_order(filled, action, states, table):
    count = partial(preview_jobs, action, JobFilter(states=states, queue="default"), most=5, rows=BATCH)
    assert 0 < count_rows_read(table, count) <= 50 * BATCH


def test_each_statement_has_something_to_find(gateway, filled):
    """Otherwise the plan checks above would pass trivially."""
    for name, params, _ in STATEMENTS:
        with gateway.connection.transaction(force_rollback=True):
            assert gateway.send(name, params).rowcount, name
