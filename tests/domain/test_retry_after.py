"""Reading ``Retry-After`` from exceptions, and ignoring invalid values."""

from datetime import UTC, datetime, timedelta
from email.utils import format_datetime
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from django_pgbroker.domain.failures.backoff import MAX_DELAY_SECONDS
from django_pgbroker.domain.failures.retry_after import apply_retry_after, find_retry_after


class Throttled(Exception):
    def __init__(self, retry_after=None, headers=None):
        super().__init__()
        if retry_after is not None:
            self.retry_after = retry_after
        if headers is not None:
            self.response = SimpleNamespace(headers=headers)


@pytest.mark.parametrize("given", [30, 30.0, "30", " 30 ", timedelta(seconds=30)])
def test_retry_after_attribute_accepts_number_string_or_timedelta(given):
    assert find_retry_after(Throttled(given)) == 30


@pytest.mark.parametrize("name", ["Retry-After", "retry-after"])
def test_response_header_is_read(name):
    assert find_retry_after(Throttled(headers={name: "120"})) == 120


def test_header_accepts_http_date_and_ignores_past_date():
    later = format_datetime(datetime.now(UTC) + timedelta(hours=1), usegmt=True)
    assert find_retry_after(Throttled(headers={"Retry-After": later})) == pytest.approx(3600, abs=60)
    assert find_retry_after(Throttled(headers={"Retry-After": "Wed, 21 Oct 2015 07:28:00 GMT"})) is None


def test_urllib_style_headers_attribute_is_read():
    error = Throttled()
    error.headers = {"Retry-After": "7"}
    assert find_retry_after(error) == 7


def test_causes_are_searched_and_cyclic_causes_terminate():
    outer, inner = ValueError(), Throttled(9)
    outer.__cause__ = inner
    assert find_retry_after(outer) == 9

    first, second = ValueError(), KeyError()
    first.__cause__, second.__cause__ = second, first
    assert find_retry_after(first) is None


@pytest.mark.parametrize(
    "given",
    [
        -1,
        float("nan"),
        float("inf"),
        10**400,
        "soon",
        "",
        "-5",
        "1e9",
        "1" * 1000,
        True,
        [],
        b"5",
        object(),
        timedelta(-1),
    ],
    ids=lambda value: repr(value)[:20],
)
def test_invalid_value_is_ignored(given):
    assert find_retry_after(Throttled(given)) is None
    assert find_retry_after(Throttled(headers={"Retry-After": given})) is None


class RaisingProperties(Exception):
    @property
    def retry_after(self):
        raise SystemExit

    @property
    def response(self):
        raise RuntimeError("no response")

    @property
    def headers(self):
        return {"Retry-After": "8"}


def test_property_that_raises_is_skipped():
    assert find_retry_after(RaisingProperties()) == 8


@pytest.mark.parametrize(("drawn", "seconds"), [(0.0, 100), (0.5, 105), (1 - 2**-53, 110)])
def test_delay_is_at_least_requested_and_up_to_ten_percent_longer(drawn, seconds):
    assert apply_retry_after(3.0, Throttled(100), lambda: drawn) == pytest.approx(seconds)


def test_longer_policy_delay_is_kept():
    assert apply_retry_after(500.0, Throttled(100), lambda: 0.5) == 500
    assert apply_retry_after(3.0, ValueError(), lambda: 0.5) == 3
    assert apply_retry_after(3.0, Throttled(0), lambda: 0.5) == 3


@given(st.floats(0, 10**6), st.floats(0, 10**12), st.floats(0, 1, exclude_max=True))
def test_delay_honours_request_up_to_one_year(policy_seconds, asked, drawn):
    wait = apply_retry_after(policy_seconds, Throttled(asked), lambda: drawn)
    assert max(policy_seconds, min(asked, MAX_DELAY_SECONDS)) <= wait <= MAX_DELAY_SECONDS
