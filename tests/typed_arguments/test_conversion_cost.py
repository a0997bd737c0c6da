"""Reading JSON arguments takes work in proportion to their size. Work is counted in function calls."""

import sys
from contextlib import nullcontext
from dataclasses import dataclass
from datetime import date, timedelta
from decimal import Decimal
from enum import Enum
from typing import NamedTuple, TypedDict
from unittest import mock

import pytest
from pydantic import BaseModel

from django_pgbroker import InvalidArguments, InvalidPayload, PayloadTooLarge
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.typed import annotations
from django_pgbroker.domain.typed.identity import identify
from django_pgbroker.operations.enqueue.entered_arguments import read_entered
from django_pgbroker.runtime.payloads import dump_arguments

Country = Enum("Country", {f"C{number}": f"c{number}" for number in range(250)})


@dataclass
class Record:
    n: int


class Pair(NamedTuple):
    n: "int"


class Model(BaseModel):
    n: int


class Row(TypedDict):
    n: "Decimal"


@dataclass
class And:
    left: "And | Or | int"
    is_and: bool


@dataclass
class Or:
    left: "And | Or | int"


class Left(TypedDict):
    left: "Left | Right | int"


class Right(TypedDict):
    left: "Left | Right | int"


type Nested = list[Nested] | tuple[Nested, ...] | date
type Tree[T] = list[Tree[T]] | tuple[Tree[T], ...] | T


def count_calls(function, most):
    """Fail as soon as there are too many, so that exponential work doesn't hang the test."""
    calls = 0

    def count(frame, event, _):
        nonlocal calls
        calls += event == "call"
        if calls > most:
            pytest.fail(f"More than {most} calls.")

    before = sys.getprofile()
    sys.setprofile(count)
    try:
        function()
    finally:
        sys.setprofile(before)
    return calls


def store(job_type, value):
    arguments = read_entered(job_type, {"value": value})
    identify(arguments["value"], job_type.types.argument_hints["value"])
    return dump_arguments(job_type, arguments, get_settings(), "default")


@pytest.mark.parametrize(
    ("annotation", "item"),
    [
        (Record, {"n": 1}),
        (Pair, {"n": 1}),
        (Model, {"n": 1}),
        (Row, {"n": "1"}),
        (Record | Or | None, {"n": 1}),
        (Country, "c249"),
        (Decimal, "1e999999999"),
        (Decimal, 10**40),
        (timedelta, "PT1S"),
    ],
)
def test_each_item_costs_a_few_calls(taking, monkeypatch, annotation, item):
    job_type = taking(list[annotation])
    monkeypatch.setattr(annotations, "evaluate", evaluate := mock.Mock(wraps=annotations.evaluate))

    count_calls(lambda: store(job_type, [item] * 500), most=500 * 300)

    assert evaluate.call_count < 50


@pytest.mark.parametrize(
    ("annotation", "wrap", "leaf"),
    [
        (And | Or, lambda inner: {"left": inner}, 1),
        (Left | Right, lambda inner: {"left": inner}, 1),
        (Nested, lambda inner: [inner], "2030-01-01"),
        (Tree[date], lambda inner: [inner], "2030-01-01"),
    ],
)
@pytest.mark.parametrize("is_valid", [True, False])
def test_nested_unions_are_not_exponential(taking, annotation, wrap, leaf, is_valid):
    job_type, value = taking(annotation), leaf if is_valid else 0.5
    for _ in range(99):
        value = wrap(value)

    def read():
        with nullcontext() if is_valid else pytest.raises(InvalidArguments, match="float|date"):
            read_entered(job_type, {"value": value})

    count_calls(read, most=99 * 300)


@pytest.mark.parametrize(("depth", "error"), [(0, PayloadTooLarge), (100, InvalidPayload)])
def test_oversized_arguments_are_refused_before_any_is_converted(taking, depth, error):
    job_type, value = taking(list[Record]), [{"n": 1}] * (1 if depth else 9_000_000)
    for _ in range(depth):
        value = [value]

    def read():
        with pytest.raises(error):
            read_entered(job_type, {"value": value})

    count_calls(read, most=1_000)
