"""Test the backoff between attempts to reconnect to the database."""

import pytest

from django_pgbroker.runtime.clocks import BackoffTimer


def test_delay_doubles_up_to_cap_with_at_most_half_jitter():
    timer = BackoffTimer(first_seconds=0.1, cap_seconds=5.0)
    waits = [timer.next_seconds() for _ in range(12)]
    for step, wait in enumerate(waits):
        max_wait = min(0.1 * 2**step, 5.0)
        assert max_wait / 2 <= wait <= max_wait
    assert sum(waits) > 15, "twelve tries take long: no busy loop"


def test_reset_restores_shortest_delay():
    timer = BackoffTimer()
    for _ in range(10):
        timer.next_seconds()
    timer.reset()
    assert timer.next_seconds() <= 0.1


def test_timers_have_different_jitter():
    timers = [BackoffTimer() for _ in range(20)]
    assert len({timer.next_seconds() for timer in timers}) == 20


@pytest.mark.parametrize("cap", [0.25, 0.1])
def test_delay_never_exceeds_cap(cap):
    timer = BackoffTimer(first_seconds=0.1, cap_seconds=cap)
    assert max(timer.next_seconds() for _ in range(50)) <= cap
