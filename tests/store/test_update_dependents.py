"""Test updating dependents when a parent finishes: they are unblocked, cancelled, released or held."""

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, CompletionPolicy, GroupState, OnFailure
from django_pgbroker.store.workflows import dependents
from django_pgbroker.store.workflows.dependents import process_dependency_updates
from tests.messages import Mentions
from tests.store.workflow_rows import WorkflowRows

FAILED_STATES = [JobState.DEAD, JobState.CANCELLED, JobState.EXPIRED]


@pytest.fixture
def flow(rows) -> WorkflowRows:
    return WorkflowRows(rows)


@pytest.mark.parametrize("final_state", FAILED_STATES)
def test_dependent_of_failed_parent_is_cancelled_with_payload_and_reason(gateway, flow, final_state):
    parent = flow.job()
    child = flow.child(parent)
    flow.end(parent, final_state)

    assert flow.update_dependents(gateway).edges == 1

    archived = flow.archived(child)
    reason = Mentions(parent, "shop.send_receipt", final_state.label)
    assert (archived["state"], archived["reason"], archived["culprit_id"]) == (JobState.CANCELLED, reason, parent)
    assert (archived["arguments"], archived["headers"]) == ({"order_id": 7}, {"trace": "abc"})
    assert (archived["correlation_id"], archived["created_by"], archived["version"]) == ("c-1", "alice", 2)
    assert flow.edges(child) == [(False, True, reason)]
    assert flow.rows.one("select count(*) from pgbroker.job_payload where job_id = %s", child) == 0
    assert flow.notices() == 0


def test_whole_chain_is_cancelled_with_root_cause(gateway, flow):
    root = flow.job()
    chain = [root]
    for _ in range(30):
        chain.append(flow.child(chain[-1]))
    flow.kill(root)

    flow.update_dependents(gateway, batch=3)

    assert set(flow.states(*chain[1:])) == {JobState.CANCELLED}
    assert {flow.archived(each)["culprit_id"] for each in chain[1:]} == {root}
    reason = flow.archived(chain[-1])["reason"]
    assert reason == Mentions(chain[-2], "cancelled", root)
    assert flow.notices() == 0


def test_wide_fan_out_is_processed_in_batches(gateway, flow):
    parent = flow.job()
    children = [flow.child(parent) for _ in range(25)]
    flow.kill(parent)

    with gateway.transaction():
        first = process_dependency_updates(gateway, 10)
    assert (first.edges, first.has_more, flow.notices()) == (10, True, 1)
    assert flow.states(*children[9:11]) == [JobState.CANCELLED, JobState.BLOCKED]
    flow.update_dependents(gateway, batch=10)

    assert set(flow.states(*children)) == {JobState.CANCELLED}
    assert flow.notices() == 0


def test_on_failure_release_unblocks_job_and_records_reason(gateway, flow):
    parent = flow.job()
    child = flow.child(parent, on_failure=OnFailure.RELEASE)
    later = flow.child(parent, on_failure=OnFailure.RELEASE, due_in=3600)
    flow.kill(parent)

    assert flow.update_dependents(gateway).woken_queues == {"default"}

    assert flow.states(child, later) == [JobState.PENDING, JobState.SCHEDULED]
    assert flow.unmet(child) == 0
    assert flow.edges(child) == [(True, True, Mentions(parent, "shop.send_receipt", "dead"))]


def test_on_failure_hold_keeps_job_blocked_and_records_reason(gateway, flow):
    parent = flow.job()
    child = flow.child(parent, on_failure=OnFailure.HOLD)
    flow.kill(parent)

    assert flow.update_dependents(gateway).woken_queues == frozenset()

    assert (flow.state(child), flow.unmet(child)) == (JobState.BLOCKED, 1)
    assert flow.edges(child) == [(False, True, Mentions(parent, "shop.send_receipt", "dead"))]
    assert flow.notices() == 0


def test_cancel_takes_precedence_over_release(gateway, flow):
    first, second = flow.job(), flow.job()
    child = flow.child(first, on_failure=OnFailure.RELEASE)
    flow.edge(child, job=second)
    flow.kill(first)
    flow.kill(second)

    flow.update_dependents(gateway)

    assert flow.state(child) is JobState.CANCELLED
    assert flow.archived(child)["culprit_id"] == second


def test_completed_parents_satisfy_dependencies_without_their_worker(gateway, flow):
    first, second = flow.job(), flow.job()
    child = flow.child(first, second)
    flow.end(first, JobState.COMPLETED)
    flow.update_dependents(gateway)
    assert (flow.state(child), flow.unmet(child)) == (JobState.BLOCKED, 1)
    flow.end(second, JobState.COMPLETED)

    assert flow.update_dependents(gateway).woken_queues == {"default"}
    assert (flow.state(child), flow.unmet(child)) == (JobState.PENDING, 0)
    assert flow.edges(child) == [(True, False, None)] * 2


def test_missing_parent_counts_as_failed(gateway, flow):
    gone = flow.job()
    child = flow.child(gone)
    flow.rows.run("delete from pgbroker.job where id = %s", gone)
    flow.rows.run("insert into pgbroker.parent_ending (job_id) values (%s)", gone)

    flow.update_dependents(gateway)

    assert flow.state(child) is JobState.CANCELLED
    assert flow.archived(child)["reason"] == Mentions(gone)


def test_ending_of_parent_that_is_live_again_is_discarded(gateway, flow):
    parent = flow.job()
    child = flow.child(parent)
    flow.rows.run("insert into pgbroker.parent_ending (job_id) values (%s)", parent)

    assert flow.update_dependents(gateway).edges == 0
    assert (flow.state(child), flow.notices()) == (JobState.BLOCKED, 0)


def test_dependencies_of_manually_cancelled_job_stay_open(gateway, flow):
    parent = flow.job()
    child = flow.child(parent)
    flow.end(child, JobState.CANCELLED)
    flow.kill(parent)

    flow.update_dependents(gateway)

    assert flow.edges(child) == [(False, False, None)]
    assert flow.notices() == 0


def test_cancelled_dependent_is_counted_in_its_group(gateway, flow):
    group = flow.group()
    parent = flow.member(group)
    child = flow.child(parent, group=group)
    flow.kill(parent)

    assert flow.update_dependents(gateway).group_ids == {group}
    flow.aggregate(gateway, group)

    row = flow.group_row(group)
    assert (row["failed_count"], row["cancelled_count"], row["state"]) == (1, 1, GroupState.FAILED)
    assert (flow.state(child), row["culprit_id"]) == (JobState.CANCELLED, parent)


# Duplicate finished parents, batch limits and deadlines


def test_duplicate_parent_ending_decrements_unmet_once(gateway, flow):
    parent, other = flow.kill(flow.job()), flow.job()
    children = [flow.child(parent, on_failure=OnFailure.RELEASE) for _ in range(2)]
    for child in children:
        flow.edge(child, job=other)
    flow.rows.run("insert into pgbroker.parent_ending (job_id) values (%s)", parent)

    flow.update_dependents(gateway)

    assert flow.states(*children) == [JobState.BLOCKED] * 2
    assert [flow.unmet(child) for child in children] == [1, 1]
    assert flow.notices() == 0


def test_poll_cycle_releases_limited_dependents_and_leaves_rest(gateway, flow, monkeypatch):
    monkeypatch.setattr(dependents, "MAX_RELEASED", 3)
    parent = flow.job()
    children = [flow.child(parent) for _ in range(8)]
    flow.end(parent, JobState.COMPLETED, record_finished_parent=False)

    with gateway.transaction():
        dependents.send_release_dependents(gateway, [parent])
    assert flow.states(*children).count(JobState.PENDING) == 3
    assert flow.notices() == 1

    flow.update_dependents(gateway)
    assert flow.states(*children) == [JobState.PENDING] * 8
    assert flow.notices() == 0


@pytest.mark.parametrize("policy", list(OnFailure))
def test_missed_signal_deadline_fails_dependency(gateway, flow, policy):
    child = flow.job()
    flow.edge(child, signal="stock counted", deadline_in=-1, on_failure=policy)

    flow.update_dependents(gateway)

    expected = {
        OnFailure.CANCEL: JobState.CANCELLED, OnFailure.RELEASE: JobState.PENDING, OnFailure.HOLD: JobState.BLOCKED,
    }  # fmt: skip
    assert flow.state(child) is expected[policy]
    assert flow.edges(child) == [(policy is OnFailure.RELEASE, True, Mentions("stock counted", "deadline"))]


def test_future_deadline_is_ignored_and_existing_reason_is_kept(gateway, flow):
    patient, late = flow.job(), flow.job()
    flow.edge(patient, signal="s", deadline_in=60)
    flow.edge(late, signal="s", deadline_in=-1, reason="the harbour was closed")

    assert flow.update_dependents(gateway).edges == 1

    assert flow.state(patient) is JobState.BLOCKED
    assert flow.archived(late)["reason"] == "the harbour was closed"


# Run groups


def test_group_dependent_runs_on_success_and_is_cancelled_on_failure(gateway, flow):
    good, bad = flow.group("good"), flow.group("bad")
    fine, poor = flow.member(good), flow.member(bad)
    first, second = flow.job(), flow.job()
    flow.edge(first, group=good)
    flow.edge(second, group=bad)
    flow.end(fine, JobState.COMPLETED)
    flow.kill(poor)

    flow.aggregate(gateway, good, bad)
    flow.update_dependents(gateway)

    assert flow.states(first, second) == [JobState.PENDING, JobState.CANCELLED]
    archived = flow.archived(second)
    assert archived["reason"] == Mentions(bad, "bad", poor, "dead")
    assert archived["culprit_id"] == poor


@pytest.mark.parametrize("final_state", [JobState.COMPLETED, JobState.DEAD])
def test_each_callback_runs_only_for_its_group_outcome(gateway, flow, final_state):
    group = flow.group()
    member = flow.member(group)
    on = {callback: flow.job() for callback in Callback}
    for callback, job_id in on.items():
        flow.edge(job_id, group=group, callback=callback)
    flow.end(member, final_state)

    flow.aggregate(gateway, group)
    flow.update_dependents(gateway)

    is_completed = final_state is JobState.COMPLETED
    assert flow.state(on[Callback.COMPLETED]) is (JobState.PENDING if is_completed else JobState.CANCELLED)
    assert flow.state(on[Callback.FAILED]) is (JobState.CANCELLED if is_completed else JobState.PENDING)
    assert flow.state(on[Callback.ENDED]) is JobState.PENDING


def test_ended_callback_waits_for_last_member_of_completed_group(gateway, flow):
    group = flow.group(policy=CompletionPolicy.ANY)
    first, last = flow.member(group), flow.member(group)
    on_completed, on_ended = flow.job(), flow.job()
    flow.edge(on_completed, group=group, callback=Callback.COMPLETED)
    flow.edge(on_ended, group=group, callback=Callback.ENDED)

    flow.end(first, JobState.COMPLETED)
    flow.aggregate(gateway, group)
    flow.update_dependents(gateway)
    assert flow.states(on_completed, on_ended) == [JobState.PENDING, JobState.BLOCKED]

    flow.kill(last)
    flow.aggregate(gateway, group)
    flow.update_dependents(gateway)
    assert flow.state(on_ended) is JobState.PENDING
