"""Remember which databases refuse which job types, until a test succeeds."""

import threading
import time
from collections.abc import Callable
from contextlib import suppress

from django.db import connections

from django_pgbroker.domain.refusals import DatabaseRefusal

#: Jobs only wait this long after a test has begun. A login can hang for minutes, and other jobs need their slots.
_WAIT_SECONDS = 0.5

#: The time between a failed test and the next.
_RETEST_SECONDS = 1.0

#: Returns a database's current refusal, if there is one.
type DatabaseTest = Callable[[DatabaseRefusal], DatabaseRefusal | None]


class Outage:
    """One refusal and its test, which all threads share."""

    def __init__(self, refusal: DatabaseRefusal, test: DatabaseTest) -> None:
        self.refusal = refusal
        self._test = test
        self.is_over = False
        self._starting = threading.Lock()
        self._thread: threading.Thread | None = None
        self._wait_until = self._retest_at = 0.0

    def test(self) -> bool:
        """Return whether a new connection has worked since the refusal."""
        with self._starting:
            now = time.monotonic()
            if self._thread is None or not (self._thread.is_alive() or self.is_over or now < self._retest_at):
                thread = threading.Thread(target=self._run, name="pgbroker-database-test", daemon=True)
                thread.start()
                self._thread, self._wait_until = thread, now + _WAIT_SECONDS
        self._thread.join(max(self._wait_until - now, 0.0))
        return self.is_over

    def _run(self) -> None:
        refusal = self._test(self.refusal)
        with suppress(Exception):
            connections.close_all()
        if refusal and refusal.key == self.refusal.key:
            self.refusal = refusal.after(self.refusal)._replace(is_suspicion=False)
        self.is_over, self._retest_at = refusal is None, time.monotonic() + _RETEST_SECONDS


class Outages:
    """The outages that one worker or child process knows of. Thread-safe."""

    def __init__(self, test: DatabaseTest) -> None:
        self._test = test
        self._changing = threading.Lock()
        self._latest: dict[object, Outage] = {}

    def add(self, refusal: DatabaseRefusal) -> None:
        """A test that has already begun says nothing about this refusal, so it replaces the earlier outage."""
        if refusal.alias is None:
            return
        with self._changing:
            if (earlier := self._latest.get(refusal.key)) and not earlier.is_over:
                refusal = refusal.after(earlier.refusal)
            self._latest = {**self._latest, refusal.key: Outage(refusal, self._test)}

    def list_current(self) -> list[Outage]:
        """Leave out an alias that a handler has added in another process, because it can't be tested here."""
        current = [each for each in self._latest.values() if not each.is_over]
        return [each for each in current if each.refusal.alias in connections.settings]

    def has_ended(self, refusal: DatabaseRefusal) -> bool:
        return (outage := self._latest.get(refusal.key)) is not None and outage.is_over
