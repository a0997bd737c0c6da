"""Previewing a retry policy's delays, and describing the policy."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from django_pgbroker import preview_delays
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.failures.backoff import Constant, Decorrelated, Delays, Exponential, Linear
from django_pgbroker.domain.failures.retry_by_error import ByError, FallbackPolicy, read_policy
from django_pgbroker.domain.failures.retry_preview import describe_delays, describe_policy
from tests.messages import mentioning, mentions, numbers_in


def wait_for_the_bank(attempt):
    return 60


@pytest.mark.parametrize(
    ("policy", "bounds"),
    [
        (Exponential(cap_seconds=3), [(1, 0, 1), (2, 0, 2), (3, 0, 3)]),
        (Decorrelated(cap_seconds=20), [(1, 1, 3), (2, 1, 9), (3, 1, 20)]),
        (Constant(10), [(1, 10, 12), (2, 10, 12), (3, 10, 12)]),
        (Linear(10), [(1, 10, 12), (2, 20, 24), (3, 30, 36)]),
        (Delays([1, 5], jitter=0), [(1, 1, 1), (2, 5, 5), (3, 5, 5)]),
        (ByError({ValueError: Constant(1)}, default=Constant(7, jitter=0)), [(1, 7, 7), (2, 7, 7), (3, 7, 7)]),
        (lambda attempt: attempt * 2, [(1, 2, 2), (2, 4, 4), (3, 6, 6)]),
    ],
)
def test_preview_returns_delay_bounds_for_each_attempt(policy, bounds):
    assert [tuple(each) for each in preview_delays(policy, 3)] == [pytest.approx(each) for each in bounds]


@given(st.integers(1, 1000), st.randoms(use_true_random=False))
def test_every_wait_lies_within_its_preview(attempts, random):
    policy = Decorrelated(2, 100)
    last = preview_delays(policy, attempts)[-1]
    assert last.min_seconds <= policy.delay_seconds(attempts, random.random) <= last.max_seconds


@pytest.mark.parametrize("attempts", [0, -1, 1001, 1.5, True, None])
def test_an_impossible_number_of_attempts_is_refused(attempts):
    with pytest.raises(ConfigurationError, match=mentioning("attempts")):
        preview_delays(Exponential(), attempts)


@pytest.mark.parametrize(
    ("policy", "values"),
    [
        (Exponential(), ["1.0 s", "4 min 16 s", "jitter"]),
        (Exponential(factor=3, jitter=False), [3, "1.0 s", "4 min 16 s"]),
        (Decorrelated(), ["1.0 s", "4 min 16 s"]),
        (Constant(30), ["30 s", "20%"]),
        (Linear(10, jitter=0), ["10 s", "4 min 16 s"]),
        (Delays([5, 30]), ["5.0 s", "30 s", "20%"]),
        (wait_for_the_bank, ["wait_for_the_bank"]),
        (ByError({"a.B": Constant(30, 0)}, Constant(0, 0)), ["a.B", "30 s", "0 s"]),
        (FallbackPolicy(Constant(30, 0), "unreadable"), ["30 s", "unreadable"]),
    ],
)
def test_a_policy_description_contains_its_values(policy, values):
    assert mentions(describe_policy(read_policy(policy)), *values)


def test_policies_with_the_same_values_have_different_descriptions():
    policies = [Exponential(), Exponential(jitter=False), Decorrelated(), Linear(1), Linear(1, jitter=0)]
    assert len({describe_policy(policy) for policy in policies}) == len(policies)


def test_a_delay_description_contains_each_attempt_and_its_bounds():
    assert numbers_in(describe_delays(preview_delays(Delays([0, 5]), 2))) == [1, 0, 2, 5, 6]
    assert numbers_in(describe_delays(preview_delays(Exponential(), 1))) == [1, 1]
