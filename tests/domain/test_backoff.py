"""Retry policies: how their delays grow, their caps, jitter and validation."""

from datetime import timedelta
from random import Random
from statistics import mean

import pytest
from hypothesis import given
from hypothesis import strategies as st

from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.failures.backoff import (
    MAX_DELAY_SECONDS,
    Constant,
    Decorrelated,
    Delays,
    Exponential,
    Linear,
    RetryPolicy,
)
from tests.messages import mentioning


def always(number):
    return lambda: number


def test_the_bound_doubles_until_the_cap():
    policy = Exponential(base_seconds=1, factor=2, cap_seconds=10, jitter=False)

    assert [policy.delay_seconds(attempt, always(0.0)) for attempt in range(1, 7)] == [1, 2, 4, 8, 10, 10]


@pytest.mark.parametrize("attempt", [16, 50, 2_000, 32_767, 10**9])
def test_delay_for_large_attempt_number_equals_cap(attempt):
    assert (
        Exponential(base_seconds=5, factor=5, cap_seconds=3600, jitter=False).delay_seconds(attempt, always(0.0))
        == 3600
    )


@pytest.mark.parametrize(("drawn", "seconds"), [(0.0, 0.0), (0.25, 1.0), (0.999, 3.996)])
def test_full_jitter_draws_from_zero_to_the_bound(drawn, seconds):
    assert Exponential().delay_seconds(3, always(drawn)) == pytest.approx(seconds)


@given(
    st.floats(0, 1000),
    st.floats(1, 1000),
    st.floats(1000, 10**6),
    st.integers(-5, 10**6),
    st.floats(0, 1, exclude_max=True),
)
def test_delay_is_never_negative_or_above_cap(base, factor, cap, attempt, drawn):
    assert 0 <= Exponential(base, factor, cap).delay_seconds(attempt, always(drawn)) <= cap


def test_constant_delay_does_not_change():
    assert {Constant(30, jitter=0).delay_seconds(attempt, always(0.5)) for attempt in (1, 2, 2000)} == {30.0}


@pytest.mark.parametrize(
    "build",
    [
        lambda: Exponential(base_seconds=-1),
        lambda: Exponential(base_seconds=float("nan")),
        lambda: Exponential(base_seconds="1"),
        lambda: Exponential(base_seconds=10, cap_seconds=5),
        lambda: Exponential(cap_seconds=float("inf")),
        lambda: Exponential(cap_seconds=10**12),
        lambda: Exponential(factor=0.5),
        lambda: Exponential(factor=float("inf")),
        lambda: Exponential(factor=True),
        lambda: Constant(-1),
        lambda: Constant(True),
        lambda: Constant(float("inf")),
        lambda: Constant(None),
        lambda: Constant(30, jitter=-0.1),
        lambda: Constant(30, jitter=1.1),
        lambda: Constant(30, jitter=True),
        lambda: Exponential(jitter=0.2),
        lambda: Decorrelated(base_seconds=-1),
        lambda: Decorrelated(base_seconds=300),
        lambda: Decorrelated(cap_seconds=float("nan")),
        lambda: Linear(-1),
        lambda: Linear(300),
        lambda: Linear(1, cap_seconds=10**12),
        lambda: Linear(1, jitter=None),
        lambda: Delays([]),
        lambda: Delays([1] * 101),
        lambda: Delays(5),
        lambda: Delays("155"),
        lambda: Delays([1, -1]),
        lambda: Delays([1, None]),
        lambda: Delays([1], jitter=2),
    ],
)
def test_invalid_policy_arguments_are_rejected(build):
    with pytest.raises(ConfigurationError):
        build()


def test_built_in_and_duck_typed_policies_satisfy_protocol():
    class Own:
        def delay_seconds(self, attempt, random):
            return 10.0 * attempt

    policies = (Exponential(), Decorrelated(), Constant(1), Linear(1), Delays([1]), Own())
    assert all(isinstance(policy, RetryPolicy) for policy in policies)
    assert not isinstance(30, RetryPolicy)


def test_linear_delay_grows_by_step_until_cap():
    policy = Linear(10, cap_seconds=35, jitter=0)

    assert [policy.delay_seconds(attempt, always(0.5)) for attempt in (1, 2, 3, 4, 10**400)] == [10, 20, 30, 35, 35]


def test_listed_delays_are_used_in_order_and_last_one_repeats():
    policy = Delays([5, 30, 300], jitter=0)

    assert [policy.delay_seconds(attempt, always(0.5)) for attempt in (1, 2, 3, 4, 2000)] == [5, 30, 300, 300, 300]


@pytest.mark.parametrize(
    ("policy", "attempt", "min_delay", "max_delay"),
    [
        (Constant(100), 1, 100, 120),
        (Constant(100, jitter=1), 9, 100, 200),
        (Linear(10), 3, 30, 36),
        (Linear(100), 3, 256 / 1.2, 256),
        (Linear(250), 1, 256 / 1.2, 256),
        (Delays([5, 60]), 2, 60, 72),
        (Constant(MAX_DELAY_SECONDS), 1, MAX_DELAY_SECONDS / 1.2, MAX_DELAY_SECONDS),
    ],
)
def test_jitter_lengthens_fixed_delays_without_exceeding_cap(policy, attempt, min_delay, max_delay):
    assert policy.delay_seconds(attempt, always(0.0)) == pytest.approx(min_delay)
    assert policy.delay_seconds(attempt, always(1 - 1e-12)) == pytest.approx(max_delay)
    assert policy.delay_seconds(attempt, always(1 - 1e-12)) <= max_delay


def test_decorrelated_delay_is_between_base_and_three_times_previous():
    draws = iter([0.5, 0.25])

    # Halfway from 2 to 6 is 4. A quarter of the way from 2 to 12 is 4.5.
    assert Decorrelated(2).delay_seconds(2, lambda: next(draws)) == pytest.approx(4.5)


def test_a_decorrelated_chain_of_any_length_is_bounded():
    drawn = []
    wait = Decorrelated().delay_seconds(10**6, lambda: drawn.append(1) or 0.999)
    assert wait == 256
    assert len(drawn) <= 100


SECONDS = st.floats(0, 10**6)
JITTER = st.floats(0, 1)
POLICIES = st.one_of(
    st.builds(Exponential, st.floats(0, 1000), st.floats(1, 1000), st.floats(1000, 10**6), st.booleans()),
    st.builds(Decorrelated, st.floats(0, 1000), st.floats(1000, 10**6)),
    st.builds(Constant, SECONDS, JITTER),
    st.builds(Linear, st.floats(0, 1000), st.floats(1000, 10**6), JITTER),
    st.builds(Delays, st.lists(SECONDS, min_size=1, max_size=100), JITTER),
)


@given(POLICIES, st.integers(1, 10**6), st.randoms(use_true_random=False))
def test_every_delay_is_within_policy_bounds_and_at_most_a_year(policy, attempt, random):
    min_delay = policy.delay_seconds(attempt, always(0.0))
    max_delay = policy.delay_seconds(attempt, always(1 - 2**-53))
    wait = policy.delay_seconds(attempt, random.random)

    assert 0 <= min_delay <= wait <= max_delay <= getattr(policy, "cap_seconds", MAX_DELAY_SECONDS)


@pytest.mark.parametrize(
    ("policy", "min_delay", "max_delay"),
    [(Exponential(cap_seconds=100), 0, 100), (Constant(50, jitter=1), 50, 100), (Linear(10), 200, 240)],
)
def test_jitter_is_uniformly_distributed(policy, min_delay, max_delay):
    """The mean and quartiles of 10,000 draws match a uniform distribution to within 2% of its width."""
    random = Random(7)
    waits = sorted(policy.delay_seconds(20, random.random) for _ in range(10_000))
    width = max_delay - min_delay

    assert mean(waits) == pytest.approx(min_delay + width / 2, abs=width / 50)
    for part in (0.25, 0.5, 0.75):
        assert waits[int(10_000 * part)] == pytest.approx(min_delay + width * part, abs=width / 50)


def test_decorrelated_delays_cover_their_whole_range():
    random = Random(7)
    waits = sorted(Decorrelated(1, 100).delay_seconds(20, random.random) for _ in range(10_000))

    assert waits[0] < 3
    assert waits[-1] == 100
    # The delays don't cluster at one value, such as the cap.
    assert waits[2_500] < 20 < waits[5_000] < 80


def test_exponential_jitter_of_zero_disables_jitter():
    assert Exponential(jitter=0).jitter is False


@pytest.mark.parametrize("make", [Constant, Decorrelated, Exponential, Linear, lambda span: Delays([span])])
def test_timedelta_error_suggests_number_of_seconds(make):
    with pytest.raises(ConfigurationError, match=mentioning("timedelta", 120)):
        make(timedelta(minutes=2))
