"""How long a server asked to be left alone, as errors carry it; and that nothing they carry breaks anything."""

from datetime import UTC, datetime, timedelta
from email.utils import format_datetime
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from django_pgbroker.domain.failures.backoff import LONGEST_DELAY_SECONDS
from django_pgbroker.domain.failures.retry_after import find_retry_after, lengthen_to_request


class Throttled(Exception):
    def __init__(self, retry_after=None, headers=None):
        super().__init__()
        if retry_after is not None:
            self.retry_after = retry_after
        if headers is not None:
            self.response = SimpleNamespace(headers=headers)


@pytest.mark.parametrize("given", [30, 30.0, "30", " 30 ", timedelta(seconds=30)])
def test_an_attribute_may_be_a_number_its_text_or_a_span(given):
    assert find_retry_after(Throttled(given)) == 30


@pytest.mark.parametrize("name", ["Retry-After", "retry-after"])
def test_a_header_of_the_response_counts(name):
    assert find_retry_after(Throttled(headers={name: "120"})) == 120


def test_a_header_may_be_a_date_and_one_that_has_passed_asks_for_nothing():
    later = format_datetime(datetime.now(UTC) + timedelta(hours=1), usegmt=True)
    assert find_retry_after(Throttled(headers={"Retry-After": later})) == pytest.approx(3600, abs=60)
    assert find_retry_after(Throttled(headers={"Retry-After": "Wed, 21 Oct 2015 07:28:00 GMT"})) is None


def test_the_errors_of_urllib_have_their_headers_themselves():
    error = Throttled()
    error.headers = {"Retry-After": "7"}
    assert find_retry_after(error) == 7


def test_what_an_error_was_raised_from_counts_too_and_a_circle_ends():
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
def test_nonsense_is_passed_over(given):
    assert find_retry_after(Throttled(given)) is None
    assert find_retry_after(Throttled(headers={"Retry-After": given})) is None


class Hostile(Exception):
    @property
    def retry_after(self):
        raise SystemExit

    @property
    def response(self):
        raise RuntimeError("no response")

    @property
    def headers(self):
        return {"Retry-After": "8"}


def test_a_property_that_raises_is_passed_over_and_the_next_place_asked():
    assert find_retry_after(Hostile()) == 8


@pytest.mark.parametrize(("drawn", "seconds"), [(0.0, 100), (0.5, 105), (1 - 2**-53, 110)])
def test_the_wait_is_never_shorter_than_asked_and_up_to_a_tenth_longer(drawn, seconds):
    assert lengthen_to_request(3.0, Throttled(100), lambda: drawn) == pytest.approx(seconds)


def test_a_longer_wait_of_the_policy_stays():
    assert lengthen_to_request(500.0, Throttled(100), lambda: 0.5) == 500
    assert lengthen_to_request(3.0, ValueError(), lambda: 0.5) == 3
    assert lengthen_to_request(3.0, Throttled(0), lambda: 0.5) == 3


@given(st.floats(0, 10**6), st.floats(0, 10**12), st.floats(0, 1, exclude_max=True))
def test_every_wait_is_as_asked_or_longer_and_a_year_at_most(policy_seconds, asked, drawn):
    wait = lengthen_to_request(policy_seconds, Throttled(asked), lambda: drawn)
    assert max(policy_seconds, min(asked, LONGEST_DELAY_SECONDS)) <= wait <= LONGEST_DELAY_SECONDS
