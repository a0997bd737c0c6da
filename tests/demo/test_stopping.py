"""The demo's signal handling."""

import signal

import pytest

from example_project.documents.stopping import StopAsked, stop_on_signals

pytestmark = pytest.mark.slow

NUMBERS = [signal.SIGINT, signal.SIGTERM, signal.SIGHUP]


@pytest.mark.parametrize("number", NUMBERS)
def test_first_signal_stops_the_demo_and_a_second_is_ignored(number: signal.Signals) -> None:
    # The process that started the tests may have set this signal to be ignored.
    before = signal.signal(number, signal.default_int_handler)
    try:
        with stop_on_signals():
            with pytest.raises(StopAsked):
                signal.raise_signal(number)
            signal.raise_signal(number)
    finally:
        signal.signal(number, before)


def test_stop_is_not_caught_by_except_exception() -> None:
    assert not issubclass(StopAsked, Exception)


def test_signal_handlers_are_restored_afterwards() -> None:
    before = [signal.getsignal(number) for number in NUMBERS]

    with stop_on_signals():
        assert signal.getsignal(signal.SIGTERM) not in before

    assert [signal.getsignal(number) for number in NUMBERS] == before


def test_sighup_is_ignored_under_nohup() -> None:
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        with stop_on_signals():
            signal.raise_signal(signal.SIGHUP)
    finally:
        signal.signal(signal.SIGHUP, before)
