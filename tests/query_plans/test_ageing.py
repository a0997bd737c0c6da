"""Test that ageing keeps low-priority jobs from starving behind a stream of urgent jobs (S10).

The maximum wait is the difference in priority times the queue's ageing. The tests move the database clock instead of
waiting.
"""

from collections.abc import Callable
from itertools import count

import pytest

from django_pgbroker.store.gateway import Gateway
from tests.store.jobs import JobRows

AGEING_SECONDS = 1
BOUND_SECONDS = 100 * AGEING_SECONDS
STEP_SECONDS = 2
JOBS_PER_STEP = 3


class Stream:
    """A job of priority 0 among jobs of priority 100 that arrive as fast as they are claimed."""

    def __init__(self, gateway: Gateway, job_rows: JobRows, ageing_seconds: int) -> None:
        self._gateway = gateway
        self._job_rows = job_rows
        job_rows.rows.run("update pgbroker.queue set ageing_seconds = %s", ageing_seconds)

    def enqueue(self, priority: int) -> int:
        query = "select pgbroker.enqueue('shop.send_receipt', priority => %s)"
        return self._gateway.connection.execute(query, [priority]).fetchone()[0]

    def seconds_until_claimed(self, move_clock: Callable[..., None], limit_seconds: int) -> int | None:
        """Return how long the job of priority 0 waits, or None if it exceeds ``limit_seconds``."""
        move_clock("0 s", stands_still=True)
        low = self.enqueue(0)
        for waited in count(0, STEP_SECONDS):
            if waited > limit_seconds:
                return None
            move_clock(f"{waited} s", stands_still=True)
            for _ in range(JOBS_PER_STEP):
                self.enqueue(100)
            claimed = [claim.id for claim in self._job_rows.claim(self._gateway, JOBS_PER_STEP)]
            assert len(claimed) == JOBS_PER_STEP
            if low in claimed:
                return waited
        raise AssertionError("unreachable")


def test_low_priority_job_is_claimed_within_ageing_bound(gateway, job_rows, move_clock):
    waited = Stream(gateway, job_rows, AGEING_SECONDS).seconds_until_claimed(
        move_clock, BOUND_SECONDS + 2 * STEP_SECONDS
    )

    assert waited is not None, "it starved"
    # Just after the bound, it sorts ahead of newly enqueued jobs.
    assert BOUND_SECONDS - STEP_SECONDS <= waited <= BOUND_SECONDS + STEP_SECONDS


def test_longer_ageing_delays_low_priority_job(gateway, job_rows, move_clock):
    stream = Stream(gateway, job_rows, 10 * AGEING_SECONDS)
    assert stream.seconds_until_claimed(move_clock, BOUND_SECONDS + 2 * STEP_SECONDS) is None


@pytest.mark.parametrize("concurrency", [1, 4])
def test_worker_starts_low_priority_job_within_ageing_bound(declare, run_until_empty, rows, move_clock, concurrency):
    """It starts after the urgent jobs enqueued within the bound, and before those enqueued later."""
    started = []
    note = declare("tests.note")(lambda name: started.extend([name]))
    rows.queue()
    rows.run("update pgbroker.queue set ageing_seconds = %s", AGEING_SECONDS)
    move_clock("-1000 s")
    note.enqueue(name="low")
    came = range(5, 2 * BOUND_SECONDS, 10)
    for second in came:
        move_clock(f"{second - 1000} s")
        note.using(priority=100).enqueue(name=f"after {second} s")
    move_clock("0 s")

    run_until_empty(concurrency=concurrency)

    within = {f"after {second} s" for second in came if second < BOUND_SECONDS}
    before = started[: started.index("low")]
    # Slots start jobs concurrently, so each can be one job early or late.
    assert len(started) == len(came) + 1
    assert len(set(before) ^ within) <= 2 * (concurrency - 1)
