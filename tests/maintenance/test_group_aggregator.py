"""Test the maintenance task that aggregates leftover run group deltas and updates the groups' dependents."""

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, GroupState
from django_pgbroker.maintenance.workflows import GroupAggregator
from django_pgbroker.store.waiting_jobs import expire_jobs
from tests.store.workflow_rows import WorkflowRows


@pytest.fixture
def flow(rows) -> WorkflowRows:
    return WorkflowRows(rows)


def tick(gateway, task, batch=100):
    with gateway.transaction():
        return task.tick(gateway, batch)


def test_expired_members_are_counted_and_failure_callback_is_unblocked(gateway, flow):
    group = flow.group()
    flow.member(group, expires_in=-1)
    callback = flow.job()
    flow.edge(callback, group=group, callback=Callback.FAILED)
    expire_jobs(gateway, 10)

    tick_result = tick(gateway, GroupAggregator())

    assert (tick_result.moved, tick_result.woken_queues) == (3, {"default"})
    assert (flow.group_state(group), flow.group_row(group)["expired_count"]) == (GroupState.FAILED, 1)
    assert flow.state(callback) is JobState.PENDING


def test_groups_are_batched_and_locked_group_is_counted_later(gateway, other_gateway, flow):
    groups = [flow.group(f"g{number}", sealed=False) for number in range(5)]
    for group in groups:
        flow.member(group)
    task = GroupAggregator()
    with other_gateway.transaction():
        other_gateway.connection.execute("select 1 from pgbroker.run_group where id = %s for share", [groups[0]])
        while tick(gateway, task, batch=2).has_more:
            pass
        counts = [flow.group_row(group)["member_count"] for group in groups]
        assert counts == [0, 1, 1, 1, 1]
    while tick(gateway, task, batch=2).moved == 0:
        pass
    assert flow.group_row(groups[0])["member_count"] == 1


def test_tick_does_nothing_without_deltas(gateway, flow):
    flow.rows.run("delete from pgbroker.run_group_delta")
    tick_result = tick(gateway, GroupAggregator())
    assert (tick_result.moved, tick_result.has_more) == (0, False)
