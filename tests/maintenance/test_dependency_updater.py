"""Test the maintenance task that updates dependents of finished parents and enforces dependency deadlines."""

import pytest
from django.db import transaction

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import OnFailure
from django_pgbroker.domain.workflows.graph import EdgeStatus
from django_pgbroker.maintenance.workflows import DependencyUpdater
from django_pgbroker.operations.actions.jobs import cancel_jobs, redrive_jobs
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.queries import read_edges
from tests.messages import mentions
from tests.store.workflow_rows import WorkflowRows


@pytest.fixture
def flow(rows) -> WorkflowRows:
    return WorkflowRows(rows)


def tick(gateway, task, batch=100):
    with gateway.transaction():
        return task.tick(gateway, batch)


def test_tick_applies_failure_policies_and_returns_queues_to_wake(gateway, flow):
    parent = flow.job()
    cancelled, released, held = (flow.child(parent, on_failure=policy) for policy in OnFailure)
    flow.kill(parent)

    tick_result = tick(gateway, DependencyUpdater())

    assert (tick_result.moved, tick_result.woken_queues) == (3, {"default"})
    assert flow.states(cancelled, released, held) == [JobState.CANCELLED, JobState.PENDING, JobState.BLOCKED]


def test_job_is_cancelled_when_dependency_deadline_passes(gateway, flow):
    child = flow.job()
    flow.edge(child, signal="s", deadline_in=-1)
    assert tick(gateway, DependencyUpdater()).moved == 1
    assert flow.state(child) is JobState.CANCELLED


def test_has_more_is_set_until_whole_chain_is_cancelled(gateway, flow):
    chain = [flow.job()]
    for _ in range(5):
        chain.append(flow.child(chain[-1]))
    flow.kill(chain[0])
    task, ticks = DependencyUpdater(), 1
    while tick(gateway, task).has_more:
        ticks += 1
    assert ticks == 6
    assert set(flow.states(*chain[1:])) == {JobState.CANCELLED}


def test_tick_does_nothing_on_idle_database(gateway, flow):
    assert flow.queue
    tick_result = tick(gateway, DependencyUpdater())
    assert (tick_result.moved, tick_result.has_more) == (0, False)


def test_locked_batch_does_not_block_later_batches(gateway, other_gateway, flow):
    parents = [flow.job() for _ in range(4)]
    children = [flow.child(parent) for parent in parents]
    for parent in parents:
        flow.kill(parent)
    task = DependencyUpdater()
    with other_gateway.transaction():
        other_gateway.connection.execute("select 1 from pgbroker.job where id = any(%s) for key share", [children[:2]])
        while tick(gateway, task, batch=2).has_more:
            pass
        assert flow.states(*children) == [*[JobState.BLOCKED] * 2, *[JobState.CANCELLED] * 2]
    while tick(gateway, task, batch=2).moved:
        pass
    assert set(flow.states(*children)) == {JobState.CANCELLED}


@pytest.mark.parametrize("policy", OnFailure)
def test_deadlines_of_finished_jobs_do_not_hide_those_of_blocked_jobs(gateway, flow, policy):
    ended, waiting = [flow.job() for _ in range(3)], flow.job()
    for job_id in ended:
        flow.edge(job_id, signal="s", deadline_in=-60, on_failure=policy)
    flow.edge(waiting, signal="s", deadline_in=-1)
    cancel_jobs(ended, actor="ada")

    flow.update_dependents(gateway, batch=2)

    assert flow.state(waiting) is JobState.CANCELLED
    edges = read_edges(CallerGateway("default"), ended, (), 10)
    assert [edge.with_job_state({}).status for edge in edges] == [EdgeStatus.NOT_MET] * 3
    redrive_jobs(ended, actor="ada")
    assert (flow.state(ended[0]), flow.edges(ended[0])) == (JobState.BLOCKED, [(False, False, None)])


@pytest.mark.parametrize("is_under_way", [False, True])
def test_deadline_missed_while_cancelled_applies_after_restore(gateway, flow, is_under_way):
    parent = flow.job()
    child = flow.child(parent)
    flow.edge(child, signal="s", deadline_in=3600, on_failure=OnFailure.HOLD)
    flow.kill(parent)
    flow.update_dependents(gateway)
    flow.rows.run("update pgbroker.job_dependency set deadline_at = now() where signal = 's'")
    if not is_under_way:
        flow.update_dependents(gateway)

    with transaction.atomic():
        redrive_jobs([parent], actor="ada")
        flow.update_dependents(gateway)
    flow.update_dependents(gateway)

    on_parent, on_signal = flow.edges(child)
    assert (on_parent, on_signal[:2]) == ((False, False, None), (False, True))
    assert mentions(on_signal[2], "'s'")


@pytest.mark.parametrize("kind", ["job", "group"])
def test_deadline_does_not_fail_dependency_that_completed_in_time(gateway, flow, kind):
    group = flow.group()
    parent = flow.member(group)
    children = [flow.job() for _ in range(5)]
    for child in children:
        flow.edge(child, deadline_in=3600, **{kind: parent if kind == "job" else group})
    flow.end(parent, JobState.COMPLETED)
    flow.aggregate(gateway, group)
    flow.rows.run("update pgbroker.job_dependency set deadline_at = now()")

    flow.update_dependents(gateway, batch=2)

    assert set(flow.states(*children)) == {JobState.PENDING}
