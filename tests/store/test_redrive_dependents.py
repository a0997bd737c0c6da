"""Test redriving jobs with dependencies: restoring cancelled dependents, refusals and manual releases."""

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, GroupState, OnFailure
from django_pgbroker.operations.actions.jobs import cancel_jobs, redrive_jobs, release_jobs, retry_jobs
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.workflows.dependents import read_released, send_release_dependents
from tests.messages import Mentions
from tests.store.jobs import completed
from tests.store.workflow_rows import WorkflowRows


@pytest.fixture
def flow(rows) -> WorkflowRows:
    return WorkflowRows(rows)


def redrive(*ids, **options):
    return redrive_jobs(list(ids), actor="ada", **options)


def complete(flow, gateway, job_id):
    """Claim and complete the job as a worker would, and return the queues to wake."""
    [claim] = flow.claim(gateway, 1)
    assert claim.id == job_id
    with gateway.transaction():
        acknowledge_jobs(gateway, [completed(claim)])
        return list(read_released(send_release_dependents(gateway, [job_id])).queues)


@pytest.mark.parametrize("action", [redrive_jobs, retry_jobs])
def test_redrive_restores_cancelled_chain_as_blocked(gateway, flow, action):
    root = flow.job()
    chain = [root]
    for _ in range(5):
        chain.append(flow.child(chain[-1]))
    flow.kill(root)
    flow.update_dependents(gateway)

    assert action([root], actor="ada").changed == 1

    assert flow.states(*chain) == [JobState.PENDING, *[JobState.BLOCKED] * 5]
    assert [flow.unmet(each) for each in chain[1:]] == [1] * 5
    assert flow.edges(chain[1]) == [(False, False, None)]
    assert flow.notices() == 0
    assert flow.live(chain[1])["available_at"] is not None
    assert complete(flow, gateway, root) == ["default"]
    assert flow.states(*chain[1:3]) == [JobState.PENDING, JobState.BLOCKED]


def test_maintenance_restores_dependents_beyond_inline_limit(gateway, flow):
    root = flow.job()
    chain = [root]
    for _ in range(30):
        chain.append(flow.child(chain[-1]))
    flow.kill(root)
    flow.update_dependents(gateway)
    redrive(root)
    assert flow.state(chain[-1]) is JobState.CANCELLED
    flow.update_dependents(gateway)
    assert set(flow.states(*chain[1:])) == {JobState.BLOCKED}


def test_restored_job_keeps_its_run_time_and_options(gateway, flow):
    parent = flow.job()
    child = flow.child(parent, due_in=3600)
    before = flow.live(child)
    flow.kill(parent)
    flow.update_dependents(gateway)

    redrive(parent)

    after = flow.live(child)
    unlike = {key for key in before if before[key] != after[key]}
    # A job without a timeout gets the one from the settings.
    assert unlike <= {"timeout_seconds", "transaction_id"}
    complete(flow, gateway, parent)
    assert flow.state(child) is JobState.SCHEDULED


def test_manually_cancelled_dependent_stays_cancelled(gateway, flow):
    parent = flow.job()
    child = flow.child(parent)
    cancel_jobs([child], actor="ada", reason="not wanted")
    flow.kill(parent)
    flow.update_dependents(gateway)
    redrive(parent)
    flow.update_dependents(gateway)
    assert flow.state(child) is JobState.CANCELLED


def test_redrive_reopens_held_dependency(gateway, flow):
    parent = flow.job()
    child = flow.child(parent, on_failure=OnFailure.HOLD)
    flow.kill(parent)
    flow.update_dependents(gateway)
    assert flow.edges(child)[0][1]

    redrive(parent)

    assert flow.edges(child) == [(False, False, None)]
    complete(flow, gateway, parent)
    assert flow.state(child) is JobState.PENDING


def test_held_dependency_is_satisfied_if_parent_completes_before_update(gateway, flow):
    parent = flow.job()
    child = flow.child(parent, on_failure=OnFailure.HOLD)
    flow.kill(parent)
    flow.update_dependents(gateway)
    with gateway.transaction():
        gateway.fetch(
            "redrive_jobs",
            {
                "ids": f"{{{parent}}}",
                "keep_attempts": False,
                "timeout_seconds": 1,
                "is_revival": False,
                "at_most_once": "{}",
            },
        )
    assert complete(flow, gateway, parent) == ["default"]
    flow.update_dependents(gateway)
    assert (flow.state(child), flow.unmet(child), flow.notices()) == (JobState.PENDING, 0, 0)


def test_cancelled_dependent_is_restored_if_parent_completes_before_update(gateway, flow):
    parent = flow.job()
    child = flow.child(parent)
    flow.kill(parent)
    flow.update_dependents(gateway)
    with gateway.transaction():
        gateway.fetch(
            "redrive_jobs",
            {
                "ids": f"{{{parent}}}",
                "keep_attempts": False,
                "timeout_seconds": 1,
                "is_revival": False,
                "at_most_once": "{}",
            },
        )
    complete(flow, gateway, parent)
    assert flow.state(child) is JobState.CANCELLED

    assert flow.update_dependents(gateway).woken_queues == {"default"}
    assert (flow.state(child), flow.unmet(child)) == (JobState.PENDING, 0)


def test_redrive_of_parent_does_not_affect_released_dependent(gateway, flow):
    parent = flow.job()
    child = flow.child(parent, on_failure=OnFailure.RELEASE)
    flow.kill(parent)
    flow.update_dependents(gateway)
    before = flow.live(child)
    redrive(parent)
    assert flow.live(child) == before


def test_restored_job_is_cancelled_again_if_other_parent_failed(gateway, flow):
    first, second = flow.job(), flow.job()
    child = flow.child(first, second)
    flow.kill(first)
    flow.update_dependents(gateway)
    flow.kill(second)
    flow.update_dependents(gateway)
    assert flow.archived(child)["culprit_id"] == first

    redrive(first)
    flow.update_dependents(gateway)

    assert (flow.state(child), flow.archived(child)["culprit_id"]) == (JobState.CANCELLED, second)
    redrive(second)
    flow.update_dependents(gateway)
    assert (flow.state(child), flow.unmet(child)) == (JobState.BLOCKED, 2)


@pytest.mark.parametrize("is_redriven", [False, True])
def test_restored_job_waits_for_a_releasing_parent_only_if_that_is_redriven_too(gateway, flow, *, is_redriven):
    cancelling, releasing = flow.job(), flow.job()
    child = flow.child(cancelling)
    flow.edge(child, job=releasing, on_failure=OnFailure.RELEASE)
    flow.kill(cancelling)
    flow.kill(releasing)
    flow.update_dependents(gateway)
    assert flow.state(child) == JobState.CANCELLED

    redrive(cancelling, *[releasing] * is_redriven)
    flow.update_dependents(gateway)

    assert (flow.state(child), flow.unmet(child)) == (JobState.BLOCKED, 1 + is_redriven)


def test_restored_job_sees_other_parents_failure_in_same_batch(gateway, flow):
    first, second = flow.job(), flow.job()
    child = flow.child(first, second)
    flow.kill(first)
    flow.update_dependents(gateway)
    flow.kill(second)
    with gateway.transaction():
        gateway.fetch(
            "redrive_jobs",
            {
                "ids": f"{{{first}}}",
                "keep_attempts": False,
                "timeout_seconds": 1,
                "is_revival": False,
                "at_most_once": "{}",
            },
        )
    flow.update_dependents(gateway)
    assert (flow.state(child), flow.notices()) == (JobState.CANCELLED, 0)
    assert flow.archived(child)["culprit_id"] == second


def test_restored_member_reopens_its_group(gateway, flow):
    group = flow.group()
    parent = flow.member(group)
    child = flow.child(parent, group=group)
    callback = flow.job()
    flow.edge(callback, group=group, callback=Callback.COMPLETED)
    flow.kill(parent)
    flow.update_dependents(gateway)
    flow.aggregate(gateway, group)
    flow.update_dependents(gateway)
    assert (flow.group_state(group), flow.state(callback)) == (GroupState.FAILED, JobState.CANCELLED)

    redrive(parent)
    flow.aggregate(gateway, group)
    flow.update_dependents(gateway)

    row = flow.group_row(group)
    assert (row["state"], row["finished_at"], row["ended_at"], row["culprit_id"], row["reason"]) == (
        GroupState.OPEN, None, None, None, None,
    )  # fmt: skip
    assert (row["failed_count"], row["cancelled_count"], flow.state(callback)) == (0, 0, JobState.BLOCKED)
    complete(flow, gateway, parent)
    complete(flow, gateway, child)
    flow.aggregate(gateway, group)
    flow.update_dependents(gateway)
    assert (flow.group_state(group), flow.state(callback)) == (GroupState.COMPLETED, JobState.PENDING)


def test_failure_callback_does_not_run_again_after_redrive(gateway, flow):
    group = flow.group()
    member = flow.member(group)
    callback = flow.job()
    flow.edge(callback, group=group, callback=Callback.FAILED)
    flow.kill(member)
    flow.aggregate(gateway, group)
    flow.update_dependents(gateway)
    flow.end(callback, JobState.COMPLETED)

    redrive(member)
    flow.aggregate(gateway, group)
    flow.update_dependents(gateway)
    flow.kill(member)
    flow.aggregate(gateway, group)
    flow.update_dependents(gateway)

    assert flow.group_state(group) is GroupState.FAILED
    assert (flow.state(callback), flow.edges(callback)) == (JobState.COMPLETED, [(True, False, None)])


# Redriving and releasing dependents directly


def test_redrive_of_job_with_failed_parent_is_refused_with_reason(gateway, flow):
    parent = flow.job()
    child = flow.child(parent)
    flow.kill(parent)
    flow.update_dependents(gateway)

    report = redrive(child)

    assert (report.changed, report.refusals[0].reason) == (0, Mentions(parent, "dead"))
    assert flow.state(child) is JobState.CANCELLED


def test_job_can_be_redriven_together_with_its_parent(gateway, flow):
    parent = flow.job()
    child = flow.child(parent)
    flow.kill(parent)
    flow.update_dependents(gateway)

    assert redrive(child, parent).changed == 2
    assert flow.states(parent, child) == [JobState.PENDING, JobState.BLOCKED]
    assert (flow.unmet(child), flow.edges(child)) == (1, [(False, False, None)])


def test_redrive_is_refused_if_parent_in_same_call_is_refused(gateway, flow):
    root = flow.job()
    middle = flow.child(root)
    last = flow.child(middle)
    flow.kill(root)
    flow.update_dependents(gateway)
    report = redrive(middle, last)
    assert (report.changed, [each.job_id for each in report.refusals]) == (0, [middle, last])


def test_redriven_job_with_unfinished_parent_is_blocked(gateway, flow):
    parent = flow.job()
    child = flow.child(parent)
    cancel_jobs([child], actor="ada", reason="oops")
    assert redrive(child).changed == 1
    assert (flow.state(child), flow.unmet(child)) == (JobState.BLOCKED, 1)
    complete(flow, gateway, parent)
    assert flow.state(child) is JobState.PENDING


def test_redriven_job_with_satisfied_dependencies_is_pending(gateway, flow):
    parent = flow.job()
    child = flow.child(parent)
    complete(flow, gateway, parent)
    flow.kill(child)
    assert redrive(child).changed == 1
    assert flow.state(child) is JobState.PENDING


def test_redrive_clears_missed_signal_deadline(gateway, flow):
    child = flow.job()
    flow.edge(child, signal="s", deadline_in=-1)
    flow.update_dependents(gateway)
    assert flow.state(child) is JobState.CANCELLED

    redrive(child)
    flow.update_dependents(gateway)

    assert (flow.state(child), flow.edges(child)) == (JobState.BLOCKED, [(False, False, None)])


@pytest.mark.parametrize(("due_in", "state"), [(-60, JobState.PENDING), (3600, JobState.SCHEDULED)])
def test_release_satisfies_all_dependencies_of_blocked_job(gateway, flow, due_in, state):
    parent = flow.job()
    child = flow.child(parent, due_in=due_in)
    flow.edge(child, signal="s")

    assert release_jobs([child], actor="ada", reason="by hand").ids == (child,)

    assert (flow.state(child), flow.unmet(child)) == (state, 0)
    assert flow.edges(child) == [(True, False, Mentions("ada", "by hand"))] * 2
    flow.kill(parent)
    flow.update_dependents(gateway)
    assert flow.state(child) is state


def test_a_held_job_that_is_released_runs(gateway, flow):
    parent = flow.job()
    child = flow.child(parent, on_failure=OnFailure.HOLD)
    flow.kill(parent)
    flow.update_dependents(gateway)
    release_jobs([child], actor="ada")
    assert flow.state(child) is JobState.PENDING
    redrive(parent)
    assert flow.state(child) is JobState.PENDING
