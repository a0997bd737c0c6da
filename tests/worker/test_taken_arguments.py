"""An argument keeps its position if a decorator takes it out of ``kwargs``, but not if the decorator supplies it."""

import inspect
from enum import StrEnum
from functools import wraps
from types import SimpleNamespace

import pytest
from django.utils.functional import SimpleLazyObject

from django_pgbroker.testing import assert_enqueued

NAME, OTHER, NAMES = "client", "region", ("client",)
CONFIG = SimpleNamespace(name="client")


class Names(StrEnum):
    CLIENT = "client"


def send(client, order_id=None, note=""):
    return [client, order_id, note]


def take(arguments):
    return arguments.pop(NAME)


def connect(arguments=None):
    return "own"


def look_up():
    return {"client": "own"}["client"]


def make_wrappers(function, prefix="cli"):
    """Return wrappers that pass the caller's first argument on, and wrappers that supply it."""
    signature = inspect.signature(function)
    unused = SimpleLazyObject(lambda: pytest.fail("Reading a wrapper must not run the project's code."))

    def constant(**kwargs):
        return function(kwargs.pop(NAME), **kwargs)

    def enum(*args, **kwargs):
        return function(kwargs.pop(Names.CLIENT), *args, **kwargs)

    def attribute(**kwargs):
        return function(client=kwargs.pop(CONFIG.name), **kwargs)

    def computed(**kwargs):
        return function(kwargs.pop(f"{prefix}ent"), **kwargs)

    def subscript(**kwargs):
        value = kwargs[NAMES[0]]
        return function(value, **{key: each for key, each in kwargs.items() if key not in NAMES})

    def helper(**kwargs):
        value: str = take(kwargs)
        return function(value, **kwargs)

    def copy(**kwargs):
        rest = dict(kwargs)
        return function(rest.pop(NAME), **rest)

    def loop(**kwargs):
        (value,) = [kwargs.pop(each) for each in NAMES]
        return function(value, **kwargs)

    def bound(*args, **kwargs):
        arguments = signature.bind(*args, **kwargs).arguments
        return function(arguments.pop(NAME), **arguments)

    def indirect(**kwargs):
        values = []
        values.append(kwargs.pop(NAME))
        return function(values[0], **kwargs)

    def other_name(*args, **kwargs):
        return function(connect(kwargs.pop(OTHER, None)), *args, **kwargs)

    def reads_all(*args, **kwargs):
        return function(connect(kwargs), *args, **kwargs)

    def unrelated(*args, **kwargs):
        for each in (OTHER,):
            kwargs.pop(each, None)
        return function(look_up(), *args, **kwargs)

    def lazy(*args, **kwargs):
        return function(connect(kwargs) or unused.name or unused, *args, **kwargs)

    def optional(*args, **kwargs):
        return function(kwargs.pop(NAME, "own"), *args, **kwargs)

    def tested(*args, **kwargs):
        return function(kwargs.pop(NAME) if NAME in kwargs else "own", *args, **kwargs)

    def caught(*args, **kwargs):
        try:
            value = kwargs[NAME]
            del kwargs[NAME]
        except KeyError:
            value = "own"
        return function(value, *args, **kwargs)

    def other_checks(**kwargs):
        assert "debug" not in kwargs
        try:
            return function(kwargs.pop(NAME), **kwargs)
        except LookupError:
            return None

    taking = [constant, enum, attribute, computed, subscript, helper, copy, loop, bound, indirect]
    taking += [optional, tested, caught, other_checks]
    return [
        {each.__name__: wraps(function)(each) for each in group}
        for group in (taking, [other_name, reads_all, unrelated, lazy])
    ]


TAKING, SUPPLYING = make_wrappers(send)


def call(job, wrapper, *args, **kwargs):
    return wrapper(**job.s(*args, **kwargs).arguments)


#: These may have a default for the argument, or read another one, as far as their source shows.
UNSURE = ("computed", "subscript", "loop", "helper", "copy", "bound", "optional", "tested", "caught")


@pytest.mark.parametrize("name", [name for name in TAKING if name not in UNSURE])
def test_a_taken_argument_keeps_its_position(declare, name):
    job = declare()(wrapper := TAKING[name])
    assert call(job, wrapper, "given") == ["given", None, ""]
    assert call(job, wrapper, "given", 7) == call(job, wrapper, 7, client="given") == ["given", 7, ""]


@pytest.mark.parametrize("name", UNSURE)
def test_an_argument_that_may_have_a_default_has_a_position_if_the_call_needs_it(declare, name):
    job = declare()(wrapper := TAKING[name])
    assert job.s(7, "urgent").arguments == {"order_id": 7, "note": "urgent"}
    assert call(job, wrapper, "given", 7, "urgent") == ["given", 7, "urgent"]
    assert call(job, wrapper, "given", order_id=7) == call(job, wrapper, 7, client="given") == ["given", 7, ""]


@pytest.mark.parametrize("wrapper", SUPPLYING.values(), ids=SUPPLYING)
def test_a_supplied_argument_has_no_position(declare, wrapper):
    assert call(declare()(wrapper), wrapper, 7, "urgent") == ["own", 7, "urgent"]


@pytest.mark.parametrize("name", ["optional", "tested", "caught"])
def test_a_default_is_used_if_the_function_needs_the_argument(declare, run_until_empty, name):
    def charge(client, order_id):
        return [client, order_id]

    job = declare()(make_wrappers(charge)[0][name])
    handles = job.enqueue(7), job.enqueue("given", 8)
    assert_enqueued(job, 7)
    run_until_empty()
    assert [each.result() for each in handles] == [["own", 7], ["given", 8]]


def test_a_value_that_is_made_from_another_argument_is_supplied(declare):
    def charge(shop, order_id):
        return [shop, order_id]

    @wraps(charge)
    def wrapper(*args, **kwargs):
        return charge(kwargs.pop(f"{OTHER}_id"), *args, **kwargs)

    assert call(declare()(wrapper), wrapper, 7, region_id=3) == [3, 7]


def test_a_required_argument_is_never_skipped(declare):
    def charge(client, order_id):
        return [client, order_id]

    assert declare()(make_wrappers(charge)[0]["constant"]).s("given").arguments == {"client": "given"}
