"""Formatted tracebacks match Python's own output, including cached stacks and chained exceptions."""

import logging
import sys
from traceback import format_exception, walk_tb
from types import TracebackType

import pytest

from django_pgbroker import telemetry
from django_pgbroker.domain.failures import tracebacks
from django_pgbroker.domain.failures.tracebacks import StackCache, format_traceback


def fail(error):
    raise error


def raised(function, *args):
    try:
        function(*args)
    except BaseException as error:
        return error
    raise AssertionError("nothing was raised")


def caused():
    try:
        fail(KeyError("x"))
    except KeyError as error:
        raise ValueError("no such order") from error


def while_handling():
    try:
        caused()
    except ValueError:
        fail(RuntimeError("worse\nand longer"))


def suppressed():
    try:
        fail(KeyError("x"))
    except KeyError:
        raise ValueError("alone") from None


def recurse(depth):
    if depth:
        return recurse(depth - 1)
    return {}["missing"]


def noted():
    error = ValueError("noted")
    error.add_note("first\nsecond")
    fail(error)


def grouped():
    fail(ExceptionGroup("both", [raised(caused), raised(recurse, 1)]))


def cyclic_causes():
    first, second = ValueError("a"), ValueError("b")
    first.__cause__, second.__cause__ = second, first
    fail(first)


def caused_by_a_group():
    try:
        grouped()
    except ExceptionGroup as error:
        raise ValueError("of a group") from error


def misspelt():
    return sys.verion


def not_python():
    compile("def (", "<orders>", "exec")


ERRORS = [
    (fail, ValueError("plain")), (caused,), (while_handling,), (suppressed,), (recurse, 0), (recurse, 50), (noted,),
    (grouped,), (cyclic_causes,), (caused_by_a_group,), (misspelt,), (not_python,), (fail, SystemExit(3)),
]  # fmt: skip


@pytest.mark.parametrize("call", ERRORS, ids=lambda call: call[0].__name__)
def test_output_matches_python_before_and_after_caching(call):
    for _ in range(2):
        error = raised(*call)
        assert format_traceback(error) == "".join(format_exception(error))


def test_an_error_that_was_never_raised_has_no_stack():
    assert format_traceback(ValueError("made")) == "ValueError: made\n"


def test_very_long_chain_matches_python():
    error = ValueError(0)
    for number in range(1, 40):
        following = ValueError(number)
        following.__context__ = error
        error = following
    assert format_traceback(error) == "".join(format_exception(error))


def test_calls_in_different_columns_of_one_line_are_distinguished():
    def either(first, second):
        return fail(first) if first else fail(second)

    left, right = raised(either, ValueError("x"), None), raised(either, None, ValueError("x"))
    assert format_traceback(left) == "".join(format_exception(left))
    assert format_traceback(right) == "".join(format_exception(right))
    assert format_traceback(left) != format_traceback(right)


def test_stack_cache_is_bounded_and_evicted_stack_is_read_again():
    read = []
    memory = StackCache(lambda traceback: read.append(traceback) or traceback.tb_next.tb_frame.f_code.co_filename)
    failures = []
    for number in range(tracebacks._MAX_CACHED_STACKS + 10):
        namespace = {}
        exec(compile("def fail():\n    raise ValueError", f"<made {number}>", "exec"), namespace)
        failures.append(namespace["fail"])
        assert memory.get(raised(failures[-1]).__traceback__) == f"<made {number}>"
    assert len(memory._cache) == tracebacks._MAX_CACHED_STACKS

    read.clear()
    assert memory.get(raised(failures[-1]).__traceback__) == f"<made {number}>"
    assert not read
    assert memory.get(raised(failures[0]).__traceback__) == "<made 0>"
    assert len(read) == 1


def deep(frames):
    error = raised(fail, ValueError("deep"))
    traceback = error.__traceback__
    for _ in range(frames):
        traceback = TracebackType(traceback, sys._getframe(), 0, 1)
    return error.with_traceback(traceback)


def caused_by(cause):
    error = KeyError("outer")
    error.__cause__ = cause
    return error


@pytest.mark.parametrize(
    "make",
    [
        lambda: deep(20_000),
        lambda: caused_by(deep(20_000)),
        lambda: ExceptionGroup("many", [deep(500) for _ in range(40)]),
    ],
    ids=["stack", "cause", "group"],
)
def test_a_huge_stack_is_cut_before_it_is_formatted_or_logged(make, monkeypatch, caplog):
    error, lines = make(), []
    monkeypatch.setattr("linecache.getline", lambda *args: lines.append(args) or "")

    text = format_traceback(error)
    telemetry.emit(logging.ERROR, "job.dead", "Dead.", exc_info=error)

    assert len(lines) < 1_000
    assert all(part in text for part in ("in fail", "in deep", "ValueError: deep", "frames omitted"))
    assert len(list(walk_tb(caplog.records[0].exc_info[2]))) < 1_000
