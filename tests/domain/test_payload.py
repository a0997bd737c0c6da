"""Payload encoding: the supported values of docs/reference/options.md, plus limits and error paths."""

import json
import uuid
from collections import OrderedDict, namedtuple
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, IntEnum, StrEnum

import pytest
from dateutil.tz import gettz
from django.contrib.auth.models import User
from django.http import QueryDict
from django.utils.safestring import SafeString
from django.utils.translation import gettext_lazy
from hypothesis import given
from hypothesis import strategies as st

from django_pgbroker.domain.errors import InvalidPayload, PayloadTooLarge
from django_pgbroker.domain.payload import TYPES_KEY, encode_arguments, encode_flat, encode_saved_value, sanitise_text
from django_pgbroker.domain.typed.annotations import KnownClasses
from django_pgbroker.domain.typed.serialization import decode, encode, encode_result, split_types
from tests.messages import mentioning, numbers_in

Point = namedtuple("Point", "x y")


class Colour(Enum):
    RED = "red"


class Size(StrEnum):
    LARGE = "large"


class Level(IntEnum):
    HIGH = 3


class Metres(float):
    pass


class Labelled(str):
    def __init__(self, _text):
        self.label = "code"


class Thing:
    pass


def nest(levels: int) -> object:
    value: object = 1
    for _ in range(levels):
        value = [value]
    return value


def self_containing_list() -> list[object]:
    value: list[object] = []
    value.append({"inner": value})
    return value


KEPT: dict[str, list[object]] = {
    "`None`, `True`, `False`": [None, True, False],
    "`str`": ["", "a", 'quote " back \\ slash / \n \t \x01', "žluťoučký", "🚀", "\u2028", "%s %(x)s"],
    "`int` up to 14,000 bits (about 4,200 digits)": [0, -1, 2**63, -(2**64), 10**4200],
    "finite `float`": [0.0, 1.0, 0.1, -2.5, 1e16, 1e22, 1e23, 1.7976931348623157e308, 5e-324, 1e-7],
    "`dict` with `str` keys": [{}, {"a": {"b": 1}}, {"": 1, "a b": 2, "1": 3}],
    "`list`": [[], [1, [2, []]]],
}
TYPED: dict[str, list[object]] = {
    "`dict` with other keys": [{1: "a"}, {None: 1}, {True: 1}, {1.5: 1}, {("a",): 1}, {Size.LARGE: 1}, {b"a": 1}],
    "`tuple`, `set`, `frozenset`": [(1, 2), (), {1}, frozenset()],
    "`bytes`, `bytearray`": [b"\xff\x00", bytearray(b"a")],
    "`Decimal`": [Decimal("1.10")],
    "`datetime`, `date`, `time`": [datetime(2030, 1, 1), date(2030, 1, 1), time(1, 2)],
    "`timedelta`": [timedelta(seconds=1)],
    "`UUID`": [uuid.UUID(int=1)],
    "`TextChoices`, `IntegerChoices`, `StrEnum`, `IntEnum`": [Size.LARGE, Level.HIGH],
    "another enum, a dataclass, a named tuple, a pydantic model": [Colour.RED, Point(1, 2)],
}
REFUSED: dict[str, list[object]] = {
    "`str` containing NUL": ["x\x00y"],
    "`str` containing a lone surrogate": ["\ud800", "a\udcffb"],
    "larger `int`": [2**14_000],
    "`NaN`, `Infinity`, `-Infinity`": [float("nan"), float("inf"), float("-inf")],
    "`-0.0`": [-0.0],
    "`memoryview`": [memoryview(b"a")],
    "a time in another zone with rules, such as dateutil's": [datetime(2030, 1, 1, tzinfo=gettz("Europe/Berlin"))],
    "a `str` subclass with attributes of its own": [Labelled("a")],
    "another subclass of `int`, `float`, `list` or `dict` (`OrderedDict`, `QueryDict`, `numpy.float64`)": [
        OrderedDict(a=1),
        QueryDict("a=1&a=2"),
        Metres(1.5),
    ],
    "a lazy translation": [gettext_lazy("Yes")],
    "a model instance or a queryset": [User(username="ada"), User.objects.all()],
    "a generator or another iterator": [(n for n in range(3)), iter([1]), map(str, [1])],
    "a value that contains itself": [self_containing_list()],
    "nesting deeper than 100 levels": [nest(100)],
    "any other object": [Thing(), Thing, object(), len, Ellipsis, 1j],
}


def pairs(cases: dict[str, list[object]]) -> list[object]:
    return [
        pytest.param(value, id=f"{line}-{index}")
        for line, values in cases.items()
        for index, value in enumerate(values)
    ]


def is_same(left: object, right: object) -> bool:
    if type(left) is not type(right):
        return False
    if isinstance(left, list) and isinstance(right, list):
        return len(left) == len(right) and all(map(is_same, left, right))
    if isinstance(left, dict) and isinstance(right, dict):
        return left.keys() == right.keys() and all(is_same(left[key], right[key]) for key in left)
    return left == right


@pytest.mark.parametrize("value", pairs(KEPT))
def test_documented_json_values_round_trip(value):
    assert is_same(split_types(json.loads(encode_result(value)))[0], value)


@pytest.mark.parametrize("value", pairs(REFUSED))
def test_documented_unsupported_values_are_rejected_with_path_and_hint(value):
    with pytest.raises(InvalidPayload) as raised:
        encode({"items": [0, {"price": value}]}, "arguments")

    assert raised.value.path.startswith("arguments.items[1].price")
    assert raised.value.hint
    assert raised.value.code == "invalid_payload"


@pytest.mark.parametrize("value", pairs(TYPED))
def test_typed_values_are_restored_but_are_not_plain_json(value):
    classes = KnownClasses(lambda: [Colour, Point])

    assert is_same(decode(json.loads(encode_result(value, classes=classes)), "result", classes), value)
    with pytest.raises(InvalidPayload):
        encode_saved_value(value, "cursor")


def test_a_safe_string_stays_safe_except_in_plain_json():
    value = {"html": SafeString("<b>"), "text": "<b>"}

    assert is_same(decode(json.loads(encode(value, "arguments")), "arguments", KnownClasses(tuple)), value)
    assert is_same(json.loads(encode_arguments(value)), {"html": "<b>", "text": "<b>"})


def test_error_path_puts_non_identifier_keys_in_brackets():
    with pytest.raises(InvalidPayload, match=r"^arguments\.a\['two words'\]\[0\]: "):
        encode_arguments({"a": {"two words": [b""]}})


def test_a_key_is_checked_like_any_other_text():
    with pytest.raises(InvalidPayload, match="NUL"):
        encode_arguments({"a": {"x\x00y": 1}})


def test_the_deepest_level_that_is_allowed_is_stored():
    assert encode_result(nest(100)) == "[" * 100 + "1" + "]" * 100


def test_a_list_may_appear_twice_without_being_a_cycle():
    shared = [1]

    assert encode_result([shared, shared]) == "[[1],[1]]"


def test_a_payload_of_exactly_the_limit_is_stored_and_one_byte_more_is_not():
    fitting = {"a": "é" * 100}
    size = len(json.dumps(fitting, ensure_ascii=False, separators=(",", ":")).encode())

    assert encode_arguments(fitting, size)
    with pytest.raises(PayloadTooLarge, match=mentioning(size, size - 1)):
        encode_arguments(fitting, size - 1)


def test_error_path_of_result_starts_with_result():
    with pytest.raises(InvalidPayload, match=r"^result\[0\]: "):
        encode_result([Thing()])


storable_text = st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\x00"))
json_values = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False, allow_infinity=False).filter(lambda number: str(number) != "-0.0")
    | storable_text,
    lambda inner: st.lists(inner) | st.dictionaries(storable_text, inner),
)


@given(st.dictionaries(st.sampled_from(["a", "é", "a b", TYPES_KEY]), json_values | st.text()), st.integers(2, 40))
def test_flat_arguments_have_the_same_text_on_both_paths(arguments, limit):
    if text := encode_flat(arguments, limit):
        assert text == encode(arguments, "arguments", limit)
    assert encode_flat({"id": 7, "to": "é", "cc": None, "is_new": True}, 100)


@given(json_values)
def test_any_json_value_round_trips(value):
    assert is_same(split_types(json.loads(encode_result(value, 10**9)))[0], value)


@given(st.text(st.characters(categories=["Cs", "L", "Cc", "Zs"], include_characters="\x00")), st.integers(60, 200))
def test_sanitised_text_can_be_stored_and_keeps_its_limit(text, limit):
    clean = sanitise_text(text, limit)

    assert "\x00" not in clean
    assert clean.encode("utf-8").decode("utf-8") == clean
    assert len(clean) <= limit


def test_sanitising_escapes_nul_and_surrogates():
    assert sanitise_text("a\x00b\udc80c", 100) == r"a\x00b\udc80c"


def test_truncated_text_includes_original_length():
    clean = sanitise_text("x" * 1000, 100)

    assert clean.startswith("xxx")
    assert numbers_in(clean) == [1000]
    assert len(clean) == 100
