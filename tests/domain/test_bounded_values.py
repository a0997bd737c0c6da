"""Huge, deep, cyclic and shared values cost bounded work, in the encoder and in error messages."""

import json
import sys
import tracemalloc
from collections import OrderedDict, deque
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from types import MappingProxyType
from uuid import UUID

import pytest
from django.utils.functional import SimpleLazyObject
from hypothesis import given, settings
from hypothesis import strategies as st

from django_pgbroker.domain.attempt_results import record_error
from django_pgbroker.domain.errors import InvalidOption, InvalidPayload, PayloadTooLarge, show_value
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.payload import sanitise_text
from django_pgbroker.domain.redaction import Secrets
from django_pgbroker.domain.text import abridge, bounded_repr, make_printable
from django_pgbroker.domain.typed.annotations import KnownClasses
from django_pgbroker.domain.typed.serialization import decode, encode, encode_result
from tests.domain.test_payload import json_values

LIMIT = 2_000


@dataclass
class Pair:
    left: object
    right: object


def doubled(pair=lambda value: [value, value], leaf=1, times=22):
    """Small enough that unbounded C code, which no counter can interrupt, fails the test instead of hanging it."""
    for _ in range(times):
        leaf = pair(leaf)
    return leaf


def order_in_its_lines():
    order = {"lines": []}
    order["lines"] += [{"order": order}, {"order": order}]
    return order


@contextmanager
def bounded(calls=1_000_000, memory=1_000_000):
    """Fail as soon as the block exceeds a number of function calls, and afterwards if it used too many bytes."""
    left = iter(range(calls))

    def count(frame, event, argument):
        if event == "call" and next(left, None) is None:
            pytest.fail(f"More than {calls:,} calls.")

    tracemalloc.start()
    sys.setprofile(count)
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < memory
    finally:
        sys.setprofile(None)
        tracemalloc.stop()


BAD_VALUES = {
    "cycle": order_in_its_lines,
    "shared lists": lambda: doubled(times=40),
    "shared dicts": lambda: doubled(lambda value: {"a": value, "b": value}, times=40),
    "shared tuples": lambda: doubled(lambda value: (value, value), times=40),
    "shared dataclasses": lambda: doubled(lambda value: Pair(value, value), times=40),
    "shared floats": lambda: doubled(leaf=1.5, times=40),
    "shared empty lists": lambda: doubled(leaf=[], times=40),
    "shared views": lambda: doubled(lambda value: MappingProxyType({"a": value, "b": value})),
    "repeated string": lambda: ["x" * 1_000] * 60_000,
    "wide list": lambda: [None] * 500_000,
    "wide dict": lambda: dict.fromkeys(map(str, range(50_000))),
    "deep": lambda: doubled(lambda value: [value], times=50_000),
    "huge string": lambda: "\x01" * 5_000_000,
    "huge member": lambda: {"a": "x" * 5_000_000},
    "huge key": lambda: {"x" * 5_000_000: 1},
    "shared key": lambda: {doubled(lambda value: frozenset({(value, 1), (value, 2)}), times=20): 1},
    "lazy string": lambda: SimpleLazyObject(str),
}


@pytest.fixture
def _few_parts(monkeypatch):
    """Counting calls is slow, so lower the number of parts that an error message may visit."""
    monkeypatch.setattr("django_pgbroker.domain.text._MAX_PARTS", 500)


@pytest.mark.usefixtures("_few_parts")
@pytest.mark.parametrize("name", BAD_VALUES)
def test_the_work_to_refuse_a_value_depends_on_the_limit_and_not_on_the_value(name):
    value = BAD_VALUES[name]()

    with bounded(calls=10 * LIMIT), pytest.raises(InvalidPayload) as raised:
        encode_result(value, LIMIT)

    assert len(str(raised.value)) < 400


def test_a_cycle_is_reported_as_a_cycle():
    with pytest.raises(InvalidPayload) as raised:
        encode_result(order_in_its_lines())

    assert (raised.value.code, raised.value.path) == ("invalid_payload", "result.lines[0].order")


@pytest.mark.usefixtures("_few_parts")
@pytest.mark.parametrize(
    "make",
    [
        doubled,
        lambda: doubled(lambda value: OrderedDict(a=value, b=value)),
        lambda: doubled(lambda value: deque((value, value))),
        lambda: doubled(lambda value: Pair(value, value)),
        lambda: doubled(lambda value: ValueError(value, value)),
        lambda: b"x" * 5_000_000,
        BAD_VALUES["repeated string"],
        BAD_VALUES["deep"],
    ],
)
def test_a_message_shows_an_outline_of_a_huge_value(make):
    value = make()

    with bounded():
        assert len(show_value(value)) <= 100
        assert len(record_error(KeyError(value)).traceback) < 2_000


def test_an_ordinary_value_is_shown_as_python_shows_it():
    for value in (order_in_its_lines(), {"b": 1, "a": (2.5, None)}, Pair("x", b"y"), list(range(1_000))):
        assert bounded_repr(value) == repr(value)


def test_many_secrets_shorten_the_text_that_is_searched_for_them():
    emails = [f"user{number}@example.com" for number in range(15_000)]
    secrets = Secrets(lambda: emails)

    text = secrets.redact(f"Could not import {emails[:10_000]}. Try again.")

    assert "user" not in text
    assert "example" not in text
    assert len(text) < 10_000
    assert text.startswith("Could not import ['[redacted]'")
    assert text.endswith("Try again.")


def test_a_huge_name_is_not_copied_into_suggestions_or_stored_text():
    name = "x" * 5_000_000

    with bounded():
        suggest(name, ["default"])
        assert "5000000" in sanitise_text(name, 100)


def test_an_error_that_quotes_a_huge_value_keeps_its_start_and_its_next_step():
    message = str(InvalidOption(f"Unknown tenant {'x' * 5_000_000}. Create it."))

    assert len(message) <= 400
    assert message.startswith("Unknown tenant")
    assert message.endswith("Create it.")


@settings(max_examples=50)
@given(json_values, st.integers(-3, 3))
def test_a_value_is_refused_exactly_when_its_json_exceeds_the_limit(value, margin):
    text = encode_result(value, 10**9)
    limit = max(len(encode(value, "result").encode()) + margin, 0)  # The record of the order doesn't count.

    if margin >= 0:
        assert encode_result(value, limit) == text
    else:
        with pytest.raises(PayloadTooLarge):
            encode_result(value, limit)


@pytest.mark.parametrize("item", [7, -(2**63), 10**4000, "ä\n", 0.25, 1e22, 5e-324, 0.0])
def test_a_long_list_of_one_type_has_the_same_json_and_size_as_its_items(item):
    text = f"[{','.join([encode_result(item)] * 50)}]"

    assert encode_result([item] * 50, len(text.encode())) == text
    with pytest.raises(PayloadTooLarge):
        encode_result([item] * 50, len(text.encode()) - 1)


@pytest.mark.parametrize("item", [1.5e-7, -1e-7, 1.25e-300, 1e16, -1.2345678901234568e16, 1e308, 0.25])
@pytest.mark.parametrize("first", [0.0, None])
def test_too_many_floats_are_refused_before_any_is_expanded(monkeypatch, first, item):
    items = [first, *[item] * 100]
    size = len(text := encode_result(items))
    assert encode_result(items, size) == text

    monkeypatch.setattr("django_pgbroker.domain.typed.serialization.dump_json", pytest.fail)
    with pytest.raises(PayloadTooLarge):
        encode_result(items, size - 10)


def test_too_many_rows_are_refused_without_a_call_for_each():
    rows = [{"id": number, "note": None, "name": "Ada", "score": 0.5} for number in range(2_000)]
    size = len(encode(rows, "result"))

    with bounded(calls=100, memory=10_000_000), pytest.raises(PayloadTooLarge):
        encode_result(rows, size - 1)


@pytest.mark.parametrize(
    "bad", ["\0", "\ud800", -0.0, float("nan"), 1 << 20_000, {"\0": 1}], ids=lambda bad: type(bad).__name__
)
def test_an_invalid_value_among_many_rows_is_refused_with_its_path(bad):
    for last in (bad, {"id": bad}):
        with pytest.raises(InvalidPayload) as raised:
            encode_result([{"id": 1} if type(last) is dict else 1] * 20 + [last])

        assert raised.value.path.startswith("result[20]")


def test_the_last_level_of_rows_counts_for_the_depth():
    encode_result(doubled(lambda value: [value], [{"id": 1}] * 20, times=98))
    with pytest.raises(InvalidPayload, match="nested"):
        encode_result(doubled(lambda value: [value], [{"id": 1}] * 20, times=99))


@pytest.mark.parametrize("item", [UUID(int=7), Decimal("1.10"), date(2027, 1, 8), {"id": 1}, [1], [], {}])
def test_a_long_list_of_one_other_type_is_restored_and_fits_its_exact_size(item):
    text = encode_result([item] * 50)

    assert repr(decode(json.loads(text), "result", KnownClasses(tuple))) == repr([item] * 50)
    assert encode_result([item] * 50, len(text)) == text


@pytest.mark.parametrize(
    ("item", "invalid"), [(1, 2**14_000), ("a", "\x00"), ("a", "\ud800"), (1.0, -0.0), (1.0, float("nan"))]
)
def test_an_invalid_item_of_a_long_list_is_found(item, invalid):
    with pytest.raises(InvalidPayload) as raised:
        encode_result([item] * 50 + [invalid, item])

    assert raised.value.path == "result[50]"


@pytest.mark.parametrize(
    "make",
    [
        lambda: [0] * 20_000_000,
        lambda: ["x" * 1_000_000] * 1_000_000,
        lambda: [10**4000] * 100_000,
        lambda: bytes(100_000_000),
        lambda: [{"b": 1, "a": 2}] * 2_000_000,
        lambda: [{"a long name for a column": 1}] * 1_000_000,
        lambda: [[[0] * 10_000] * 10_000] * 10_000,
        *(make for name, make in BAD_VALUES.items() if name.startswith("shared") and name != "shared key"),
    ],
)
def test_a_value_far_over_the_default_limit_is_refused_with_little_work(make):
    value = make()

    with pytest.raises(PayloadTooLarge), bounded(calls=100_000):
        encode_result(value)


@settings(max_examples=60)
@given(st.lists(st.booleans(), min_size=1, max_size=6), st.lists(st.tuples(st.integers(0, 5), st.integers(0, 5))))
def test_any_container_graph_is_rejected_or_round_trips(kinds, edges):
    nodes = [[] if is_list else {} for is_list in kinds]
    for number, (parent, child) in enumerate(edges):
        container, member = nodes[parent % len(nodes)], nodes[child % len(nodes)]
        container.append(member) if isinstance(container, list) else container.update({str(number): member})

    try:
        with bounded(calls=10 * LIMIT):
            text = encode(nodes[0], "result", LIMIT)
    except InvalidPayload:
        return
    assert json.loads(text) == nodes[0]


@given(st.text(st.characters()), st.integers(50, 80))
def test_any_text_can_be_made_printable_and_short(text, limit):
    escaped = make_printable(text)

    assert escaped.isprintable()
    assert make_printable(escaped) == escaped
    assert len(abridge(text * 20, limit)) <= limit
