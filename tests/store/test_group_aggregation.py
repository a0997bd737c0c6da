"""Test aggregating run group deltas into counters and group states, including nested groups."""

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.workflows.dependency_states import CompletionPolicy, GroupState
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.workflows.run_groups import aggregate_groups, find_uncounted_groups
from tests.messages import Mentions
from tests.store.jobs import completed, result
from tests.store.workflow_rows import WorkflowRows


@pytest.fixture
def flow(rows) -> WorkflowRows:
    return WorkflowRows(rows)


def counts(flow, group_id):
    row = flow.group_row(group_id)
    return tuple(row[f"{name}_count"] for name in ("member", "completed", "failed", "cancelled", "expired"))


def test_members_are_counted_by_final_state_and_each_delta_once(gateway, flow):
    group = flow.group()
    members = [flow.member(group) for _ in range(5)]
    for member, final_state in zip(members, [10, 13, 11, 12], strict=False):
        flow.end(member, JobState(final_state))

    aggregated = flow.aggregate(gateway, group)

    assert counts(flow, group) == (5, 1, 1, 1, 1)
    assert (aggregated.deltas, aggregated.decided, flow.deltas()) == (10, frozenset(), 0)
    assert flow.aggregate(gateway, group).deltas == 0
    assert counts(flow, group) == (5, 1, 1, 1, 1)


def test_acknowledged_members_are_counted(gateway, flow):
    group = flow.group()
    for _ in range(3):
        flow.member(group)
    first, second, third = flow.claim(gateway, 3)
    acknowledge_jobs(gateway, [completed(first), completed(second), result(third, Outcome.FAILED, JobState.DEAD)])
    assert flow.aggregate(gateway, group).decided == {group}
    assert counts(flow, group) == (3, 2, 1, 0, 0)
    row = flow.group_row(group)
    assert (row["state"], row["culprit_id"]) == (GroupState.FAILED, third.id)
    assert row["reason"] == Mentions(third.id, "shop.send_receipt", "dead")
    assert row["finished_at"] is not None
    assert row["ended_at"] is not None


def test_unsealed_group_stays_open_after_all_members_finish(gateway, flow):
    group = flow.group(sealed=False)
    first, second = flow.member(group), flow.member(group)
    flow.end(first, JobState.COMPLETED)
    flow.end(second, JobState.COMPLETED)
    flow.aggregate(gateway, group)
    assert (flow.group_state(group), flow.group_row(group)["ended_at"]) == (GroupState.OPEN, None)

    flow.rows.run("update pgbroker.run_group set sealed_at = now()")
    assert flow.aggregate(gateway, group).decided == {group}
    assert flow.group_state(group) is GroupState.COMPLETED


def test_a_dead_member_may_be_redriven_before_the_group_fails(gateway, flow):
    group = flow.group()
    dead, living = flow.member(group), flow.member(group)
    flow.kill(dead)
    flow.aggregate(gateway, group)
    assert flow.group_state(group) is GroupState.OPEN
    flow.delta(group, failed=-1)
    flow.delta(group, completed=1)
    flow.end(living, JobState.COMPLETED)
    flow.aggregate(gateway, group)
    assert flow.group_state(group) is GroupState.COMPLETED


def test_completed_group_stays_completed_when_later_member_fails(gateway, flow):
    group = flow.group(policy=CompletionPolicy.ANY)
    first, second = flow.member(group), flow.member(group)
    flow.end(first, JobState.COMPLETED)
    flow.aggregate(gateway, group)
    finished_at = flow.group_row(group)["finished_at"]
    assert flow.group_row(group)["ended_at"] is None
    flow.kill(second)
    assert flow.aggregate(gateway, group).decided == {group}
    row = flow.group_row(group)
    assert (row["state"], row["finished_at"]) == (GroupState.COMPLETED, finished_at)
    assert row["ended_at"] is not None


@pytest.mark.parametrize(("fails", "state"), [(False, GroupState.COMPLETED), (True, GroupState.FAILED)])
def test_empty_group_follows_fails_when_empty(gateway, flow, fails, state):
    group = flow.group(fails_when_empty=fails)
    assert flow.aggregate(gateway, group).decided == {group}
    assert flow.group_state(group) is state


def test_group_stays_open_until_all_delta_batches_are_aggregated(gateway, flow):
    group = flow.group()
    for _ in range(6):
        flow.end(flow.member(group), JobState.COMPLETED)
    rounds = 0
    while flow.deltas():
        assert flow.group_state(group) is GroupState.OPEN
        with gateway.transaction():
            aggregated = aggregate_groups(gateway, [group], batch=3)
        rounds += 1
    assert (rounds, aggregated.unfinished) == (5, frozenset())
    assert counts(flow, group) == (6, 6, 0, 0, 0)
    assert flow.group_state(group) is GroupState.COMPLETED


# Nested groups


def test_a_nested_group_is_one_member_of_its_parent(gateway, flow):
    outer = flow.group("outer")
    inner = flow.group("inner", parent=outer)
    other = flow.member(outer)
    members = [flow.member(inner) for _ in range(3)]
    for member in members:
        flow.end(member, JobState.COMPLETED)
    flow.end(other, JobState.COMPLETED)

    assert flow.aggregate(gateway, inner).decided == {inner, outer}

    assert counts(flow, outer) == (2, 2, 0, 0, 0)
    assert flow.group_state(outer) is GroupState.COMPLETED


def test_root_cause_is_cleared_when_redriven_member_completes(gateway, flow):
    outer = flow.group("outer", sealed=False)
    redriven = flow.member(outer)
    flow.delta(outer, failed=1)
    flow.rows.run("update pgbroker.run_group_delta set culprit_id = %s where failed = 1", redriven)
    flow.aggregate(gateway, outer)
    assert flow.group_row(outer)["culprit_id"] == redriven

    flow.delta(outer, failed=-1)
    flow.end(redriven, JobState.COMPLETED)
    flow.aggregate(gateway, outer)
    assert flow.group_row(outer)["culprit_id"] is None


def test_outdated_root_cause_is_replaced_by_nested_groups_root_cause(gateway, flow):
    outer = flow.group("outer")
    redriven = flow.member(outer)
    broken = flow.member(flow.group("inner", parent=outer))
    flow.end(redriven, JobState.COMPLETED)
    flow.rows.run("update pgbroker.run_group set culprit_id = %s where id = %s", redriven, outer)
    flow.kill(broken)

    flow.aggregate(gateway, *flow.group_ids())

    assert flow.group_state(outer) is GroupState.FAILED
    assert flow.group_row(outer)["culprit_id"] == broken


def test_nested_group_failure_propagates_with_job_as_root_cause(gateway, flow):
    outer = flow.group("outer")
    middle = flow.group("middle", parent=outer)
    inner = flow.group("inner", parent=middle)
    dead = flow.member(inner)
    flow.kill(dead)
    flow.aggregate(gateway, inner)
    assert [flow.group_state(each) for each in (inner, middle, outer)] == [GroupState.FAILED] * 3
    assert {flow.group_row(each)["culprit_id"] for each in (inner, middle, outer)} == {dead}
    assert flow.group_row(outer)["reason"] == Mentions(dead, "shop.send_receipt", "dead")

    flow.delta(inner, failed=-1)
    flow.aggregate(gateway, inner)
    assert [flow.group_state(each) for each in (inner, middle, outer)] == [GroupState.OPEN] * 3
    assert counts(flow, outer) == (1, 0, 0, 0, 0)
    flow.delta(inner, completed=1)
    flow.aggregate(gateway, inner)
    assert [flow.group_state(each) for each in (inner, middle, outer)] == [GroupState.COMPLETED] * 3


def test_nested_group_that_fails_then_completes_is_counted_once(gateway, flow):
    outer = flow.group("outer")
    inner = flow.group("inner", parent=outer)
    flow.kill(flow.member(inner))
    flow.aggregate(gateway, inner)
    flow.delta(inner, failed=-1)
    flow.delta(inner, completed=1)
    flow.aggregate(gateway, inner)
    assert counts(flow, outer) == (1, 1, 0, 0, 0)


# Updating dependents and finding groups with deltas


def test_parent_ending_is_written_only_for_groups_with_dependents(gateway, flow):
    lonely, awaited = flow.group("lonely"), flow.group("awaited")
    flow.edge(flow.job(), group=awaited)
    flow.aggregate(gateway, lonely, awaited)
    assert flow.rows.one("select array_agg(run_group_id) from pgbroker.parent_ending") == [awaited]


def test_find_uncounted_groups_is_distinct_and_paginated(gateway, flow):
    groups = [flow.group(f"g{number}") for number in range(4)]
    for group in groups:
        flow.delta(group, members=1)
    flow.aggregate(gateway, groups[2])
    assert find_uncounted_groups(gateway, 10) == [groups[0], groups[1], groups[3]]
    assert find_uncounted_groups(gateway, 2) == groups[:2]
    assert find_uncounted_groups(gateway, 10, after=groups[1]) == [groups[3]]


def test_deleted_group_is_not_reported_busy(gateway, flow):
    flow.delta(4711, members=1)
    assert flow.aggregate(gateway, 4711).busy == frozenset()
