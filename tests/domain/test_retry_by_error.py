"""Retry policies that depend on the error, and the fallback for policies that fail."""

from datetime import timedelta
from types import SimpleNamespace

import pytest

from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.failures.backoff import MAX_DELAY_SECONDS, Constant, Delays, Exponential
from django_pgbroker.domain.failures.retry_by_error import ByError, read_policy, wait_after
from tests.domain.errors import CardRefused, OpaqueError, Refused, StolenCard
from tests.messages import mentions


def fixed(seconds):
    return Constant(seconds, jitter=0)


def wait(policy, error=None, attempt=1):
    return wait_after(read_policy(policy), attempt, lambda: 0.5, error)


def test_most_specific_class_selects_policy_and_others_use_default():
    policy = ByError({Refused: fixed(1), "tests.domain.errors.CardRefused": fixed(2)}, default=fixed(3))

    waits = [wait(policy, error).seconds for error in (Refused(), CardRefused(), StolenCard(), ValueError(), None)]
    assert waits == [1, 2, 2, 3, 3]


def test_policies_can_be_nested_or_functions():
    inner = ByError({StolenCard: lambda attempt: 7}, default=lambda attempt, error: len(str(error)))
    policy = ByError({Refused: inner}, default=fixed(3))

    assert wait(policy, StolenCard()).seconds == 7
    assert wait(policy, CardRefused("four")).seconds == 4
    assert wait(policy, ValueError()).seconds == 3


def test_function_receives_attempt_and_optionally_error():
    assert wait(lambda attempt: attempt * 10, attempt=3).seconds == 30
    assert wait(lambda attempt, error: timedelta(minutes=attempt), ValueError(), attempt=3).seconds == 180
    assert wait(lambda attempt, error: 5 if error is None else 6).seconds == 5


def test_methods_and_callable_objects_are_accepted():
    class Host:
        def wait(self, attempt):
            return 4

        def __call__(self, attempt, error):
            return 5

    assert wait(Host().wait, ValueError()).seconds == 4
    assert wait(Host(), ValueError()).seconds == 5


async def wait_async(attempt):
    return 1


@pytest.mark.parametrize(
    "policy",
    [
        30,
        None,
        "soon",
        lambda: 5,
        lambda attempt, error, more: 5,
        lambda *, attempt: 5,
        wait_async,
        Constant,
        SimpleNamespace(delay_seconds=5),
        SimpleNamespace(delay_seconds=lambda attempt: 5),
        SimpleNamespace(delay_seconds=lambda attempt, random, error: 5),
    ],
)
def test_invalid_policy_is_rejected_at_declaration(policy):
    with pytest.raises(ConfigurationError):
        read_policy(policy)


@pytest.mark.parametrize("policies", [{}, [], {ValueError: 5}, {"ValueError": fixed(1)}, {int: fixed(1)}])
def test_invalid_by_error_mapping_is_rejected(policies):
    with pytest.raises(ConfigurationError):
        ByError(policies)


def raise_exit(attempt):
    raise SystemExit


@pytest.mark.parametrize(
    ("policy", "why"),
    [
        (lambda attempt: 1 / 0, "ZeroDivisionError"),
        (raise_exit, "SystemExit"),
        (lambda attempt: None, "seconds"),
        (lambda attempt: "5", "seconds"),
        (lambda attempt: True, "seconds"),
        (lambda attempt: -1, "seconds"),
        (lambda attempt: float("nan"), "seconds"),
        (lambda attempt: timedelta(-1), "seconds"),
    ],
)
def test_broken_policy_falls_back_to_exponential_and_reports_it(policy, why):
    result = wait(policy, ValueError(), attempt=3)
    assert result.seconds == Exponential().delay_seconds(3, lambda: 0.5) == 2
    assert mentions(result.fault, why, "Exponential()")


@pytest.mark.parametrize("seconds", [float("inf"), 10**400, timedelta.max])
def test_delay_is_capped_at_one_year(seconds):
    assert wait(lambda attempt: seconds) == (MAX_DELAY_SECONDS, None)


def test_class_that_blocks_introspection_uses_policy_of_its_base():
    assert wait(ByError({Exception: Delays([9], jitter=0)}), OpaqueError()).seconds == 9
