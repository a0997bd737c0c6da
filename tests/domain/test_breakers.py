"""Declaring circuit breakers: validating their arguments, and sharing a breaker through a resource."""

from datetime import timedelta

import pytest

from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.failures.breakers import CircuitBreaker, collect_breakers, read_breaker


@pytest.mark.parametrize(
    "given",
    [
        {"failures": 0}, {"failures": True}, {"failures": 2.5}, {"open_for": 0}, {"open_for": "60"},
        {"open_for": timedelta(days=2)}, {"window": 0.5}, {"window": float("nan")}, {"share": 0}, {"share": 1.1},
        {"share": True}, {"share": "all"}, {"probes": 0}, {"probes": 101}, {"resource": ""}, {"resource": "a b"},
        {"resource": 7},
    ],
    ids=str,
)  # fmt: skip
def test_invalid_argument_error_names_the_argument(given):
    with pytest.raises(ConfigurationError, match=next(iter(given))):
        CircuitBreaker(**given)


def test_by_default_five_failures_open_a_breaker_for_a_minute():
    rules = CircuitBreaker()
    assert (rules.failures, rules.open_seconds) == (5, 60)


def test_durations_accept_timedelta_or_seconds():
    rules = CircuitBreaker(open_for=timedelta(minutes=2), window=30)
    assert (rules.open_seconds, rules.window_seconds) == (120.0, 30.0)


def test_dict_is_accepted_and_unknown_key_error_suggests_correct_key():
    assert read_breaker("queue 'mail'", {"failures": 3}) == CircuitBreaker(failures=3)
    with pytest.raises(ConfigurationError, match=r"queue 'mail'.*'failure'.*'failures'"):
        read_breaker("queue 'mail'", {"failure": 3})
    with pytest.raises(ConfigurationError, match="queue 'mail'.*failures"):
        read_breaker("queue 'mail'", {"failures": 0})


def test_value_of_wrong_type_is_rejected():
    with pytest.raises(ConfigurationError, match="job type 'a.b'.*CircuitBreaker"):
        read_breaker("job type 'a.b'", 5)


def test_only_job_types_with_same_resource_share_a_breaker():
    stripe, own = CircuitBreaker(resource="stripe"), CircuitBreaker()
    declared = collect_breakers(
        [(("a.charge", "a.pay"), stripe), (("b.refund",), stripe), (("c.mail",), own)], {"mail": own}
    )
    assert [(each.name, each.job_types, each.queue) for each in declared] == [
        ("queue:mail", (), "mail"),
        ("resource:stripe", ("a.charge", "a.pay", "b.refund"), None),
        ("type:c.mail", ("c.mail",), None),
    ]
