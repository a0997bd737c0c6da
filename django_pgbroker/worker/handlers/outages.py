"""Remember which databases refuse which job types, until a test succeeds."""

import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from django.db import connections

from django_pgbroker.domain.refusals import DatabaseRefusal

#: Jobs only wait this long after a test has begun. A login can hang for minutes, and other jobs need their slots.
_WAIT_SECONDS = 0.5

#: The time between a failed test and the next.
_RETEST_SECONDS = 1.0

#: The time until the next test, for each one that hangs. A login that gets no reply can outlast its outage by minutes.
_HANG_SECONDS = 10.0

#: Returns a database's current refusal, if there is one.
type DatabaseTest = Callable[[DatabaseRefusal], DatabaseRefusal | None]


class Outage:
    """One refusal and its test, which all threads share."""

    def __init__(self, refusal: DatabaseRefusal, test: DatabaseTest) -> None:
        self.refusal = refusal
        self._test = test
        self.is_over = False
        self._starting = threading.Lock()
        self._threads: list[threading.Thread] = []
        self._wait_until = self._retest_at = 0.0

    def test(self) -> bool:
        """Return whether a new connection has worked since the refusal."""
        with self._starting:
            now = time.monotonic()
            if not self._threads or not (self.is_over or now < self._retest_at):
                running = [each for each in self._threads if each.is_alive()]
                self._retest_at = now + _HANG_SECONDS * (len(running) + 1)
                self._threads, self._wait_until = [*running, _start_test(self._run)], now + _WAIT_SECONDS
        self._threads[-1].join(max(self._wait_until - now, 0.0))
        return self.is_over

    def _run(self) -> None:
        refusal = _run_test(self._test, self.refusal)
        if refusal and refusal.key == self.refusal.key:
            self.refusal = refusal.after(self.refusal)._replace(is_suspicion=False)
        self._retest_at = time.monotonic() + _RETEST_SECONDS
        if refusal is None:  # An earlier test can still fail after this one.
            self.is_over = True


class Outages:
    """The outages that one worker or child process knows of. Thread-safe."""

    def __init__(self, test: DatabaseTest) -> None:
        self._test = test
        self._changing = threading.Lock()
        self._latest: dict[object, Outage] = {}
        #: The thread that tests each guess, and until when a slot waits for it.
        self._probes: dict[DatabaseRefusal, tuple[threading.Thread, float]] = {}
        #: The guesses that jobs must rule out with their own login, because no test has answered yet.
        self.doubts: frozenset[DatabaseRefusal] = frozenset()

    def add(self, refusal: DatabaseRefusal) -> None:
        """A test that has already begun says nothing about this refusal, so it replaces the earlier outage."""
        if refusal.alias is None:
            return
        with self._changing:
            if (earlier := self._latest.get(refusal.key)) and not earlier.is_over:
                refusal = refusal.after(earlier.refusal)
            self._latest = {**self._latest, refusal.key: Outage(refusal, self._test)}

    def probe(self, guess: DatabaseRefusal, *, is_doubt: bool) -> None:
        """Test a database in the background, and add an outage if it refuses. Until then, a doubt is in ``doubts``."""
        with self._changing:
            if any(each.refusal.covers(guess) for each in self.list_current()):
                return
            if is_doubt:
                self.doubts |= {guess}
            running = {key: each for key, each in self._probes.items() if each[0].is_alive()}
            if guess not in running:
                with suppress(RuntimeError):  # If no thread can start, the job must still keep its own error.
                    thread = _start_test(partial(self._run_probe, guess))
                    self._probes = {**running, guess: (thread, time.monotonic() + _WAIT_SECONDS)}

    def _run_probe(self, guess: DatabaseRefusal) -> None:
        if (refusal := _run_test(self._test, guess)) and refusal.key == guess.key:
            self.add(refusal.after(guess)._replace(is_suspicion=False))
        self.end_doubt(guess)

    def end_doubt(self, guess: DatabaseRefusal) -> None:
        with self._changing:
            self.doubts -= {guess}

    def wait_for_probes(self) -> None:
        """Call this in the slot of a failed job, so that its next job knows the result and spends no time on it."""
        for thread, wait_until in self._probes.values():
            thread.join(max(wait_until - time.monotonic(), 0.0))

    def list_current(self) -> list[Outage]:
        """Leave out an alias that a handler has added in another process, because it can't be tested here."""
        current = [each for each in self._latest.values() if not each.is_over]
        return [each for each in current if each.refusal.alias in connections.settings]

    def has_ended(self, refusal: DatabaseRefusal) -> bool:
        return (outage := self._latest.get(refusal.key)) is not None and outage.is_over


def _start_test(run: Callable[[], None]) -> threading.Thread:
    thread = threading.Thread(target=run, name="pgbroker-database-test", daemon=True)
    thread.start()
    return thread


def _run_test(test: DatabaseTest, known: DatabaseRefusal) -> DatabaseRefusal | None:
    refusal = test(known)
    with suppress(Exception):
        connections.close_all()
    return refusal
