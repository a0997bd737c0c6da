"""Test the timing and batch size of maintenance ticks. These tests need no database."""

from types import SimpleNamespace

import pytest

from django_pgbroker.maintenance.base import MaintenanceTask, TickResult
from django_pgbroker.maintenance.timing import TaskTimer


@pytest.fixture(autouse=True)
def frozen_clock(monkeypatch):
    monkeypatch.setattr("django_pgbroker.maintenance.timing.time", SimpleNamespace(monotonic=lambda: 0.0))


class Hourly(MaintenanceTask):
    name = "hourly"
    interval_seconds = 3600
    batch_size = 100

    def tick(self, gateway, batch):
        return TickResult(0)


def wait_of(timer):
    return timer.find_due_time(is_elected=True)


def test_first_tick_comes_soon_despite_long_interval():
    assert all(wait_of(TaskTimer(Hourly())) <= 2 for _ in range(50))


def test_first_tick_is_jittered():
    assert len({round(wait_of(TaskTimer(Hourly())), 3) for _ in range(50)}) > 10


def test_next_tick_is_within_ten_percent_of_interval():
    pace = TaskTimer(Hourly())
    for _ in range(50):
        pace.reschedule(has_more=False)
        assert 3200 < wait_of(pace) <= 3960


def test_later_ticks_are_jittered():
    pace = TaskTimer(Hourly())
    waits = set()
    for _ in range(50):
        pace.reschedule(has_more=False)
        waits.add(round(wait_of(pace)))
    assert len(waits) > 10


def test_has_more_schedules_next_tick_immediately():
    pace = TaskTimer(Hourly())
    pace.reschedule(has_more=True)
    assert wait_of(pace) <= 0.1


def test_failures_back_off_up_to_a_minute():
    pace = TaskTimer(Hourly())
    waits = []
    for _ in range(12):
        pace.record_failure(is_timeout=False)
        waits.append(wait_of(pace))
    assert waits[0] <= 1
    assert waits[3] >= 3.9
    assert 29 <= waits[-1] <= 60


def test_only_first_failure_and_first_recovery_are_reported():
    pace = TaskTimer(Hourly())
    assert [pace.record_failure(is_timeout=False) for _ in range(3)] == [True, False, False]
    assert [pace.record_success() for _ in range(2)] == [True, False]
    assert pace.record_failure(is_timeout=False)


def test_timeout_halves_batch_and_successes_restore_it_slowly():
    pace = TaskTimer(Hourly())
    sizes = []
    for _ in range(8):
        pace.record_failure(is_timeout=True)
        sizes.append(pace.batch)
    assert sizes == [50, 25, 12, 6, 3, 1, 1, 1]
    pace.record_success()
    assert pace.batch == 6
    for _ in range(30):
        pace.record_success()
    assert pace.batch == 100


def test_other_errors_do_not_change_batch_size():
    pace = TaskTimer(Hourly())
    pace.record_failure(is_timeout=False)
    assert pace.batch == 100
