"""Fixtures that keep worker tests independent of the machine's speed."""

import pytest

from django_pgbroker.worker import leases, timeouts

LONG_GRACE_SECONDS = 120


class ManualClock:
    """A monotonic clock that only moves when you change ``now``."""

    now = 100.0

    def __call__(self) -> float:
        return self.now


@pytest.fixture
def tolerate_late_heartbeats(monkeypatch):
    """Keep a worker with a short heartbeat interval from giving up when the machine stalls."""
    monkeypatch.setattr(leases, "_MAX_MISSED", 1_000)


@pytest.fixture
def prompt_interrupts(settings, monkeypatch):
    """Skip the first half of a long grace period: a handler is interrupted at once and has a minute to finish."""
    settings.PGBROKER = {**settings.PGBROKER, "STOP_GRACE_SECONDS": LONG_GRACE_SECONDS}
    escalation = timeouts._Escalation
    monkeypatch.setattr(timeouts, "_Escalation", lambda since: escalation(since - LONG_GRACE_SECONDS / 2))
