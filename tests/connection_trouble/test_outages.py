"""When an outage starts another test, and which result counts."""

import threading
from queue import SimpleQueue
from types import SimpleNamespace

import pytest

from django_pgbroker.domain.refusals import DatabaseRefusal, Refused
from django_pgbroker.worker.handlers import outages

REFUSAL = DatabaseRefusal("default", Refused.LOGIN, "refused")


class Logins:
    """Each test of the outage hangs until it is answered."""

    def __init__(self):
        self.now = 1000.0
        self.started = []
        self.replies = {}
        self.outage = outages.Outage(REFUSAL, lambda _: self.replies[threading.current_thread()].get(timeout=60))

    def start(self, run):
        self.started.append((self.now - 1000, thread := threading.Thread(target=run, daemon=True)))
        self.replies[thread] = SimpleQueue()
        thread.start()
        return thread

    def ask_for(self, seconds):
        """Return the times at which tests have started."""
        for _ in range(seconds):
            self.outage.test()
            self.now += 1
        return [at for at, _ in self.started]

    def answer(self, index, refusal):
        _, thread = self.started[index]
        self.replies[thread].put(refusal)
        thread.join(60)


@pytest.fixture
def logins(monkeypatch):
    logins = Logins()
    monkeypatch.setattr(outages, "time", SimpleNamespace(monotonic=lambda: logins.now))
    monkeypatch.setattr(outages, "_start_test", logins.start)
    monkeypatch.setattr(outages, "_WAIT_SECONDS", 0)
    yield logins
    for index in range(len(logins.started)):
        logins.answer(index, REFUSAL)


def test_tests_that_hang_are_repeated_less_and_less_often(logins):
    assert logins.ask_for(130) == [0, 10, 30, 60, 100]


def test_a_test_that_hangs_does_not_slow_down_those_that_are_answered(logins):
    logins.ask_for(11)
    logins.answer(1, REFUSAL)
    assert logins.ask_for(2) == [0, 10, 12]


@pytest.mark.parametrize("successful", [0, 1])
def test_a_late_failure_does_not_undo_a_success(logins, successful):
    logins.ask_for(11)
    logins.answer(successful, None)
    logins.answer(1 - successful, REFUSAL)
    assert logins.outage.test()
    assert logins.ask_for(60) == [0, 10]
