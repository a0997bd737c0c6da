"""Serializing a retry policy into a job's headers, and rejecting invalid stored policies."""

import json
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from django_pgbroker.domain.errors import ConfigurationError, InvalidOption
from django_pgbroker.domain.failures.backoff import Constant, Decorrelated, Delays, Exponential, Linear, RetryPolicy
from django_pgbroker.domain.failures.retry_by_error import ByError, wait_after
from django_pgbroker.domain.failures.stored_policy import (
    as_json,
    find_stored_policy,
    from_json,
    write_retry,
)
from django_pgbroker.domain.internal_headers import RETRY_HEADER, without_internal_headers
from tests.domain.errors import CardRefused

SECONDS = st.floats(0, 10**6)
PLAIN = st.one_of(
    st.builds(Exponential, st.floats(0, 1000), st.floats(1, 1000), st.floats(1000, 10**6), st.booleans()),
    st.builds(Decorrelated, st.floats(0, 1000), st.floats(1000, 10**6)),
    st.builds(Constant, SECONDS, st.floats(0, 1)),
    st.builds(Linear, st.floats(0, 1000), st.floats(1000, 10**6), st.floats(0, 1)),
    st.builds(Delays, st.lists(SECONDS, min_size=1, max_size=100), st.floats(0, 1)),
)


@given(PLAIN)
def test_plain_policy_round_trips(policy):
    assert from_json(json.loads(json.dumps(as_json(policy)))) == policy


@given(PLAIN, PLAIN, PLAIN)
def test_by_error_round_trips_with_dotted_class_names(first, second, default):
    stored = json.loads(json.dumps(as_json(ByError({CardRefused: first, "a.B": second}, default))))
    assert from_json(stored) == ByError({"tests.domain.errors.CardRefused": first, "a.B": second}, default)
    back = wait_after(from_json(stored), 3, lambda: 0.5, CardRefused())
    assert back == wait_after(first, 3, lambda: 0.5)


class Own:
    def delay_seconds(self, attempt, random):
        return 5


@pytest.mark.parametrize("policy", [Own(), lambda attempt: 5, ByError({ValueError: lambda attempt: 5}), 30, None])
def test_unserializable_policy_error_lists_supported_policies(policy):
    with pytest.raises(InvalidOption, match="Exponential"):
        write_retry(policy)


def test_by_error_nesting_depth_is_limited():
    policy = ByError({"a.B": Constant(1)})
    for _ in range(3):
        policy = ByError({"a.B": policy})
    with pytest.raises(InvalidOption):
        write_retry(policy)


@pytest.mark.parametrize(
    "stored",
    [
        5,
        "x",
        [],
        {},
        {"kind": "constant"},
        {"kind": "constant", "seconds": -1},
        {"kind": "constant", "seconds": "5"},
        {"kind": "constant", "seconds": 5, "more": 1},
        {"kind": "magic", "seconds": 5},
        {"kind": ["constant"]},
        {"kind": None},
        {"kind": "exponential", "base_seconds": 10**400},
        {"kind": "by_error"},
        {"kind": "by_error", "rules": 5, "default": {}},
        {"kind": "by_error", "rules": [["a.B"]], "default": {"kind": "constant", "seconds": 1}},
        {"kind": "by_error", "rules": [["os.system(1)", {"kind": "constant", "seconds": 1}]], "default": {}},
    ],
)
def test_invalid_stored_policy_raises_configuration_error(stored):
    with pytest.raises(ConfigurationError):
        find_stored_policy(json.dumps({RETRY_HEADER: stored}))


@pytest.mark.parametrize("headers", [None, "{}", '{"a": "pgbroker.retry"}', f'{{"{RETRY_HEADER}": null}}'])
def test_headers_without_a_policy_have_none(headers):
    assert find_stored_policy(headers) is None


ANYTHING = st.recursive(
    st.none() | st.booleans() | st.floats() | st.text(),
    lambda each: st.lists(each) | st.dictionaries(st.sampled_from(["kind", "seconds", "rules", "default"]), each),
)


@given(ANYTHING)
def test_arbitrary_stored_value_raises_only_configuration_error(value):
    with suppress(ConfigurationError):
        assert isinstance(find_stored_policy(json.dumps({RETRY_HEADER: value})), RetryPolicy | None)


def test_internal_headers_are_hidden():
    assert without_internal_headers({"language": "de", RETRY_HEADER: {"kind": "constant"}}) == {"language": "de"}
