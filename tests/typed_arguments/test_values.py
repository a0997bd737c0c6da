"""Typed values arrive as they were passed, and plain JSON keeps its meaning."""

import json
import sys
import threading
import warnings
from dataclasses import InitVar, dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from functools import cached_property
from typing import Annotated, Literal, NewType
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic
import pytest
from hypothesis import given
from hypothesis import strategies as st

from django_pgbroker import ArgumentTypeWarning, InvalidArguments, InvalidPayload
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.payload import RESERVED_KEYS
from django_pgbroker.domain.typed.annotations import KnownClasses
from django_pgbroker.domain.typed.serialization import decode, encode
from django_pgbroker.operations.enqueue.argument_fields import list_fields, read_arguments
from django_pgbroker.operations.job_types import DeclaredJob
from django_pgbroker.runtime.payloads import dump_arguments, load_arguments
from tests.typed_arguments.values import Access, Anything, Cart, GiftLine, Item, Line, Order, Point, Rate, Status

pytestmark = pytest.mark.oldest

BERLIN = ZoneInfo("Europe/Berlin")
CLASSES = KnownClasses(lambda: [Anything])


def taking(annotation):
    def handler(value): ...

    handler.__annotations__ = {"value": annotation}
    return DeclaredJob("tests.typed_arguments", handler)


def deliver(job_type, value):
    text = dump_arguments(job_type, job_type.bind([value], {}), get_settings(), "default")
    return load_arguments(job_type, text, 1, "default")["value"]


def round_trip(value):
    return decode(json.loads(encode(value, "result", classes=CLASSES)), "result", CLASSES)


zones = st.sampled_from([None, UTC, BERLIN, timezone(timedelta(hours=-3))])
values = st.recursive(
    st.none()
    | st.integers()
    | st.sampled_from(["10", "decimal", "list", *Status, *Rate, Access.READ | Access.WRITE])
    | st.uuids()
    | st.decimals()
    | st.dates()
    | st.timedeltas()
    | (st.datetimes(timezones=zones) | st.times(timezones=zones)).map(lambda value: value.replace(fold=0)),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.lists(inner, max_size=3).map(tuple)
        | st.dictionaries(st.sampled_from(["a", *sorted(RESERVED_KEYS)]), inner)
        | inner.map(Line)
        | inner.map(Point)
    ),
    max_leaves=8,
)


@given(values)
def test_any_value_comes_back_with_its_types(value):
    assert repr(round_trip(value)) == repr(value)


@given(values)
def test_a_dict_that_looks_like_the_stored_form_stays_a_dict(value):
    lookalike = json.loads(encode(value, "result"))

    assert round_trip(lookalike) == lookalike
    assert deliver(taking(object), lookalike) == lookalike


@given(values, st.sampled_from([Anything, Decimal | Anything]))
def test_an_unchanged_admin_form_keeps_every_type(value, annotation):
    fields = list_fields(taking(annotation), {"value": value})

    assert repr(read_arguments(fields, {"value": fields[0].initial})["value"]) == repr(value)


@pytest.mark.parametrize(
    "value",
    [
        datetime(2026, 10, 25, 2, 30, tzinfo=BERLIN, fold=1),
        datetime(2026, 3, 29, 2, 30, tzinfo=BERLIN),
        Order([Line(Decimal("1.10")), GiftLine(Decimal(2), extras={"point": Point(Decimal(3))})], parent=Order([])),
        Cart(items=[Item(unitPrice=Decimal("1.10"))]),
    ],
)
def test_ambiguous_datetimes_and_nested_objects_round_trip(value):
    assert repr(round_trip(value)) == repr(value)


def test_a_pydantic_model_remembers_which_fields_were_set():
    cart = Cart(items=[Item(unitPrice=Decimal(1)), Item(unitPrice=Decimal(2), day=None)])

    assert round_trip(cart).model_dump(exclude_unset=True) == cart.model_dump(exclude_unset=True)


def test_the_stored_format():
    """Stored jobs depend on this format. Extend it, but never change it."""
    value = {
        "id": [UUID(int=1)],
        "pair": (timedelta(seconds=-1.5), 2),
        "at": datetime(2027, 1, 1, tzinfo=BERLIN),
        "point": Point(Decimal("1.10")),
    }
    stored = {
        "id": ["00000000-0000-0000-0000-000000000001"],
        "pair": ["-PT1.5S", 2],
        "at": "2027-01-01T00:00:00+01:00",
        "point": {"x": "1.10", "access": 1},
        "pgbroker.types": {
            "id": ["list", "uuid"],
            "pair": ["tuple", "timedelta", None],
            "at": ["datetime", "Europe/Berlin"],
            "point": [
                "class",
                "tests.typed_arguments.values:Point",
                {"x": "decimal", "access": ["class", "tests.typed_arguments.values:Access"]},
            ],
        },
    }

    assert json.loads(encode(value, "arguments", classes=CLASSES)) == stored
    assert decode(stored, "arguments", CLASSES) == value


@pytest.mark.parametrize("annotation", [str, object, Status, "Status", Literal[Status.PAID], Annotated[Status, []]])
def test_choices_arrive_as_members(annotation):
    assert deliver(taking(annotation), Status.PAID) is Status.PAID


@dataclass
class Seeded:
    seed: InitVar[int]


@dataclass
class Growing:
    items: list

    def __post_init__(self):
        self.items.append(1)


@dataclass
class Unreadable:
    value: int

    def __getattribute__(self, name):
        return 1 / 0 if name == "value" else super().__getattribute__(name)


@dataclass
class Derived:
    net: int
    note = None

    def __post_init__(self):
        self.gross, self.lock = self.net * 2, threading.Lock()

    @cached_property
    def half(self):
        return self.net / 2


def test_attributes_that_a_dataclass_derives_are_restored():
    sent = Derived(4)
    assert sent.half == 2

    arrived = deliver(taking(Derived), sent)

    assert (arrived.gross, arrived.half) == (8, 2)


@pytest.mark.parametrize("name", ["note", "gross", "other"])
def test_an_attribute_that_would_not_arrive_is_refused(name):
    setattr(sent := Derived(4), name, 7)
    with pytest.raises(InvalidPayload, match=f"Derived.{name}"):
        deliver(taking(Derived), sent)


class Precise(datetime):
    """Like a timestamp of pandas."""

    nanosecond = 0
    __hash__ = datetime.__hash__

    def __eq__(self, other):
        return super().__eq__(other) and self.nanosecond == getattr(other, "nanosecond", 0)


def test_a_subclass_of_a_time_is_refused_unless_it_arrives_equal():
    sent = Precise(2027, 10, 31, 2, 30, tzinfo=BERLIN, fold=1)
    assert deliver(taking(datetime), sent).timestamp() == sent.timestamp()
    sent.nanosecond = 1
    with pytest.raises(InvalidPayload, match="Precise"):
        deliver(taking(datetime), sent)


class Tagged(pydantic.BaseModel):
    tags: set[int]


def test_a_set_in_a_model_may_change_its_order():
    value = Line(Tagged.model_construct(tags=set(range(100))))
    for number in set(range(100)) - {1, 8}:
        value.price.tags.remove(number)

    assert deliver(taking(Line | Tagged), value) == value


def test_the_value_of_a_renamed_model_field_is_not_lost():
    data = {"items": [{"unit_price": "1", "old_day": "2027-01-31"}]}
    stored = {"a": data, "pgbroker.types": {"a": ["pydantic", "tests.typed_arguments.values:Cart"]}}

    assert decode(stored, "arguments", CLASSES, lenient=True) == {"a": data}
    with pytest.raises(InvalidPayload, match="old_day"):
        decode(stored, "arguments", CLASSES)


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (object, Line(Decimal(1))),
        (object, Rate.FULL),
        ("NotImported", Cart(items=[])),
        (Seeded, Seeded(1)),
        (Unreadable, Unreadable(1)),
        (Growing, Growing([])),
        (Login, Login(password="secret")),
    ],
)
def test_a_value_that_could_not_be_restored_is_refused_at_once(annotation, value):
    with pytest.raises(InvalidPayload):
        dump_arguments(taking(annotation), {"value": value}, get_settings(), "default")


@pytest.mark.parametrize(("annotation", "value"), [(str, UUID(int=1)), (float, Decimal(1)), (list[int], (1,))])
def test_a_typed_value_for_a_json_annotation_is_refused(annotation, value):
    with pytest.raises(InvalidArguments):
        taking(annotation).s(value)


@pytest.mark.parametrize("name", sorted(RESERVED_KEYS))
def test_reserved_keys_cannot_be_passed_as_arguments(name):
    with pytest.raises(InvalidArguments):
        DeclaredJob("tests.open", lambda **others: None).s(**{name: {}})


@pytest.mark.parametrize(
    "types",
    [
        ["class", "this:Line2"],
        ["class", "tests.typed_arguments.test_values:Growing"],
        ["pydantic", "builtins:dict"],
        ["datetime", "No/Where"],
        "decimal",
        "pickle",
        [],
        7,
    ],
)
def test_a_payload_can_only_name_annotated_classes(types):
    with pytest.raises(InvalidPayload) as raised:
        decode({"value": {"items": []}, "pgbroker.types": {"value": types}}, "arguments", CLASSES)

    assert raised.value.path == "arguments.value"
    assert "this" not in sys.modules


@pytest.mark.parametrize(
    "name", ["this:Status", "builtins:len", "tests.typed_arguments.values:Line", "tests.typed_arguments.values:Status"]
)
def test_an_unannotated_choice_that_is_not_available_arrives_as_its_value(name):
    assert decode({"a": "gone", "pgbroker.types": {"a": ["choice", name]}}, "arguments", CLASSES) == {"a": "gone"}
    assert "this" not in sys.modules


def test_a_class_can_move_and_gain_a_field_with_a_default():
    stored = {"a": {"price": "1"}, "pgbroker.types": {"a": ["class", "old.module:Line", {"price": "decimal"}]}}

    assert decode(stored, "arguments", CLASSES) == {"a": Line(Decimal(1))}


CONVERSIONS = [
    (Decimal, "10", Decimal(10)),
    (Decimal, 0.1, Decimal("0.1")),
    ("Decimal | None", "10", Decimal(10)),
    (NewType("OrderId", UUID), str(UUID(int=1)), UUID(int=1)),
    (timedelta, 90, timedelta(seconds=90)),
    (Status, "paid", Status.PAID),
    (Rate, "0.19", Rate.FULL),
    (tuple[int, date], [1, "2027-01-31"], (1, date(2027, 1, 31))),
    (dict[str, list[Decimal]], {"a": ["1"]}, {"a": [Decimal(1)]}),
    (Line, {"price": "1.10"}, Line(Decimal("1.10"))),
    (Item, {"unit_price": "1"}, Item(unitPrice=Decimal(1))),
    (set[int], [1], {1}),
    (frozenset[date], ["2027-01-31"], frozenset({date(2027, 1, 31)})),
    (dict[int, Decimal], {"7": "1"}, {7: Decimal(1)}),
    (dict[date, int], {"2027-01-31": 1}, {date(2027, 1, 31): 1}),
]


@pytest.mark.parametrize(("annotation", "plain", "typed"), CONVERSIONS)
def test_a_plain_value_arrives_unchanged_with_a_warning_at_the_caller(annotation, plain, typed):
    with pytest.warns(ArgumentTypeWarning) as caught:
        assert repr(deliver(taking(annotation), plain)) == repr(plain)
    assert [each.filename for each in caught] == [__file__]

    with warnings.catch_warnings(action="error"):
        assert repr(deliver(taking(annotation), typed)) == repr(typed)


@pytest.mark.parametrize(("annotation", "plain", "typed"), CONVERSIONS)
def test_the_admin_form_converts_its_input(annotation, plain, typed):
    fields = list_fields(taking(annotation))
    text = plain if isinstance(plain, str) else json.dumps(plain)

    assert repr(read_arguments(fields, {"value": text})["value"]) == repr(typed)
    for wrong in ("nonsense", '"nonsense"', '{"a": 1}'):
        with pytest.raises(InvalidArguments):
            read_arguments(fields, {"value": wrong})
