"""Those who wait are told how what they wait for has ended: satisfied, cancelled, released or held."""

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, CompletionPolicy, GroupState, OnFailure
from django_pgbroker.store.workflows import dependants
from django_pgbroker.store.workflows.settle import settle_endings
from tests.messages import Mentions
from tests.store.workflow_scene import Workflow

ENDINGS = [JobState.DEAD, JobState.CANCELLED, JobState.EXPIRED]


@pytest.fixture
def flow(rows) -> Workflow:
    return Workflow(rows)


@pytest.mark.parametrize("ending", ENDINGS)
def test_what_waits_for_a_job_that_did_not_complete_is_cancelled_with_its_payload_and_the_reason(gateway, flow, ending):
    parent = flow.job()
    child = flow.child(parent)
    flow.end(parent, ending)

    assert flow.settle(gateway).edges == 1

    archived = flow.archived(child)
    reason = Mentions(parent, "shop.send_receipt", ending.label)
    assert (archived["state"], archived["reason"], archived["culprit_id"]) == (JobState.CANCELLED, reason, parent)
    assert (archived["arguments"], archived["headers"]) == ({"order_id": 7}, {"trace": "abc"})
    assert (archived["correlation_id"], archived["created_by"], archived["version"]) == ("c-1", "alice", 2)
    assert flow.edges(child) == [(False, True, reason)]
    assert flow.rows.one("select count(*) from pgbroker.job_payload where job_id = %s", child) == 0
    assert flow.notices() == 0


def test_a_chain_is_cancelled_to_its_end_and_each_link_names_the_root(gateway, flow):
    root = flow.job()
    chain = [root]
    for _ in range(30):
        chain.append(flow.child(chain[-1]))
    flow.kill(root)

    flow.settle(gateway, batch=3)

    assert set(flow.states(*chain[1:])) == {JobState.CANCELLED}
    assert {flow.archived(each)["culprit_id"] for each in chain[1:]} == {root}
    reason = flow.archived(chain[-1])["reason"]
    assert reason == Mentions(chain[-2], "cancelled", root)
    assert flow.notices() == 0


def test_a_wide_fan_out_goes_in_batches_and_ends(gateway, flow):
    parent = flow.job()
    children = [flow.child(parent) for _ in range(25)]
    flow.kill(parent)

    with gateway.transaction():
        first = settle_endings(gateway, 10)
    assert (first.edges, first.has_more, flow.notices()) == (10, True, 1)
    assert flow.states(*children[9:11]) == [JobState.CANCELLED, JobState.BLOCKED]
    flow.settle(gateway, batch=10)

    assert set(flow.states(*children)) == {JobState.CANCELLED}
    assert flow.notices() == 0


def test_an_edge_that_releases_lets_its_job_run_and_says_why(gateway, flow):
    parent = flow.job()
    child = flow.child(parent, on_failure=OnFailure.RELEASE)
    later = flow.child(parent, on_failure=OnFailure.RELEASE, due_in=3600)
    flow.kill(parent)

    assert flow.settle(gateway).woken_queues == {"default"}

    assert flow.states(child, later) == [JobState.PENDING, JobState.SCHEDULED]
    assert flow.unmet(child) == 0
    assert flow.edges(child) == [(True, True, Mentions(parent, "shop.send_receipt", "dead"))]


def test_an_edge_that_holds_keeps_its_job_blocked_and_shows_the_reason(gateway, flow):
    parent = flow.job()
    child = flow.child(parent, on_failure=OnFailure.HOLD)
    flow.kill(parent)

    assert flow.settle(gateway).woken_queues == frozenset()

    assert (flow.state(child), flow.unmet(child)) == (JobState.BLOCKED, 1)
    assert flow.edges(child) == [(False, True, Mentions(parent, "shop.send_receipt", "dead"))]
    assert flow.notices() == 0


def test_a_job_that_one_edge_releases_and_another_cancels_is_cancelled(gateway, flow):
    first, second = flow.job(), flow.job()
    child = flow.child(first, on_failure=OnFailure.RELEASE)
    flow.edge(child, job=second)
    flow.kill(first)
    flow.kill(second)

    flow.settle(gateway)

    assert flow.state(child) is JobState.CANCELLED
    assert flow.archived(child)["culprit_id"] == second


def test_a_transactional_parent_whose_worker_died_satisfies_its_edges_all_the_same(gateway, flow):
    first, second = flow.job(), flow.job()
    child = flow.child(first, second)
    flow.end(first, JobState.COMPLETED)
    flow.settle(gateway)
    assert (flow.state(child), flow.unmet(child)) == (JobState.BLOCKED, 1)
    flow.end(second, JobState.COMPLETED)

    assert flow.settle(gateway).woken_queues == {"default"}
    assert (flow.state(child), flow.unmet(child)) == (JobState.PENDING, 0)
    assert flow.edges(child) == [(True, False, None)] * 2


def test_a_parent_that_exists_nowhere_has_failed(gateway, flow):
    gone = flow.job()
    child = flow.child(gone)
    flow.rows.run("delete from pgbroker.job where id = %s", gone)
    flow.rows.run("insert into pgbroker.parent_ending (job_id) values (%s)", gone)

    flow.settle(gateway)

    assert flow.state(child) is JobState.CANCELLED
    assert flow.archived(child)["reason"] == Mentions(gone)


def test_the_notice_of_a_parent_that_is_live_again_is_dropped_and_nothing_happens(gateway, flow):
    parent = flow.job()
    child = flow.child(parent)
    flow.rows.run("insert into pgbroker.parent_ending (job_id) values (%s)", parent)

    assert flow.settle(gateway).edges == 0
    assert (flow.state(child), flow.notices()) == (JobState.BLOCKED, 0)


def test_jobs_that_were_cancelled_by_hand_keep_their_edges_open(gateway, flow):
    parent = flow.job()
    child = flow.child(parent)
    flow.end(child, JobState.CANCELLED)
    flow.kill(parent)

    flow.settle(gateway)

    assert flow.edges(child) == [(False, False, None)]
    assert flow.notices() == 0


def test_a_member_that_is_cancelled_with_its_parent_is_counted_in_its_group(gateway, flow):
    group = flow.group()
    parent = flow.member(group)
    child = flow.child(parent, group=group)
    flow.kill(parent)

    assert flow.settle(gateway).group_ids == {group}
    flow.fold(gateway, group)

    row = flow.group_row(group)
    assert (row["failed_count"], row["cancelled_count"], row["state"]) == (1, 1, GroupState.FAILED)
    assert (flow.state(child), row["culprit_id"]) == (JobState.CANCELLED, parent)


# deadlines


def test_two_notices_of_one_parent_lower_the_count_once(gateway, flow):
    parent, other = flow.kill(flow.job()), flow.job()
    children = [flow.child(parent, on_failure=OnFailure.RELEASE) for _ in range(2)]
    for child in children:
        flow.edge(child, job=other)
    flow.rows.run("insert into pgbroker.parent_ending (job_id) values (%s)", parent)

    flow.settle(gateway)

    assert flow.states(*children) == [JobState.BLOCKED] * 2
    assert [flow.unmet(child) for child in children] == [1, 1]
    assert flow.notices() == 0


def test_a_turn_releases_so_many_and_leaves_the_rest_of_a_wide_fan_out_to_the_settler(gateway, flow, monkeypatch):
    monkeypatch.setattr(dependants, "MOST_RELEASED", 3)
    parent = flow.job()
    children = [flow.child(parent) for _ in range(8)]
    flow.end(parent, JobState.COMPLETED, told=False)

    with gateway.transaction():
        dependants.send_release_dependants(gateway, [parent])
    assert flow.states(*children).count(JobState.PENDING) == 3
    assert flow.notices() == 1

    flow.settle(gateway)
    assert flow.states(*children) == [JobState.PENDING] * 8
    assert flow.notices() == 0


@pytest.mark.parametrize("policy", list(OnFailure))
def test_a_signal_that_does_not_come_in_time_fails_its_edge(gateway, flow, policy):
    child = flow.job()
    flow.edge(child, signal="stock counted", deadline_in=-1, on_failure=policy)

    flow.settle(gateway)

    expected = {
        OnFailure.CANCEL: JobState.CANCELLED, OnFailure.RELEASE: JobState.PENDING, OnFailure.HOLD: JobState.BLOCKED,
    }  # fmt: skip
    assert flow.state(child) is expected[policy]
    assert flow.edges(child) == [(policy is OnFailure.RELEASE, True, Mentions("stock counted", "deadline"))]


def test_a_deadline_that_has_not_come_changes_nothing_and_a_reason_that_is_there_is_kept(gateway, flow):
    patient, late = flow.job(), flow.job()
    flow.edge(patient, signal="s", deadline_in=60)
    flow.edge(late, signal="s", deadline_in=-1, reason="the harbour was closed")

    assert flow.settle(gateway).edges == 1

    assert flow.state(patient) is JobState.BLOCKED
    assert flow.archived(late)["reason"] == "the harbour was closed"


# groups


def test_what_waits_for_a_group_runs_when_it_is_completed_and_is_cancelled_when_it_has_failed(gateway, flow):
    good, bad = flow.group("good"), flow.group("bad")
    fine, poor = flow.member(good), flow.member(bad)
    first, second = flow.job(), flow.job()
    flow.edge(first, group=good)
    flow.edge(second, group=bad)
    flow.end(fine, JobState.COMPLETED)
    flow.kill(poor)

    flow.fold(gateway, good, bad)
    flow.settle(gateway)

    assert flow.states(first, second) == [JobState.PENDING, JobState.CANCELLED]
    archived = flow.archived(second)
    assert archived["reason"] == Mentions(bad, "bad", poor, "dead")
    assert archived["culprit_id"] == poor


@pytest.mark.parametrize("ending", [JobState.COMPLETED, JobState.DEAD])
def test_each_callback_runs_after_its_own_ending_alone(gateway, flow, ending):
    group = flow.group()
    member = flow.member(group)
    on = {callback: flow.job() for callback in Callback}
    for callback, job_id in on.items():
        flow.edge(job_id, group=group, callback=callback)
    flow.end(member, ending)

    flow.fold(gateway, group)
    flow.settle(gateway)

    is_completed = ending is JobState.COMPLETED
    assert flow.state(on[Callback.COMPLETED]) is (JobState.PENDING if is_completed else JobState.CANCELLED)
    assert flow.state(on[Callback.FAILED]) is (JobState.CANCELLED if is_completed else JobState.PENDING)
    assert flow.state(on[Callback.ENDED]) is JobState.PENDING


def test_a_callback_of_the_end_waits_for_the_last_member_of_a_group_that_is_completed_before(gateway, flow):
    group = flow.group(policy=CompletionPolicy.ANY)
    first, last = flow.member(group), flow.member(group)
    on_completed, on_ended = flow.job(), flow.job()
    flow.edge(on_completed, group=group, callback=Callback.COMPLETED)
    flow.edge(on_ended, group=group, callback=Callback.ENDED)

    flow.end(first, JobState.COMPLETED)
    flow.fold(gateway, group)
    flow.settle(gateway)
    assert flow.states(on_completed, on_ended) == [JobState.PENDING, JobState.BLOCKED]

    flow.kill(last)
    flow.fold(gateway, group)
    flow.settle(gateway)
    assert flow.state(on_ended) is JobState.PENDING
