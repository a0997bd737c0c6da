"""Two workers of each group hold a lease on the maintenance tasks."""

from datetime import timedelta

import pytest

from django_pgbroker.store.workers import try_maintenance_lease
from tests.fixtures.schedules import Schedules


def elect(gateway, *workers, group=1):
    return [try_maintenance_lease(gateway, each, group, 2, 600)[0] for each in workers]


@pytest.fixture
def workers(rows):
    return [rows.worker() for _ in range(3)]


def test_the_first_two_keep_their_leases_and_another_group_gets_its_own(gateway, workers):
    for _ in range(2):
        assert elect(gateway, *reversed(workers)) == [True, True, False]
    assert elect(gateway, workers[0], group=2) == [True]


@pytest.mark.parametrize(
    "change",
    ["stopped_at = now()", "maintains_until = now() - interval '1 s'", "maintains_until = now() + interval '1 day'"],
    ids=["stopped", "expired", "the clock went back"],
)
def test_a_lease_passes_on_and_does_not_return(gateway, rows, workers, change):
    elect(gateway, *workers)
    rows.run(f"update pgbroker.worker set {change} where id = %s", workers[0])
    assert elect(gateway, *reversed(workers)) == [True, True, False]


def test_a_race_elects_too_many_until_the_next_call(gateway, other_gateway, workers):
    with other_gateway.transaction():
        params = {"worker_id": workers[0], "group": 1, "count": 2, "seconds": 600.0, "preferred": None}
        assert other_gateway.fetch_one("try_maintenance_lease", params)[0]
        assert elect(gateway, *workers[1:]) == [True, True]
    assert elect(gateway, *workers) == [True, True, False]


def test_a_locked_row_does_not_keep_its_worker_from_running_the_tasks(gateway, other_gateway, workers):
    with other_gateway.transaction():
        other_gateway.connection.execute("select from pgbroker.worker for update")
        assert elect(gateway, workers[0]) == [True]


@pytest.mark.parametrize(("grace", "due_in", "seconds"), [(60, 10, 3), (4, 10, 0.5), (4, 600, 3)])
def test_leases_are_short_before_a_schedule_with_a_short_grace_period(gateway, rows, grace, due_in, seconds):
    schedules = Schedules(rows)
    at = schedules.now.replace(microsecond=0) + timedelta(seconds=due_in)
    schedules.add("soon", at, job="tests.quick", at=at, grace=grace)
    assert try_maintenance_lease(gateway, rows.worker(), 1, 2, 3) == (True, seconds)
