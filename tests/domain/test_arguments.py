"""Binding arguments to a handler's signature. Errors name the job type and the argument."""

from typing import TYPE_CHECKING, Any, Literal

import pytest

from django_pgbroker.domain.arguments import bind_arguments, read_signature
from django_pgbroker.domain.errors import ConfigurationError, InvalidArguments
from tests.messages import mentioning, mentions

if TYPE_CHECKING:
    from decimal import Decimal


def send(order_id: int, note: str | None = None, *, copies: int = 1, tags: list[str] | None = None) -> None: ...


def bind(handler, *args, **kwargs):
    return bind_arguments("shop.send", read_signature(handler), args, kwargs)


def test_arguments_are_bound_by_name_without_defaults():
    assert bind(send, 7, copies=2) == {"order_id": 7, "copies": 2}


@pytest.mark.parametrize(
    ("args", "kwargs", "argument", "values"),
    [
        ((), {}, "order_id", []),
        ((1,), {"colour": "red"}, "colour", []),
        ((1,), {"copys": 2}, "copys", ["copies"]),
        ((1,), {"queue": "mail"}, "queue", [".using(queue=...).enqueue(...)"]),
        ((1,), {"order_id": 2}, "order_id", []),
        ((1, "a", 3), {}, "", [2, 3]),
        ((1,), {"ctx": None}, "ctx", []),
        (("7",), {}, "order_id", ["int", "str"]),
        ((True,), {}, "order_id", ["int", "bool"]),
        ((None,), {}, "order_id", ["int", "NoneType"]),
        ((1,), {"note": 5}, "note", ["int"]),
        ((1,), {"tags": "a"}, "tags", ["str"]),
    ],
)
def test_a_wrong_call_names_the_job_type_and_the_argument(args, kwargs, argument, values):
    with pytest.raises(InvalidArguments) as raised:
        bind(send, *args, **kwargs)

    assert (raised.value.job_type, raised.value.argument) == ("shop.send", argument)
    assert mentions(raised.value, "shop.send", *values)


@pytest.mark.parametrize(
    ("annotation", "value"),
    [(float, 1), (float, 1.5), (int | None, None), (Any, object()), (dict[str, int], {}), (Literal["a", "b"], "b")],
)
def test_value_matching_its_annotation_is_accepted(annotation, value):
    def handler(x): ...

    handler.__annotations__["x"] = annotation

    assert bind(handler, value) == {"x": value}


@pytest.mark.parametrize(
    ("annotation", "value"), [(float, True), (float, "1"), (dict, []), (None, 1), (Literal["a"], "b"), (str | int, [])]
)
def test_value_of_wrong_type_is_rejected(annotation, value):
    def handler(x): ...

    handler.__annotations__["x"] = annotation

    with pytest.raises(InvalidArguments, match=mentioning("'x'")):
        bind(handler, value)


def test_type_checking_only_annotations_are_not_validated():
    def handler(price: "Decimal", count: "int"): ...

    assert bind(handler, "1.10", 2) == {"price": "1.10", "count": 2}


def test_ctx_is_not_a_job_argument():
    def handler(ctx, order_id): ...

    assert read_signature(handler).takes_context
    assert bind(handler, 7) == {"order_id": 7}


def test_handler_with_kwargs_accepts_any_name():
    def handler(a, **rest): ...

    assert bind(handler, 1, b=2) == {"a": 1, "b": 2}


def test_a_handler_whose_arguments_cannot_be_given_by_name_is_refused():
    def positional(a, /): ...

    def variable(*numbers): ...

    for handler in (positional, variable):
        with pytest.raises(ConfigurationError, match=mentioning(handler.__qualname__)):
            read_signature(handler)
