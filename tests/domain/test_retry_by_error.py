"""Policies that look at the error, and what becomes of those that break."""

from datetime import timedelta
from types import SimpleNamespace

import pytest

from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.failures.backoff import LONGEST_DELAY_SECONDS, Constant, Delays, Exponential
from django_pgbroker.domain.failures.retry_by_error import ByError, read_policy, wait_after
from tests.domain.errors import CardRefused, Odd, Refused, StolenCard
from tests.messages import mentions


def fixed(seconds):
    return Constant(seconds, jitter=0)


def wait(policy, error=None, attempt=1):
    return wait_after(read_policy(policy), attempt, lambda: 0.5, error)


def test_the_nearest_class_of_the_error_chooses_and_all_others_take_the_default():
    policy = ByError({Refused: fixed(1), "tests.domain.errors.CardRefused": fixed(2)}, default=fixed(3))

    waits = [wait(policy, error).seconds for error in (Refused(), CardRefused(), StolenCard(), ValueError(), None)]
    assert waits == [1, 2, 2, 3, 3]


def test_policies_may_be_nested_and_functions():
    inner = ByError({StolenCard: lambda attempt: 7}, default=lambda attempt, error: len(str(error)))
    policy = ByError({Refused: inner}, default=fixed(3))

    assert wait(policy, StolenCard()).seconds == 7
    assert wait(policy, CardRefused("four")).seconds == 4
    assert wait(policy, ValueError()).seconds == 3


def test_a_function_is_given_the_attempt_and_where_it_takes_two_the_error():
    assert wait(lambda attempt: attempt * 10, attempt=3).seconds == 30
    assert wait(lambda attempt, error: timedelta(minutes=attempt), ValueError(), attempt=3).seconds == 180
    assert wait(lambda attempt, error: 5 if error is None else 6).seconds == 5


def test_a_method_and_a_callable_object_are_functions_too():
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
def test_what_cannot_be_a_policy_is_refused_when_it_is_declared(policy):
    with pytest.raises(ConfigurationError):
        read_policy(policy)


@pytest.mark.parametrize("policies", [{}, [], {ValueError: 5}, {"ValueError": fixed(1)}, {int: fixed(1)}])
def test_a_choice_that_makes_no_sense_is_refused(policies):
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
def test_one_that_breaks_is_replaced_by_exponential_back_off_and_says_so(policy, why):
    answer = wait(policy, ValueError(), attempt=3)
    assert answer.seconds == Exponential().delay_seconds(3, lambda: 0.5) == 2
    assert mentions(answer.fault, why, "Exponential()")


@pytest.mark.parametrize("seconds", [float("inf"), 10**400, timedelta.max])
def test_no_answer_is_longer_than_a_year(seconds):
    assert wait(lambda attempt: seconds) == (LONGEST_DELAY_SECONDS, None)


def test_an_error_whose_class_hides_itself_takes_the_policy_of_its_base():
    assert wait(ByError({Exception: Delays([9], jitter=0)}), Odd()).seconds == 9
