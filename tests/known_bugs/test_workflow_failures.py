"""Dead parents, empty groups, retried members, and redrives in finished groups."""

import pytest

from django_pgbroker import enqueue, redrive_jobs
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, GroupState
from django_pgbroker.maintenance.workflows import GroupAggregator
from tests.maintenance.waiting import wait_until
from tests.store.workflow_rows import WorkflowRows


@pytest.fixture
def flow(rows) -> WorkflowRows:
    return WorkflowRows(rows)


@pytest.fixture
def ran(declare):
    """Two handlers that record their runs. ``shaky`` fails as often as the test asks."""
    noted: list[str] = []
    failures = {"left": 0}

    @declare("cases.note", max_attempts=1)
    def note(name: str) -> None:
        noted.append(name)

    @declare("cases.shaky", max_attempts=3)
    def shaky(name: str, failing: int = 0) -> None:
        noted.append(name)
        if noted.count(name) <= failing or failures["left"] > 0:
            raise ConnectionError("not yet")

    return type("Ran", (), {"note": note, "shaky": shaky, "names": noted, "failures": failures})


def pause(flow, is_paused=True):
    flow.rows.run(f"update pgbroker.queue set paused_at = {'now()' if is_paused else 'null'}")


def executions(flow, job_id):
    return len(flow.executions(job_id))


def test_dead_parent_cancels_its_descendants_and_redrive_restores_them(start, flow, ran):
    pause(flow)
    first = enqueue(ran.shaky, {"name": "A", "failing": 0}).id
    second, third = enqueue(ran.note, {"name": "B"}).id, enqueue(ran.note, {"name": "C"}).id
    flow.edge(second, job=first)
    flow.edge(third, job=second)
    ran.failures["left"] = 1
    pause(flow, False)

    worker = start()
    wait_until(lambda: flow.states(second, third) == [JobState.CANCELLED] * 2, "both are cancelled without maintenance")
    assert (flow.state(first), ran.names) == (JobState.DEAD, ["A"] * 3)
    assert flow.archived(second)["reason"] == f"job {first} (cases.shaky) is dead"
    assert flow.archived(third)["culprit_id"] == first

    ran.failures["left"] = 0
    assert redrive_jobs([first], actor="ada").changed == 1
    wait_until(lambda: flow.states(first, second, third) == [JobState.COMPLETED] * 3, "all of them run")
    worker.drain()
    assert ran.names == [*["A"] * 4, "B", "C"]


def test_empty_group_completes_immediately_and_runs_its_callbacks_once(start, gateway, flow, ran):
    pause(flow)
    group = flow.group()
    on = {callback: enqueue(ran.note, {"name": callback.name}).id for callback in Callback}
    for callback, job_id in on.items():
        flow.edge(job_id, group=group, callback=callback)
    pause(flow, False)
    with gateway.transaction():
        GroupAggregator().tick(gateway, 100)
    worker = start()
    wait_until(lambda: all(flow.archived(job_id) for job_id in on.values()), "all are over")
    worker.drain()
    assert flow.group_state(group) is GroupState.COMPLETED
    assert sorted(ran.names) == ["COMPLETED", "ENDED"]
    assert flow.state(on[Callback.FAILED]) is JobState.CANCELLED


def test_callback_waits_for_retried_members_and_runs_once(start, flow, ran):
    pause(flow)
    group = flow.group()
    members = [enqueue(ran.shaky, {"name": f"m{number}", "failing": 2 if number < 2 else 0}).id for number in range(5)]
    for member in members:
        flow.join_group(member, group)
    callback = enqueue(ran.note, {"name": "callback"}).id
    flow.edge(callback, group=group, callback=Callback.COMPLETED)
    pause(flow, False)
    workers = [start(), start()]
    wait_until(lambda: flow.state(callback) is JobState.COMPLETED, "the callback runs")
    for worker in workers:
        worker.drain()
    assert ran.names[-1] == "callback"
    assert (len(ran.names), ran.names.count("callback")) == (10, 1)
    row = flow.group_row(group)
    assert (row["member_count"], row["completed_count"], row["failed_count"]) == (5, 5, 0)


def test_redrive_reopens_a_failed_group_and_each_callback_runs_once(start, flow, ran):
    pause(flow)
    group = flow.group()
    bad = flow.join_group(enqueue(ran.shaky, {"name": "bad"}).id, group)
    for number in range(2):
        flow.join_group(enqueue(ran.note, {"name": f"m{number}"}).id, group)
    on = {callback: enqueue(ran.note, {"name": callback.name}).id for callback in (Callback.COMPLETED, Callback.FAILED)}
    for callback, job_id in on.items():
        flow.edge(job_id, group=group, callback=callback)
    ran.failures["left"] = 1
    pause(flow, False)
    worker = start()
    wait_until(lambda: flow.state(on[Callback.FAILED]) is JobState.COMPLETED, "the callback of the failure runs")
    wait_until(lambda: flow.state(on[Callback.COMPLETED]) is JobState.CANCELLED, "the other one is cancelled")
    assert flow.group_state(group) is GroupState.FAILED

    ran.failures["left"] = 0
    assert redrive_jobs([bad], force=True, actor="ada").changed == 1
    # The member's worker aggregates both the redrive and the completion, which restores the callback.
    wait_until(lambda: flow.state(on[Callback.COMPLETED]) is JobState.COMPLETED, "the callback of the success runs")
    worker.drain()

    assert flow.group_state(group) is GroupState.COMPLETED
    assert [executions(flow, job_id) for job_id in on.values()] == [1, 1]
    assert redrive_jobs([bad], actor="ada").changed == 0, "it is completed"
    assert [ran.names.count(callback.name) for callback in on] == [1, 1]
