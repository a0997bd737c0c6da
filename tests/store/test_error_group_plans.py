"""Test the query plans of error group statements with many dead letters."""

import re
from functools import partial

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext

from django_pgbroker import JobFilter
from django_pgbroker.domain.actions import REDRIVE_JOB
from django_pgbroker.domain.failures.error_filter import ErrorFilter
from django_pgbroker.domain.states import JobState
from django_pgbroker.operations.actions.job_matcher import JobMatcher, Preview
from django_pgbroker.operations.actions.job_selection import preview_jobs
from django_pgbroker.operations.failures.error_groups import COUNTED_MEMBERS, find_error, list_errors
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.failures.error_groups import aggregate_error_deltas
from tests.fixtures.statistics import STATISTICS, analyse_broker_tables
from tests.store.jobs import JobRows
from tests.store.plans import count_rows_read, explain

pytestmark = [pytest.mark.drill, pytest.mark.usefixtures("without_autovacuum")]

GROUPS = 50
BATCH = 100


def add_dead_letters(rows, count):
    """Insert dead letters spread evenly over the error groups, with their group and member rows."""
    queue, job_type = rows.queue(), rows.job_type()
    rows.run(
        """
        with made as (
            insert into pgbroker.archived_job (
                id, tenant_id, queue_id, job_type_id, created_at, available_at, finished_at, state, priority, attempt,
                max_attempts, deaths, interruptions, version, arguments, error_class, error_message, fingerprint
            )
            select id, (select min(id) from pgbroker.tenant), %s, %s, now() - interval '2 min',
                   now() - interval '2 min', now() - interval '1 min', 13, 0, 3, 3, 0, 0, 1, '{"order_id": 7}',
                   'shop.CardRefused', repeat('the bank refused ', 10), 1 + id %% %s
            from generate_series(1, %s) as id
            returning fingerprint
        ),
        grouped as (
            insert into pgbroker.error_group (
                fingerprint, error_class, message, traceback, first_seen_at, last_seen_at, last_job_id, seen_count,
                dead_count
            )
            select fingerprint, 'shop.CardRefused', 'refused', repeat('x', 5000), now(), now(), 1, count(*), count(*)
            from made group by 1
        )
        insert into pgbroker.error_group_member (
            fingerprint, tenant_id, queue_id, job_type_id, last_seen_at, seen_count, dead_count
        )
        select fingerprint, (select min(id) from pgbroker.tenant), %s, %s, now(), count(*), count(*)
        from made
        group by 1
        """,
        queue, job_type, GROUPS, count, queue, job_type,
    )  # fmt: skip


SIZES = [pytest.param(40_000, id="few"), pytest.param(1_000_000, id="a million")]

each_size = pytest.mark.parametrize("count", SIZES)
each_statistics = pytest.mark.parametrize("statistics", STATISTICS)
each_mode = pytest.mark.parametrize("mode", ["force_custom_plan", "force_generic_plan"])


def set_session(gateway, mode, as_caller):
    """Set the plan cache mode. With ``as_caller``, also undo the internal planner settings, as for actions."""
    gateway.connection.execute(f"set plan_cache_mode = {mode}")
    if as_caller:
        for name in ("enable_seqscan", "enable_sort", "enable_bitmapscan", "enable_hashjoin", "enable_mergejoin"):
            gateway.connection.execute(f"reset {name}")
            gateway.connection.execute(f"set {name} = on")


@each_size
@each_statistics
def test_actions_on_error_group_read_only_its_rows(rows, count, statistics):
    add_dead_letters(rows, count)
    STATISTICS[statistics]()
    mine = count // GROUPS
    for job_filter in (JobFilter(fingerprint=7), JobFilter(fingerprint=7, queue="default", error="bank")):
        preview, _matches = preview_jobs(REDRIVE_JOB, job_filter)
        assert 0 < count_rows_read("archived_job", partial(preview_jobs, REDRIVE_JOB, job_filter)) <= mine
        windows = JobMatcher(Preview(preview.job_filter, preview.cutoff), "default").find_oldest(count // 2)
        assert 0 < count_rows_read("archived_job", partial(list, windows)) <= mine


@each_size
@each_statistics
@each_mode
def test_aggregating_error_deltas_reads_only_the_batch(gateway, rows, count, statistics, mode):
    add_dead_letters(rows, count)
    rows.run(
        """
        insert into pgbroker.error_delta (
            fingerprint, tenant_id, queue_id, job_type_id, seen, died, occurred_at, job_id, lease_token
        )
        select 1 + n %% 50, 1, 1, 1, 1, n %% 2, now() - interval '1 min', n, n from generate_series(1, 20000) as n
        """
    )
    STATISTICS[statistics]()
    set_session(gateway, mode, as_caller=False)
    held = explain(gateway, "lock_error_deltas", {"batch": BATCH, "held": "{}"})
    assert held.rows == {"error_delta": BATCH}, held.text
    with gateway.transaction():
        ids = [delta_id for delta_id, _ in gateway.fetch("lock_error_deltas", {"batch": BATCH, "held": "{}"})]
        locked = explain(gateway, "lock_error_groups", {"fingerprints": ids_text(range(1, GROUPS + 1))})
        assert locked.rows["error_group"] <= 2 * GROUPS, locked.text
        gateway.connection.execute("savepoint before")
        plan = explain(gateway, "aggregate_error_deltas", {"ids": ids_text(ids), "sample_seconds": 3600.0})
    assert plan.rows["error_delta"] == BATCH, plan.text
    # Each group probes one execution partition and finds no rows.
    assert plan.rows.get("execution", 0) == 0, plan.text
    assert not plan.read_whole, plan.text
    with gateway.transaction():
        assert aggregate_error_deltas(gateway, BATCH) == BATCH
    assert explain(gateway, "prune_error_groups", {"days": 90, "batch": BATCH}).rows.get("error_group", 0) == 0


@each_statistics
@each_mode
@pytest.mark.parametrize("by", ["fingerprint", "tenant_id"])
def test_aggregation_cost_is_linear_in_groups_and_members(gateway, rows, statistics, mode, by):
    other = {"fingerprint": "tenant_id", "tenant_id": "fingerprint"}[by]
    for job_id in (1, 2):  # first new rows, then existing ones
        rows.run(
            f"insert into pgbroker.error_delta ({by}, {other}, queue_id, job_type_id, seen, died, occurred_at, job_id,"
            " lease_token) select n, 1, 1, 1, 1, 1, now(), %s, n from generate_series(1, 500) as n",
            job_id,
        )
        STATISTICS[statistics]()
        set_session(gateway, mode, as_caller=False)
        found = rows.gateway.connection.execute("select id from pgbroker.error_delta").fetchall()
        params = {"ids": ids_text(delta_id for (delta_id,) in found), "sample_seconds": 3600.0}
        assert max(rows_returned(explain(gateway, "aggregate_error_deltas", params).text)) <= 500
        with gateway.transaction():
            assert aggregate_error_deltas(gateway, 1_000) == 500


@each_statistics
@each_mode
def test_pruning_checks_parked_jobs_with_one_index_lookup_per_group(gateway, rows, statistics, mode):
    JobRows(rows).fill(3_000, JobState.PARKED)
    rows.run("update pgbroker.job set parked_reason = 5, parked_on = -(1 + id %% 150)")
    rows.run(
        "insert into pgbroker.error_group (fingerprint, error_class, first_seen_at, last_seen_at, last_job_id)"
        " select n, 'shop.CardRefused', now(), now() - interval '1 year', 1 from generate_series(1, 200) as n"
    )
    STATISTICS[statistics]()
    set_session(gateway, mode, as_caller=False)
    plan = explain(gateway, "prune_error_groups", {"days": 90, "batch": BATCH})
    assert plan.rows["job"] <= 200, plan.text
    assert "job_parked" in plan.indexes


def rows_returned(plan):
    """Yield the number of rows that each plan node returned across all loops."""
    for rows, loops in re.findall(r"'Actual Rows': ([0-9.]+), 'Actual Loops': ([0-9.]+)", plan):
        yield float(rows) * float(loops)


def ids_text(ids):
    return "{" + ",".join(map(str, ids)) + "}"


@each_size
@pytest.mark.usefixtures("broker_database")
def test_error_list_and_detail_read_few_rows(rows, count):
    add_dead_letters(rows, count)
    analyse_broker_tables()
    for chosen in (ErrorFilter(), ErrorFilter(dead=True), ErrorFilter(queue="default", text="REFUSED")):
        assert len(list_errors(chosen).rows) == GROUPS
        assert max(rows_touched(lambda chosen=chosen: list_errors(chosen))) <= 3 * GROUPS
    assert len(find_error(7).dead_letters) == 10
    assert max(rows_touched(lambda: find_error(7))) <= 3 * GROUPS


@each_statistics
@each_mode
def test_error_list_reads_bounded_number_of_members_per_group(rows, statistics, mode):
    rows.run(
        "insert into pgbroker.error_group (fingerprint, error_class, first_seen_at, last_seen_at, last_job_id)"
        " select n, 'shop.CardRefused', now(), now(), 1 from generate_series(1, 20) as n"
    )
    rows.run(
        "insert into pgbroker.error_group_member (fingerprint, tenant_id, queue_id, job_type_id, last_seen_at)"
        " select n, tenant, 1, tenant %% 7, now() from generate_series(1, 100) as n, generate_series(1, %s) as tenant",
        3 * COUNTED_MEMBERS,
    )
    STATISTICS[statistics]()
    caller = open_gateway("default", "test caller")
    set_session(caller, mode, as_caller=True)
    plan = explain(caller, "count_error_members", {"fingerprints": ids_text(range(1, 21)), "most": COUNTED_MEMBERS})
    caller.connection.close()
    # Without accurate statistics, the planner may sort all members of a group, but must not read other groups.
    part = 1 if statistics == "analysed" else 3
    assert plan.rows["error_group_member"] <= part * 20 * COUNTED_MEMBERS, plan.text
    page = list_errors().rows
    assert {(each.tenant_count, each.job_type_count) for each in page} == {(COUNTED_MEMBERS, 7)}


def rows_touched(call):
    """Yield the number of rows scanned by each SELECT that ``call`` runs."""
    with CaptureQueriesContext(connection) as captured:
        call()
    with connection.cursor() as cursor:
        for query in [query["sql"] for query in captured if query["sql"].startswith("SELECT")]:
            cursor.execute(f"explain (analyze, timing off, format json) {query}")
            yield sum(rows_of(cursor.fetchone()[0][0]["Plan"]))


def rows_of(node):
    if node["Node Type"].endswith("Scan"):
        removed = node.get("Rows Removed by Filter", 0) + node.get("Rows Removed by Index Recheck", 0)
        yield (node["Actual Rows"] + removed) * node["Actual Loops"]
    for child in node.get("Plans", []):
        yield from rows_of(child)
