"""Deciding a run group's state from its counters and completion policy."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from django_pgbroker.domain.workflows.completion import GroupCounters, decide_group, describe_failure
from django_pgbroker.domain.workflows.dependency_states import CompletionPolicy, GroupState
from tests.messages import mentions

ALL, ANY, AT_LEAST = CompletionPolicy.ALL, CompletionPolicy.ANY, CompletionPolicy.AT_LEAST
SHARE, ALL_FINISHED = CompletionPolicy.SHARE, CompletionPolicy.ALL_FINISHED
OPEN, COMPLETED, FAILED = GroupState.OPEN, GroupState.COMPLETED, GroupState.FAILED


def group(members, completed=0, failed=0, *, policy=ALL, threshold=None, state=OPEN, **more):
    given = {"is_sealed": True, "fails_when_empty": False, "has_ended": False, "cancelled": 0, "expired": 0, **more}
    return GroupCounters(
        id=1, name="daily", state=state, policy=policy, threshold=threshold, parent_id=None, culprit_id=None,
        members=members, completed=completed, failed=failed, **given,
    )  # fmt: skip


@pytest.mark.parametrize(
    ("counted", "state", "has_ended"),
    [
        (group(3, 2), OPEN, False),
        (group(3, 3), COMPLETED, True),
        (group(3, 1, 1), OPEN, False),
        (group(3, 2, 1), FAILED, True),
        (group(3, 2, cancelled=1), FAILED, True),
        (group(3, 2, expired=1), FAILED, True),
        (group(3, 1, policy=ANY), COMPLETED, False),
        (group(3, 0, 3, policy=ANY), FAILED, True),
        (group(5, 2, policy=AT_LEAST, threshold=3), OPEN, False),
        (group(5, 3, policy=AT_LEAST, threshold=3), COMPLETED, False),
        (group(5, 2, 3, policy=AT_LEAST, threshold=3), FAILED, True),
        (group(2, 2, policy=AT_LEAST, threshold=3), FAILED, True),
        (group(10, 7, policy=SHARE, threshold=0.8), OPEN, False),
        (group(100, 7, policy=SHARE, threshold=0.07), COMPLETED, False),
        (group(25, 7, 18, policy=SHARE, threshold=0.28), COMPLETED, True),
        (group(10, 8, policy=SHARE, threshold=0.8), COMPLETED, False),
        (group(10, 7, 3, policy=SHARE, threshold=0.8), FAILED, True),
        (group(3, 1, 1, policy=ALL_FINISHED), OPEN, False),
        (group(3, 1, 2, policy=ALL_FINISHED), COMPLETED, True),
        (group(0), COMPLETED, True),
        (group(0, fails_when_empty=True), FAILED, True),
    ],
)
def test_a_sealed_group_is_decided_by_its_policy(counted, state, has_ended):
    assert decide_group(counted)[:2] == (state, has_ended)


def test_a_failed_group_with_an_open_member_is_open_again():
    result = decide_group(group(3, 2, 0, state=FAILED, has_ended=True))
    assert result == (OPEN, False, True)


COUNTS = st.integers(0, 6)


@given(st.tuples(COUNTS, COUNTS, COUNTS, COUNTS), st.sampled_from(CompletionPolicy), st.sampled_from(GroupState))
def test_group_decision_invariants_hold_for_any_counts(numbers, policy, state):
    still_open, completed, failed, cancelled = numbers
    members = still_open + completed + failed + cancelled
    counted = group(members, completed, failed, cancelled=cancelled, policy=policy, threshold=0.5, state=state)
    result = decide_group(counted)
    if still_open == 0:
        assert (result.state is not OPEN, result.has_ended) == (True, True)
    else:
        assert result.state is not FAILED
    if state is COMPLETED:
        assert result.state is COMPLETED
    again = decide_group(counted._replace(state=result.state, has_ended=result.has_ended))
    assert again == (result.state, result.has_ended, False)


@given(COUNTS, COUNTS, st.sampled_from(CompletionPolicy))
def test_a_group_that_is_not_sealed_is_never_decided(completed, failed, policy):
    counted = group(completed + failed, completed, failed, policy=policy, threshold=0.5, is_sealed=False)
    assert decide_group(counted) == (OPEN, False, False)


@pytest.mark.parametrize(
    ("counted", "why"),
    [
        (group(0, fails_when_empty=True), ["empty"]),
        (group(5, 2, 3, policy=AT_LEAST, threshold=3), [2, 5, 3]),
        (group(5, 0, 5, policy=ANY), [0, 5]),
        (group(10, 7, 3, policy=SHARE, threshold=0.8), [7, 10, 0.8]),
        (group(3, 2, 1), [1, 3]),
    ],
)
def test_failure_description_includes_counts_and_threshold(counted, why):
    assert mentions(describe_failure(counted), *why)
