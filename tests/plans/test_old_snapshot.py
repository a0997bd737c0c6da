"""A worker skips the dead index entries that an old transaction keeps, and still finds an urgent job among them."""

import pytest

from django_pgbroker.domain.states import JobState
from tests.maintenance.waiting import wait_until
from tests.plans.churn import old_snapshot, record_claims, stream

pytestmark = pytest.mark.drill


@pytest.fixture
def quick_settings() -> None:
    """The settings as they are by default."""


def test_an_urgent_job_is_found_below_the_place_that_a_busy_worker_has_reached(declare, start, monkeypatch):
    nothing = declare("tests.nothing")(lambda: None)
    from_head = record_claims(monkeypatch)
    with stream("tests.nothing"), old_snapshot():
        start(concurrency=10)
        wait_until(lambda: len(from_head) >= 20 and sum(from_head[-20:]) < 5, "claims skip the head of the index", 120)
        urgent = nothing.using(priority=100).enqueue()
        wait_until(lambda: urgent.status() is JobState.COMPLETED, "a claim starts from the head")
