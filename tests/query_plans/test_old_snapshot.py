"""Test that a worker skips dead index entries kept by an old snapshot and still finds urgent jobs."""

import pytest

from django_pgbroker.domain.states import JobState
from tests.maintenance.waiting import wait_until
from tests.query_plans.churn import old_snapshot, record_claims, stream

pytestmark = pytest.mark.drill


@pytest.fixture
def quick_settings() -> None:
    """Override the fixture to use the default settings."""


def test_urgent_job_is_found_below_busy_workers_lower_bound(declare, start, monkeypatch):
    nothing = declare("tests.nothing")(lambda: None)
    from_head = record_claims(monkeypatch)
    with stream("tests.nothing"), old_snapshot():
        start(concurrency=10)
        wait_until(lambda: len(from_head) >= 20 and sum(from_head[-20:]) < 5, "claims skip the head of the index", 120)
        urgent = nothing.using(priority=100).enqueue()
        wait_until(lambda: urgent.status() is JobState.COMPLETED, "a claim starts from the head")
