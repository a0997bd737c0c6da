"""A thousand jobs that fail in the same second are not retried in the same second."""

import pytest
from django.utils import timezone

from django_pgbroker import Constant, Delays, Linear
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Job
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.slow

JOBS = 1_000


class Throttled(Exception):
    """An error from a client whose server asked it to wait five minutes."""

    retry_after = "300"


def fail_all(declare, start, retry, error):
    @declare(retry=retry)
    def fail():
        raise error  # Raise the class, because a shared instance would accumulate every job's traceback.

    for _ in range(JOBS):
        fail.enqueue()
    begun_at = timezone.now()
    start(concurrency=4)
    wait_until(lambda: Job.objects.filter(state=JobState.SCHEDULED).count() == JOBS, "all have failed", seconds=60)
    ended_at = timezone.now()
    waits = Job.objects.order_by("available_at").values_list("available_at", flat=True)
    return begun_at, ended_at, list(waits)


@pytest.mark.parametrize(
    ("retry", "error", "min_delay", "max_delay"),
    [
        (Constant(300), ValueError, 300, 360),
        (Linear(300, cap_seconds=320), ValueError, 320 / 1.2, 320),
        (Delays([300]), ValueError, 300, 360),
        (Constant(5), Throttled, 300, 330),
    ],
    ids=["constant", "linear at its cap", "delays", "asked by the server"],
)
def test_simultaneous_failures_are_retried_spread_within_documented_bounds(
    declare, start, *, retry, error, min_delay, max_delay
):
    begun_at, ended_at, times = fail_all(declare, start, retry, error)
    spread = (times[-1] - times[0]).total_seconds()

    assert spread >= (max_delay - min_delay) * 0.9
    assert (times[0] - begun_at).total_seconds() >= min_delay
    assert (times[-1] - ended_at).total_seconds() <= max_delay
    ranked = [(each - times[0]).total_seconds() / spread for each in times]
    assert 0.3 < ranked[JOBS // 2] < 0.7, "the retries are not clustered"
