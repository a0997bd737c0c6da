"""Fixtures for the tests of limits."""

import pytest

from tests.limit_enforcement.claimers import Claimer
from tests.maintenance.connections import gateway, other_gateway, rows
from tests.store.conftest import move_clock
from tests.worker.handlers import declare, gate
from tests.worker.timing import tolerate_late_heartbeats
from tests.worker.workers import quick_settings, run_until_empty, start

__all__ = [
    "declare",
    "gate",
    "gateway",
    "move_clock",
    "other_gateway",
    "quick_settings",
    "rows",
    "run_until_empty",
    "start",
    "tolerate_late_heartbeats",
]


@pytest.fixture
def connect(broker_database):
    """Return a function that registers a worker whose poll cycles the test runs. Declare the job types first."""
    claimers = []

    def connect(queue="default"):
        claimers.append(Claimer(queue))
        return claimers[-1]

    yield connect
    for each in claimers:
        each.session.close()
