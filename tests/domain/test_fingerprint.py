"""Errors from the same fault get the same fingerprint, regardless of details that vary between calls."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.failures.fingerprint import fingerprint_error, fingerprint_without_exception
from django_pgbroker.domain.validation import read_fingerprint, write_fingerprint

ROOT = Path(__file__).parents[2]


def caught(call, *args):
    try:
        call(*args)
    except BaseException as error:
        return error
    raise AssertionError("nothing was raised")


def fingerprint_of(call, *args):
    return fingerprint_error(caught(call, *args))


def divide(number):
    return number / 0


def convert(text):
    return int(text)


def through_another_function(text):
    return convert(text)


def recurse(depth):
    return recurse(depth - 1) if depth else divide(1)


def ping(depth):
    return pong(depth - 1) if depth else divide(1)


def pong(depth):
    return ping(depth - 1) if depth else divide(1)


def fail(error):
    raise error


def fail_from(error, cause):
    raise error from cause


def fail_while_handling(error, other):
    try:
        raise other
    except type(other):
        raise error  # noqa: B904 - its context is what is tested


def fail_hiding(error, other):
    try:
        raise other
    except type(other):
        raise error from None


def test_values_in_message_are_ignored():
    assert fingerprint_of(convert, "a") == fingerprint_of(convert, "b")
    assert fingerprint_of(fail, KeyError(7)) == fingerprint_of(fail, KeyError(8))


def test_words_in_message_affect_fingerprint():
    assert fingerprint_of(fail, OSError("connection refused")) != fingerprint_of(fail, OSError("connection reset"))


def test_line_number_is_ignored():
    def raise_here_or_there(where):
        if where:
            raise ValueError("no such order")
        raise ValueError("no such order")

    assert fingerprint_of(raise_here_or_there, 0) == fingerprint_of(raise_here_or_there, 1)


def test_class_and_call_stack_affect_fingerprint():
    fingerprints = {
        fingerprint_of(convert, "a"),
        fingerprint_of(convert, None),
        fingerprint_of(divide, 1),
        fingerprint_of(through_another_function, "a"),
    }
    assert len(fingerprints) == 4


def test_recursion_depth_is_ignored():
    assert fingerprint_of(recurse, 1) == fingerprint_of(recurse, 50)
    assert fingerprint_of(ping, 10) == fingerprint_of(ping, 50)


def test_frame_where_recursion_limit_is_hit_is_ignored():
    def down(depth):
        return ping(10**9) if depth == 0 else down(depth - 1)

    assert len({fingerprint_of(down, depth) for depth in range(4)}) == 1


def test_standard_library_frames_are_ignored():
    with ThreadPoolExecutor(1) as pool:
        in_a_thread = caught(pool.submit(divide, 1).result)
    names = [frame.tb_frame.f_code.co_name for frame in _frames(in_a_thread)]
    assert "result" in names
    assert fingerprint_error(in_a_thread) == fingerprint_of(divide, 1)


def call_from(module, call):
    """Return a function that calls ``call`` and appears to be defined in ``module``."""
    names = {"__name__": module, "call": call}
    exec("def run():\n    return call()", names)
    return names["run"]


@pytest.mark.parametrize("caller", ["handlers.executor", "pools.thread", "pools.asyncio", "pools.sync_threads"])
def test_worker_frames_above_handler_are_ignored(caller):
    def own_middleware():
        return call_from("django_pgbroker.worker.handlers.middleware", partial(divide, 1))()

    bare = call_from(f"django_pgbroker.worker.{caller}", partial(divide, 1))
    wrapped = call_from(f"django_pgbroker.worker.{caller}", own_middleware)
    unknown = call_from("shop.views", partial(divide, 1))
    assert fingerprint_of(bare) == fingerprint_of(wrapped) != fingerprint_of(unknown)


def _frames(error):
    frame = error.__traceback__
    while frame:
        yield frame
        frame = frame.tb_next


def test_cause_class_and_root_cause_message_affect_fingerprint():
    fingerprints = [
        fingerprint_of(fail, ValueError("x")),
        fingerprint_of(fail_from, ValueError("x"), OSError("refused")),
        fingerprint_of(fail_from, ValueError("x"), TypeError("refused")),
        fingerprint_of(fail_from, ValueError("x"), OSError("reset")),
    ]
    assert len(set(fingerprints)) == 4
    assert fingerprint_of(fail_from, ValueError("x"), OSError("7")) == fingerprint_with_other_number()


def fingerprint_with_other_number():
    return fingerprint_of(fail_from, ValueError("x"), OSError("8"))


def test_context_affects_fingerprint_unless_suppressed():
    shown = fingerprint_of(fail_while_handling, ValueError("x"), OSError("refused"))
    assert shown != fingerprint_of(fail_while_handling, ValueError("x"), TypeError("refused"))
    hidden = fingerprint_of(fail_hiding, ValueError("x"), OSError("refused"))
    assert hidden == fingerprint_of(fail_hiding, ValueError("x"), TypeError("refused"))


def test_cyclic_causes_terminate():
    first, second = ValueError("a"), TypeError("b")
    first.__cause__, second.__cause__ = second, first
    assert fingerprint_error(first) != fingerprint_error(second)


def test_exception_group_ignores_order_nesting_and_duplicates():
    errors = [caught(convert, "a"), caught(divide, 1)]
    group = fingerprint_error(ExceptionGroup("some failed", errors))
    assert group == fingerprint_error(ExceptionGroup("some failed", [*reversed(errors), caught(convert, "b")]))
    assert group == fingerprint_error(ExceptionGroup("some failed", [ExceptionGroup("deeper", errors)]))
    assert group != fingerprint_error(ExceptionGroup("some failed", errors[:1]))


def test_huge_exception_group_has_fingerprint():
    group = ExceptionGroup("level", [ValueError("x")])
    for _ in range(900):
        group = ExceptionGroup("level", [group, *[ValueError(str(n)) for n in range(500)]])
    assert fingerprint_error(group) > 0


def test_unraised_error_has_fingerprint():
    assert fingerprint_error(ValueError()) != fingerprint_error(TypeError())


def test_fingerprint_is_positive_and_fits_bigint():
    errors = [caught(convert, "a"), caught(divide, 1), *(type(f"E{n}", (Exception,), {})() for n in range(200))]
    fingerprints = [fingerprint_error(error) for error in errors]
    assert all(0 < each < 2**63 for each in fingerprints)


class UnprintableError(Exception):
    def __str__(self):
        raise KeyboardInterrupt


class UnreadableCauseError(Exception):
    @property
    def __cause__(self):
        raise SystemExit


@pytest.mark.parametrize(
    "error",
    [
        UnprintableError(),
        UnreadableCauseError("x"),
        type("Broken", (Exception,), {"__module__": "\ud800"})(),
        type("Numbered", (Exception,), {"__module__": 7})(),
        ValueError("\x00 \ud800"),
        ValueError(10**5000),
        ValueError("x" * 10_000_000),
    ],
    ids=lambda error: type(error).__name__,
)
def test_misbehaving_exception_has_fingerprint(error):
    assert fingerprint_error(error) > 0


@given(st.text(), st.lists(st.sampled_from([ValueError, TypeError, KeyError, OSError]), min_size=1, max_size=5))
def test_any_message_and_cause_chain_has_stable_fingerprint(text, classes):
    error = None
    for each in classes:
        made = each(text)
        made.__cause__ = error
        error = made
    assert fingerprint_error(error) == fingerprint_error(error) > 0


SCRIPT = """
import os, sys, types
for name in ("django_pgbroker", "django_pgbroker.domain"):  # without Django, which another Python has not got
    package = sys.modules[name] = types.ModuleType(name)
    package.__path__ = [os.path.join(os.environ["PLACE"], *name.split("."))]
from django_pgbroker.domain.failures.fingerprint import fingerprint_error
from django_pgbroker.domain.validation import write_fingerprint
def load(path):
    return open(path)
def charge(order):
    try: load(f"/srv/{order}/card.txt")
    except OSError as error: raise RuntimeError(f"order {order} is {order!r} at {object()}") from error
def spread(): return [1, 2, 3]
def unpack():
    first, second = spread()
for call, args in ((charge, ("a7",)), (unpack, ()), (charge, ("a8",)), ({}.__getitem__, ("x",))):
    try: call(*args)
    except Exception as error: print(write_fingerprint(fingerprint_error(error)))
"""


def run_script(python, place, seed):
    """Run the script in the given directory with the given hash seed."""
    place.mkdir()
    (place / "script.py").write_text(SCRIPT)
    ran = subprocess.run(
        [python, "script.py"], capture_output=True, check=True, timeout=60, cwd=place, text=True,
        env={"PYTHONHASHSEED": seed, "PLACE": str(ROOT)},
    )  # fmt: skip
    return ran.stdout.split()


def test_fingerprint_is_independent_of_process_and_directory(tmp_path):
    first, second = (run_script(sys.executable, tmp_path / seed, seed) for seed in ("1", "2"))
    assert first == second
    assert first[0] == first[2]
    assert len(set(first)) == 3


def test_fingerprints_match_released_values(tmp_path):
    """Fingerprints are stored, so every Python version and every release must compute these values."""
    released = ["46147fee669c97a8", "28dba25ac90b2bf7", "46147fee669c97a8", "54c99e542d7168e2"]
    assert run_script(sys.executable, tmp_path / "here", "0") == released


def test_failure_without_exception_has_fingerprint_per_class_and_job_type():
    pairs = [(name, job_type) for name in ("WorkerLost", "TimedOut") for job_type in ("shop.charge", "shop.send")]
    assert len({fingerprint_without_exception(*pair) for pair in pairs}) == 4


@given(st.integers(1, 2**63 - 1))
def test_fingerprint_round_trips_through_hex(number):
    assert read_fingerprint(write_fingerprint(number)) == read_fingerprint(number) == number


@pytest.mark.parametrize("value", [0, -1, 2**63, True, None, "", "7", "0" * 16, "f" * 16, "x" * 16, "0x000000000000ff"])
def test_invalid_fingerprint_is_rejected(value):
    with pytest.raises(InvalidOption, match="16 hexadecimal digits"):
        read_fingerprint(value)
