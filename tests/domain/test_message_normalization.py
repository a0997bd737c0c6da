"""Error messages that differ only in their values normalize to the same shape."""

import re
from datetime import UTC, datetime
from pathlib import Path
from unittest import mock
from uuid import UUID

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from django_pgbroker.domain.failures import fingerprint
from django_pgbroker.domain.failures.fingerprint import normalize_message

PAGE = Path(__file__).parents[2] / "docs/write/failures.md"

_WORDS = st.text(st.sampled_from("abcdefghijklmnopqrstuvwxyz"), min_size=1, max_size=12)
_HEX = st.text(st.sampled_from("0123456789abcdef"), min_size=12, max_size=40).filter(
    lambda text: re.search(r"\d", text)
)

#: Strategies for the kinds of values that appear in error messages.
VALUES = {
    "a number": st.one_of(st.integers().map(str), st.floats(allow_nan=False, allow_infinity=False).map(str)),
    "a large number with commas": st.integers(0, 10**12).map("{:,}".format),
    "an identifier": st.uuids().map(str),
    "a hexadecimal id": _HEX,
    "an address in memory": st.integers(0, 2**48).map(lambda number: f"<shop.Order object at {number:#x}>"),
    "a time": st.datetimes(timezones=st.just(UTC)).map(datetime.isoformat),
    "a repr of a time": st.datetimes(timezones=st.one_of(st.none(), st.just(UTC))).map(repr),
    "a date": st.dates().map(str),
    "a time in words": st.datetimes().map(lambda when: f"{when:%a %b %d %H:%M:%S} {when.year:04}"),
    "a quoted text": st.text().map(repr),
    "quoted bytes": st.binary().map(repr),
    "a list of numbers": st.lists(st.integers(), min_size=1).map(str),
    "a list of texts": st.lists(st.text(), min_size=1).map(str),
    "an address of mail": st.tuples(_WORDS, _WORDS).map(lambda pair: f"{pair[0]}@{pair[1]}.example"),
    "an address of IPv4": st.ip_addresses(v=4).map(str),
    "an address of IPv6": st.ip_addresses(v=6).map(lambda address: address.exploded),
    "a path": _WORDS.map("/srv/releases/{}/shop/orders.csv".format),
    "a temporary file": st.text(st.sampled_from("abcdefgh01_"), min_size=8, max_size=8).map("/tmp/tmp{}".format),
    "a URL": st.integers(0).map("https://api.example/orders/{0}/lines?token=abc{0}".format),
    "a position": st.tuples(st.integers(1), st.integers(1)).map(lambda at: f"line {at[0]} column {at[1]}"),
}


@pytest.mark.parametrize("kind", VALUES)
def test_values_do_not_affect_shape(kind: str):
    @settings(max_examples=30)
    @given(VALUES[kind], VALUES[kind])
    def check(first: str, second: str) -> None:
        for frame in ("order {} cannot be charged", "{} is wrong", "cannot charge: {}", "no such order ({})"):
            assert normalize_message(frame.format(first)) == normalize_message(frame.format(second))

    check()


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("order 7 cannot be charged", "order 7 cannot be refunded"),
        ("connection refused", "connection reset"),
        ("https://api.example/orders/7", "https://other.example/orders/7"),
        ("/srv/shop/orders.csv is empty", "/srv/shop/customers.csv is empty"),
        ("the users' table is locked", "the orders' table is locked"),
    ],
)
def test_words_affect_shape(first: str, second: str):
    assert normalize_message(first) != normalize_message(second)


@pytest.mark.parametrize(
    ("earlier", "later"),
    [
        ("too many values to unpack (expected 2)", "too many values to unpack (expected 2, got 3)"),
        ("unhashable type: 'list'", "cannot use 'list' as a dict key (unhashable type: 'list')"),
        ("max() arg is an empty sequence", "max() iterable argument is empty"),
        ("float division by zero", "division by zero"),
        ("integer division or modulo by zero", "division by zero"),
        (
            "f() got an unexpected keyword argument 'colour'",
            "f() got an unexpected keyword argument 'colour'. Did you mean 'color'?",
        ),
    ],
)
def test_shape_is_the_same_across_python_versions(earlier: str, later: str):
    assert normalize_message(earlier) == normalize_message(later)


def test_only_the_first_line_counts():
    assert normalize_message("\n  duplicate key\nDETAIL:  Key (id)=(7)") == "duplicate key"


def test_only_the_start_of_a_huge_message_is_scanned():
    for text in ("x" * 10_000_000, "'a " * 3_000_000, "/a" * 5_000_000, "1:" * 5_000_000, "a@b." * 2_500_000):
        with mock.patch.object(fingerprint, "_normalize", wraps=fingerprint._normalize) as scan:
            assert len(normalize_message(text)) <= 300
        assert len(scan.call_args.args[0]) <= 4_000


@given(st.text())
def test_any_text_has_a_shape(text: str):
    assert len(normalize_message(text)) <= 300


def test_documented_examples_are_correct():
    rows = re.findall(r"^\| `(.+?)` +\| `(.+?)` +\|$", PAGE.read_text(encoding="utf-8"), re.M)
    assert len(rows) >= 2
    for message, shape in rows:
        assert normalize_message(message) == shape


def test_uuid_has_the_same_shape_in_any_format():
    one = UUID("0d0d6fa0-0000-4000-8000-00000000007f")
    assert len({normalize_message(f"no order {each}") for each in (one, one.hex, str(one).upper())}) == 1


def test_sign_is_dropped_from_number_as_long_as_an_identifier():
    assert (
        normalize_message(f"no such order [-{10**31}]") == normalize_message("no such order [0]") == "no such order [#]"
    )
