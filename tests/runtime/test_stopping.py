"""Test shutdown signal handling: the first signal drains and the second aborts."""

import signal
import subprocess
import sys
import threading
from contextlib import suppress
from types import SimpleNamespace

import pytest

from django_pgbroker.runtime.stopping import Stopping

SIGNALS = [signal.SIGTERM, signal.SIGINT]


@pytest.fixture
def clock(monkeypatch):
    now = [0.0]
    monkeypatch.setattr("django_pgbroker.runtime.stopping.time", SimpleNamespace(monotonic=lambda: now[0]))
    return now


def flags(stopping):
    return stopping.drain.is_set(), stopping.abort.is_set()


def test_flags_are_initially_clear():
    assert flags(Stopping()) == (False, False)


@pytest.mark.parametrize("second", SIGNALS)
@pytest.mark.parametrize("first", SIGNALS)
def test_the_first_signal_drains_and_the_second_aborts(first, second, clock):
    stopping = Stopping()
    with stopping.on_signals():
        signal.raise_signal(first)
        assert flags(stopping) == (True, False)
        clock[0] += 0.2
        signal.raise_signal(second)
        assert flags(stopping) == (True, True)


@pytest.mark.parametrize("number", SIGNALS)
def test_a_signal_that_a_wrapper_delivers_twice_counts_once(number, clock):
    stopping = Stopping()
    with stopping.on_signals():
        signal.raise_signal(number)
        clock[0] += 0.01
        signal.raise_signal(number)
    assert flags(stopping) == (True, False)


@pytest.mark.parametrize(("handler", "drains"), [(signal.SIG_DFL, True), (signal.SIG_IGN, False)])
def test_a_closed_terminal_drains_unless_the_process_runs_under_nohup(handler, drains, clock):
    stopping, before = Stopping(), signal.signal(signal.SIGHUP, handler)
    try:
        with stopping.on_signals():
            assert signal.getsignal(signal.SIGHUP) is not signal.SIG_DFL
            for _ in range(2):
                signal.raise_signal(signal.SIGHUP)
                clock[0] += 1
        assert signal.getsignal(signal.SIGHUP) is handler
    finally:
        signal.signal(signal.SIGHUP, before)
    assert flags(stopping) == (drains, False)


def test_signals_only_drain_without_escalation():
    stopping = Stopping()
    with stopping.on_signals(escalates=False):
        for _ in range(3):
            signal.raise_signal(signal.SIGTERM)
        assert flags(stopping) == (True, False)
        stopping.request_abort()
    assert flags(stopping) == (True, True)


def test_signal_after_drain_request_aborts():
    stopping = Stopping()
    stopping.request_drain()
    with stopping.on_signals():
        signal.raise_signal(signal.SIGTERM)
    assert flags(stopping) == (True, True)


def test_first_signal_to_a_finishing_process_only_starts_its_grace_period():
    stopping = Stopping()
    stopping.request_finish()
    assert not stopping.terminate.is_set()
    with stopping.on_signals():
        signal.raise_signal(signal.SIGTERM)
    assert (stopping.terminate.is_set(), stopping.abort.is_set()) == (True, False)


def test_abort_implies_drain():
    stopping = Stopping()
    stopping.request_abort()
    assert flags(stopping) == (True, True)


def test_on_change_is_called_after_flag_is_set():
    seen = []
    stopping = Stopping(on_change=lambda: seen.append(flags(stopping)))
    stopping.request_drain()
    stopping.request_abort()
    assert seen == [(True, False), (True, True)]


def test_previous_signal_handlers_are_restored():
    before = [signal.getsignal(number) for number in SIGNALS]
    stopping = Stopping()
    with stopping.on_signals():
        assert [signal.getsignal(number) for number in SIGNALS] == [stopping._receive] * 2
    assert [signal.getsignal(number) for number in SIGNALS] == before
    with suppress(ZeroDivisionError), stopping.on_signals():
        raise ZeroDivisionError
    assert [signal.getsignal(number) for number in SIGNALS] == before


def test_on_signals_requires_main_thread():
    raised = []

    def take():
        try:
            with Stopping().on_signals():
                pass
        except ValueError as error:
            raised.append(error)

    thread = threading.Thread(target=take)
    thread.start()
    thread.join(60)
    assert len(raised) == 1


#: A script that delivers a second signal at each line of the first signal's handler in turn.
NESTED = """
import signal, sys
from django_pgbroker.runtime.stopping import Stopping

def interrupt_at(step):
    stopping, left = Stopping(), [step]
    def trace(frame, event, argument):
        if event == "line":
            left[0] -= 1
            if left[0] == 0:
                sys.settrace(None)
                signal.raise_signal(signal.SIGINT)
        return trace
    with stopping.on_signals():
        sys.settrace(trace)
        stopping._receive(signal.SIGTERM, None)
        sys.settrace(None)
    was_interrupted = left[0] <= 0
    assert (stopping.drain.is_set(), stopping.abort.is_set()) == (True, was_interrupted)
    return was_interrupted

steps = 1
while interrupt_at(steps):
    steps += 1
print("interrupted at", steps - 1, "lines")
"""


def test_nested_signal_does_not_deadlock():
    done = subprocess.run([sys.executable, "-c", NESTED], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    assert int(done.stdout.split()[2]) > 3
