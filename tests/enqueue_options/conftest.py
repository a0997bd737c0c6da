"""Fixtures for deduplication and backpressure."""

import pytest

from django_pgbroker.signals import job_enqueued
from tests.maintenance.connections import gateway, notified_queues, rows
from tests.store.conftest import move_clock
from tests.worker.handlers import declare, gate
from tests.worker.workers import quick_settings, run_until_empty, start

__all__ = [
    "declare",
    "gate",
    "gateway",
    "move_clock",
    "notified_queues",
    "quick_settings",
    "rows",
    "run_until_empty",
    "start",
]


@pytest.fixture
def make(declare, broker_database):
    """Declare a job type that takes a key and a value, and returns the value."""

    def make(name="tests.sync", **options):
        return declare(name, **options)(lambda k=1, v=None: v)

    return make


@pytest.fixture
def signalled():
    """The IDs that ``job_enqueued`` was sent for."""
    ids = []

    def receive(job_id, **_):
        ids.append(job_id)

    job_enqueued.connect(receive)
    yield ids
    job_enqueued.disconnect(receive)
