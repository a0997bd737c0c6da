"""Test pruning dependencies, names, signals, run groups and occurrences once their jobs' history is gone."""

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.maintenance.retention import WorkflowPruner
from tests.store.workflow_rows import WorkflowRows

TABLES = ("job_dependency", "job_name", "signal", "run_group")


@pytest.fixture
def flow(rows) -> WorkflowRows:
    return WorkflowRows(rows)


@pytest.fixture
def aged(flow, settings):
    """Create a signal and a job with a dependency, a name and a group, all older than the retention period."""
    settings.PGBROKER = {"RETENTION_DAYS": 30}
    group = flow.group()
    parent = flow.job()
    child = flow.child(parent, group=group)
    flow.rows.run(
        "insert into pgbroker.job_name (tenant_id, name, job_id, created_at)"
        " values (1, 'invoice 7', %s, now() - interval '31 days')",
        child,
    )
    flow.rows.run("insert into pgbroker.signal (tenant_id, name, sent_at) values (1, 's', now() - interval '31 days')")
    flow.rows.run("update pgbroker.job_dependency set created_at = now() - interval '31 days'")
    flow.rows.run(
        "update pgbroker.run_group set created_at = now() - interval '31 days', ended_at = now() - interval '31 days'"
    )
    flow.rows.run("delete from pgbroker.run_group_delta")
    return child


def prune(gateway, batch=100):
    task, moved = WorkflowPruner(), 0
    while True:
        with gateway.transaction():
            tick_result = task.tick(gateway, batch)
        moved += tick_result.moved
        if not tick_result.has_more:
            return moved


def left(flow):
    return [flow.rows.one(f"select count(*) from pgbroker.{table}") for table in TABLES]


def test_all_rows_are_pruned_once_job_is_deleted(gateway, flow, aged):
    flow.rows.run("delete from pgbroker.job where id = %s", aged)
    assert prune(gateway) == 4
    assert left(flow) == [0, 0, 0, 0]


@pytest.mark.parametrize("is_archived", [False, True])
def test_only_signal_is_pruned_while_job_exists(gateway, flow, aged, is_archived):
    if is_archived:
        flow.end(aged, JobState.DEAD)
        flow.rows.run("delete from pgbroker.run_group_delta")
    prune(gateway)
    assert left(flow) == [1, 1, 0, 1]


def test_recent_rows_are_kept(gateway, flow, aged):
    flow.rows.run("delete from pgbroker.job where id = %s", aged)
    flow.rows.run("update pgbroker.job_dependency set created_at = now()")
    flow.rows.run("update pgbroker.run_group set created_at = now(), ended_at = now()")
    flow.rows.run("update pgbroker.job_name set created_at = now()")
    flow.rows.run("update pgbroker.signal set sent_at = now()")
    prune(gateway)
    assert left(flow) == [1, 1, 1, 1]


def test_group_with_dependents_or_nested_groups_is_kept(gateway, flow, aged):
    flow.rows.run("delete from pgbroker.job where id = %s", aged)
    outer = flow.rows.one("select id from pgbroker.run_group")
    flow.edge(flow.job(), group=outer)
    prune(gateway)
    assert left(flow)[3] == 1
    flow.rows.run("delete from pgbroker.job_dependency where depends_on_group_id is not null")
    flow.group("inner", parent=outer)
    flow.rows.run("delete from pgbroker.run_group_delta")
    prune(gateway)
    assert left(flow)[3] == 2


def test_pruning_works_in_batches(gateway, flow, aged):
    flow.rows.run("delete from pgbroker.job where id = %s", aged)
    for number in range(7):
        flow.rows.run(
            "insert into pgbroker.signal (tenant_id, name, sent_at) values (1, %s, now() - interval '40 days')",
            f"s{number}",
        )
    assert prune(gateway, batch=2) == 11
    assert left(flow) == [0, 0, 0, 0]


def test_nothing_is_pruned_without_retention_limit(gateway, flow, aged, settings):
    settings.PGBROKER = {"RETENTION_DAYS": None}
    flow.rows.run("delete from pgbroker.job where id = %s", aged)
    assert prune(gateway) == 0


@pytest.fixture
def schedule(flow, settings):
    """Return a function that adds a schedule's nth hourly occurrence, created 31 days ago by default."""
    settings.PGBROKER = {"RETENTION_DAYS": 30}
    schedule_id = flow.rows.one(
        "insert into pgbroker.schedule (tenant_id, name, definition, counts_from)"
        " select min(id), 'nightly', '{}', now() from pgbroker.tenant returning id"
    )

    def ran(number, *, job=None, group=None, made="31 days"):
        flow.rows.run(
            "insert into pgbroker.schedule_run (schedule_id, scheduled_for, job_id, run_group_id, created_at)"
            " values (%s, timestamptz '2026-01-01+00' + %s * interval '1 h', %s, %s, now() - %s::interval)",
            schedule_id, number, job, group, made,
        )  # fmt: skip

    ran.id = schedule_id
    return ran


def numbers_left(flow):
    return flow.rows.one(
        "select array_agg(extract(epoch from scheduled_for - timestamptz '2026-01-01+00')::int / 3600"
        " order by scheduled_for) from pgbroker.schedule_run"
    )


@pytest.mark.parametrize("batch", [7, 100])
def test_last_twenty_occurrences_are_kept(gateway, flow, schedule, batch):
    for number in range(25):
        schedule(number)
    assert prune(gateway, batch) == 5
    assert numbers_left(flow) == list(range(5, 25))
    assert prune(gateway, batch) == 0


def test_recent_occurrences_are_always_kept(gateway, flow, schedule):
    schedule(0)
    for number in range(1, 25):
        schedule(number, made="29 days")
    assert prune(gateway) == 1
    assert numbers_left(flow) == list(range(1, 25))


def test_occurrence_is_kept_until_its_job_or_group_finishes(gateway, flow, schedule):
    ended = flow.end(flow.job())
    over = flow.group("over")
    flow.rows.run("update pgbroker.run_group set ended_at = now() where id = %s", over)
    schedule(0, job=flow.job())
    schedule(1, job=ended)
    schedule(2, group=flow.group("still open"))
    schedule(3, group=over)
    for number in range(4, 24):
        schedule(number)
    assert prune(gateway) == 2
    assert numbers_left(flow) == [0, 2, *range(4, 24)]


def test_all_old_occurrences_of_deleted_schedule_are_pruned(gateway, flow, schedule):
    for number in range(3):
        schedule(number)
    schedule(3, made="29 days")
    flow.rows.run("delete from pgbroker.schedule where id = %s", schedule.id)
    assert prune(gateway) == 3
    assert numbers_left(flow) == [3]
