"""Circuit breakers as the code declares them: impossible rules are refused at once, resources are shared."""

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
def test_impossible_rules_are_refused_and_the_message_names_the_argument(given):
    with pytest.raises(ConfigurationError, match=next(iter(given))):
        CircuitBreaker(**given)


def test_spans_are_timedeltas_or_seconds():
    rules = CircuitBreaker(open_for=timedelta(minutes=2), window=30)
    assert (rules.open_seconds, rules.window_seconds) == (120.0, 30.0)


def test_a_dict_of_arguments_is_read_and_a_wrong_word_is_refused_with_the_right_one():
    assert read_breaker("queue 'mail'", {"failures": 3}) == CircuitBreaker(failures=3)
    with pytest.raises(ConfigurationError, match=r"queue 'mail'.*'failure'.*'failures'"):
        read_breaker("queue 'mail'", {"failure": 3})
    with pytest.raises(ConfigurationError, match="queue 'mail'.*failures"):
        read_breaker("queue 'mail'", {"failures": 0})


def test_what_is_no_breaker_is_refused():
    with pytest.raises(ConfigurationError, match="job type 'a.b'.*CircuitBreaker"):
        read_breaker("job type 'a.b'", 5)


def test_types_of_one_resource_share_a_breaker_and_all_others_have_their_own():
    stripe, own = CircuitBreaker(resource="stripe"), CircuitBreaker()
    declared = collect_breakers(
        [(("a.charge", "a.pay"), stripe), (("b.refund",), stripe), (("c.mail",), own)], {"mail": own}
    )
    assert [(each.name, each.job_types, each.queue) for each in declared] == [
        ("queue:mail", (), "mail"),
        ("resource:stripe", ("a.charge", "a.pay", "b.refund"), None),
        ("type:c.mail", ("c.mail",), None),
    ]
