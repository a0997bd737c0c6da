"""Test WorkflowRepairer, which repairs and logs inconsistent blocked jobs and run groups."""

import logging

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, GroupState
from django_pgbroker.maintenance.workflows import WorkflowRepairer
from tests.messages import mentions
from tests.store.workflow_rows import WorkflowRows


@pytest.fixture
def flow(rows) -> WorkflowRows:
    return WorkflowRows(rows)


def tick(gateway, task=None, batch=100):
    with gateway.transaction():
        return (task or WorkflowRepairer()).tick(gateway, batch)


def test_correctly_blocked_jobs_are_unchanged(gateway, flow):
    parent, group = flow.job(), flow.group()
    flow.member(group)
    flow.aggregate(gateway, group)
    child = flow.child(parent)
    flow.edge(child, group=group)
    flow.edge(child, signal="s")
    before = flow.snapshot()
    assert tick(gateway).moved == 0
    assert (flow.snapshot(), flow.notices()) == (before, 0)


@pytest.mark.parametrize(("due_in", "state"), [(-60, JobState.PENDING), (3600, JobState.SCHEDULED)])
def test_job_with_all_dependencies_satisfied_is_unblocked(gateway, flow, due_in, state):
    parent = flow.job()
    child = flow.child(parent, due_in=due_in)
    flow.rows.run("update pgbroker.job_dependency set satisfied = true")
    result = tick(gateway)
    assert result.woken_queues == ({"default"} if state is JobState.PENDING else set())
    assert (flow.state(child), flow.unmet(child)) == (state, 0)


def test_wrong_unmet_count_is_corrected(gateway, flow):
    child = flow.child(flow.job(), flow.job())
    flow.rows.run("update pgbroker.job set unmet = 5 where id = %s", child)
    assert tick(gateway).moved == 1
    assert (flow.state(child), flow.unmet(child)) == (JobState.BLOCKED, 2)


@pytest.mark.parametrize("final_state", [JobState.COMPLETED, JobState.DEAD, JobState.CANCELLED, JobState.EXPIRED])
def test_missing_parent_ending_is_recreated(gateway, flow, final_state):
    parent = flow.job()
    child = flow.child(parent)
    flow.end(parent, final_state, record_finished_parent=False)
    assert tick(gateway).moved == 1
    assert tick(gateway).moved == 0, "the parent ending exists now"
    flow.update_dependents(gateway)
    assert flow.state(child) is (JobState.PENDING if final_state is JobState.COMPLETED else JobState.CANCELLED)


def test_missing_parent_fails_its_dependency(gateway, flow):
    parent = flow.job()
    child = flow.child(parent)
    flow.rows.run("delete from pgbroker.job where id = %s", parent)
    tick(gateway)
    flow.update_dependents(gateway)
    assert flow.state(child) is JobState.CANCELLED
    assert mentions(flow.archived(child)["reason"], parent)


def test_dependents_of_finished_or_missing_group_are_updated(gateway, flow):
    group = flow.group()
    first, second, third = flow.job(), flow.job(), flow.job()
    flow.edge(first, group=group)
    flow.edge(second, group=group, callback=Callback.ENDED)
    flow.edge(third, group=4711)
    flow.aggregate(gateway, group)
    flow.rows.run("delete from pgbroker.parent_ending")
    assert tick(gateway).moved == 2
    flow.update_dependents(gateway)
    assert flow.states(first, second, third) == [JobState.PENDING, JobState.PENDING, JobState.CANCELLED]


def test_stalled_sealed_group_is_completed_and_logged(gateway, flow, caplog):
    group = flow.group()
    flow.rows.run("delete from pgbroker.run_group_delta")
    result = tick(gateway)
    assert flow.group_state(group) is GroupState.COMPLETED
    with caplog.at_level(logging.WARNING):
        for report in result.reports:
            report()
    assert "workflow.repaired" in caplog.text


def test_group_with_pending_deltas_is_not_reported(gateway, flow):
    flow.group()
    assert flow.deltas() == 1
    assert not tick(gateway).reports


def test_repair_cycles_through_jobs_in_batches(gateway, flow):
    parent = flow.job()
    children = [flow.child(parent) for _ in range(5)]
    flow.rows.run("update pgbroker.job set unmet = 9 where id = any(%s)", [children[1], children[4]])
    task = WorkflowRepairer()
    assert [tick(gateway, task, 2).moved for _ in range(4)] == [1, 0, 1, 0]


def test_locked_job_is_repaired_on_later_tick(gateway, other_gateway, flow):
    child = flow.child(flow.job())
    flow.rows.run("update pgbroker.job set unmet = 9 where id = %s", child)
    with other_gateway.transaction():
        other_gateway.connection.execute("select 1 from pgbroker.job where id = %s for key share", [child])
        gateway.connection.execute("set lock_timeout = '500ms'")
        assert tick(gateway).moved == 0
    assert tick(gateway).moved == 1
