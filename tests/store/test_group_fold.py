"""What was appended for a group is counted once, and the group, its parent and those who wait are told."""

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.workflows.dependency_states import CompletionPolicy, GroupState
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.workflows.group_fold import find_uncounted_groups, fold_groups
from tests.messages import Mentions
from tests.store.jobs import completed, verdict
from tests.store.workflow_scene import Workflow


@pytest.fixture
def flow(rows) -> Workflow:
    return Workflow(rows)


def counts(flow, group_id):
    row = flow.group_row(group_id)
    return tuple(row[f"{name}_count"] for name in ("member", "completed", "failed", "cancelled", "expired"))


def test_members_are_counted_by_how_they_ended_and_each_delta_once(gateway, flow):
    group = flow.group()
    members = [flow.member(group) for _ in range(5)]
    for member, ending in zip(members, [10, 13, 11, 12], strict=False):
        flow.end(member, JobState(ending))

    folded = flow.fold(gateway, group)

    assert counts(flow, group) == (5, 1, 1, 1, 1)
    assert (folded.deltas, folded.decided, flow.deltas()) == (10, frozenset(), 0)
    assert flow.fold(gateway, group).deltas == 0
    assert counts(flow, group) == (5, 1, 1, 1, 1)


def test_what_a_worker_acknowledges_is_counted(gateway, flow):
    group = flow.group()
    for _ in range(3):
        flow.member(group)
    first, second, third = flow.claim(gateway, 3)
    acknowledge_jobs(gateway, [completed(first), completed(second), verdict(third, Outcome.FAILED, JobState.DEAD)])
    assert flow.fold(gateway, group).decided == {group}
    assert counts(flow, group) == (3, 2, 1, 0, 0)
    row = flow.group_row(group)
    assert (row["state"], row["culprit_id"]) == (GroupState.FAILED, third.id)
    assert row["reason"] == Mentions(third.id, "shop.send_receipt", "dead")
    assert row["finished_at"] is not None
    assert row["ended_at"] is not None


def test_a_group_is_not_decided_before_it_is_sealed_nor_before_its_last_member_has_ended(gateway, flow):
    group = flow.group(sealed=False)
    first, second = flow.member(group), flow.member(group)
    flow.end(first, JobState.COMPLETED)
    flow.end(second, JobState.COMPLETED)
    flow.fold(gateway, group)
    assert (flow.group_state(group), flow.group_row(group)["ended_at"]) == (GroupState.OPEN, None)

    flow.rows.run("update pgbroker.run_group set sealed_at = now()")
    assert flow.fold(gateway, group).decided == {group}
    assert flow.group_state(group) is GroupState.COMPLETED


def test_a_dead_member_may_be_redriven_before_the_group_fails(gateway, flow):
    group = flow.group()
    dead, living = flow.member(group), flow.member(group)
    flow.kill(dead)
    flow.fold(gateway, group)
    assert flow.group_state(group) is GroupState.OPEN
    flow.delta(group, failed=-1)
    flow.delta(group, completed=1)
    flow.end(living, JobState.COMPLETED)
    flow.fold(gateway, group)
    assert flow.group_state(group) is GroupState.COMPLETED


def test_a_completed_group_stays_so_whatever_its_other_members_come_to(gateway, flow):
    group = flow.group(policy=CompletionPolicy.ANY)
    first, second = flow.member(group), flow.member(group)
    flow.end(first, JobState.COMPLETED)
    flow.fold(gateway, group)
    finished_at = flow.group_row(group)["finished_at"]
    assert flow.group_row(group)["ended_at"] is None
    flow.kill(second)
    assert flow.fold(gateway, group).decided == {group}
    row = flow.group_row(group)
    assert (row["state"], row["finished_at"]) == (GroupState.COMPLETED, finished_at)
    assert row["ended_at"] is not None


@pytest.mark.parametrize(("fails", "state"), [(False, GroupState.COMPLETED), (True, GroupState.FAILED)])
def test_an_empty_group_is_decided_as_it_was_asked(gateway, flow, fails, state):
    group = flow.group(fails_when_empty=fails)
    assert flow.fold(gateway, group).decided == {group}
    assert flow.group_state(group) is state


def test_deltas_beyond_the_batch_are_left_and_decide_nothing_before_they_are_counted(gateway, flow):
    group = flow.group()
    for _ in range(6):
        flow.end(flow.member(group), JobState.COMPLETED)
    rounds = 0
    while flow.deltas():
        assert flow.group_state(group) is GroupState.OPEN
        with gateway.transaction():
            folded = fold_groups(gateway, [group], batch=3)
        rounds += 1
    assert (rounds, folded.unfinished) == (5, frozenset())
    assert counts(flow, group) == (6, 6, 0, 0, 0)
    assert flow.group_state(group) is GroupState.COMPLETED


# nested groups


def test_a_nested_group_is_one_member_of_its_parent(gateway, flow):
    outer = flow.group("outer")
    inner = flow.group("inner", parent=outer)
    other = flow.member(outer)
    members = [flow.member(inner) for _ in range(3)]
    for member in members:
        flow.end(member, JobState.COMPLETED)
    flow.end(other, JobState.COMPLETED)

    assert flow.fold(gateway, inner).decided == {inner, outer}

    assert counts(flow, outer) == (2, 2, 0, 0, 0)
    assert flow.group_state(outer) is GroupState.COMPLETED


def test_a_member_that_came_back_and_completed_is_no_culprit_any_more(gateway, flow):
    outer = flow.group("outer", sealed=False)
    mended = flow.member(outer)
    flow.delta(outer, failed=1)
    flow.rows.run("update pgbroker.run_group_delta set culprit_id = %s where failed = 1", mended)
    flow.fold(gateway, outer)
    assert flow.group_row(outer)["culprit_id"] == mended

    flow.delta(outer, failed=-1)
    flow.end(mended, JobState.COMPLETED)
    flow.fold(gateway, outer)
    assert flow.group_row(outer)["culprit_id"] is None


def test_a_culprit_that_is_none_any_more_gives_way_to_the_one_of_a_nested_group(gateway, flow):
    outer = flow.group("outer")
    mended = flow.member(outer)
    broken = flow.member(flow.group("inner", parent=outer))
    flow.end(mended, JobState.COMPLETED)
    flow.rows.run("update pgbroker.run_group set culprit_id = %s where id = %s", mended, outer)
    flow.kill(broken)

    flow.fold(gateway, *flow.group_ids())

    assert flow.group_state(outer) is GroupState.FAILED
    assert flow.group_row(outer)["culprit_id"] == broken


def test_a_nested_group_that_fails_fails_its_parent_and_the_culprit_is_the_job(gateway, flow):
    outer = flow.group("outer")
    middle = flow.group("middle", parent=outer)
    inner = flow.group("inner", parent=middle)
    dead = flow.member(inner)
    flow.kill(dead)
    flow.fold(gateway, inner)
    assert [flow.group_state(each) for each in (inner, middle, outer)] == [GroupState.FAILED] * 3
    assert {flow.group_row(each)["culprit_id"] for each in (inner, middle, outer)} == {dead}
    assert flow.group_row(outer)["reason"] == Mentions(dead, "shop.send_receipt", "dead")

    flow.delta(inner, failed=-1)
    flow.fold(gateway, inner)
    assert [flow.group_state(each) for each in (inner, middle, outer)] == [GroupState.OPEN] * 3
    assert counts(flow, outer) == (1, 0, 0, 0, 0)
    flow.delta(inner, completed=1)
    flow.fold(gateway, inner)
    assert [flow.group_state(each) for each in (inner, middle, outer)] == [GroupState.COMPLETED] * 3


def test_a_group_that_failed_and_completes_between_two_folds_is_counted_once_by_its_parent(gateway, flow):
    outer = flow.group("outer")
    inner = flow.group("inner", parent=outer)
    flow.kill(flow.member(inner))
    flow.fold(gateway, inner)
    flow.delta(inner, failed=-1)
    flow.delta(inner, completed=1)
    flow.fold(gateway, inner)
    assert counts(flow, outer) == (1, 1, 0, 0, 0)


# who is told


def test_a_notice_is_written_only_where_somebody_waits(gateway, flow):
    lonely, awaited = flow.group("lonely"), flow.group("awaited")
    flow.edge(flow.job(), group=awaited)
    flow.fold(gateway, lonely, awaited)
    assert flow.rows.one("select array_agg(run_group_id) from pgbroker.parent_ending") == [awaited]


def test_groups_with_something_to_count_are_found_each_once_and_behind_a_given_one(gateway, flow):
    groups = [flow.group(f"g{number}") for number in range(4)]
    for group in groups:
        flow.delta(group, members=1)
    flow.fold(gateway, groups[2])
    assert find_uncounted_groups(gateway, 10) == [groups[0], groups[1], groups[3]]
    assert find_uncounted_groups(gateway, 2) == groups[:2]
    assert find_uncounted_groups(gateway, 10, after=groups[1]) == [groups[3]]


def test_a_group_that_is_gone_is_nobodys_business(gateway, flow):
    flow.delta(4711, members=1)
    assert flow.fold(gateway, 4711).busy == frozenset()
