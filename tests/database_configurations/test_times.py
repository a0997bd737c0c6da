"""Times are read and compared in UTC, whatever the time zone of Django's connection."""

from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from django.db import connection, connections

from django_pgbroker import JobFilter, enqueue
from django_pgbroker.models import Job, Schedule
from django_pgbroker.operations.queries.lookups import read_clock
from tests.fixtures.schedules import JOB

pytestmark = pytest.mark.oldest

QUARTER = timedelta(minutes=15)


@pytest.fixture(params=["USE_TZ", "DATABASES"], autouse=True)
def in_berlin(request, schedules, settings):
    def reconnect():
        connection.close()
        for name in ("timezone", "timezone_name"):
            vars(connections["default"]).pop(name, None)

    with pytest.MonkeyPatch.context() as patch:
        if request.param == "USE_TZ":
            settings.TIME_ZONE, settings.USE_TZ = "Europe/Berlin", False
        else:
            patch.setitem(connection.settings_dict, "TIME_ZONE", "Europe/Berlin")
        reconnect()
        yield
    reconnect()


@pytest.fixture(
    params=[datetime(2027, 3, 28, 1, tzinfo=UTC), datetime(2027, 10, 31, 1, tzinfo=UTC)], ids=["spring", "autumn"]
)
def change(request):
    """The time at which the clocks change."""
    return request.param


def test_every_occurrence_runs_on_time_while_the_clocks_change(schedules, change):
    slots = [change + number * QUARTER for number in range(-5, 6)]
    schedules.set_clock(slots[0] - timedelta(seconds=1))
    added = [schedules.add("cron", cron="*/15 * * * *"), schedules.add("every", every=QUARTER, anchor=slots[0])]

    for count, slot in enumerate(slots, 1):
        schedules.set_clock(slot + timedelta(seconds=1))
        schedules.tick()
        assert [schedules.made(each) for each in added] == [slots[:count]] * 2
        assert {each.next_run_at - read_clock("default") for each in Schedule.objects.all()} == {
            QUARTER - timedelta(seconds=1)
        }


def test_a_filter_can_span_the_repeated_hour():
    berlin = ZoneInfo("Europe/Berlin")
    after, before = datetime(2027, 10, 31, 2, 45, tzinfo=berlin), datetime(2027, 10, 31, 2, 15, fold=1, tzinfo=berlin)
    chosen = JobFilter(created_after=after, created_before=before)
    assert chosen.created_before - chosen.created_after == 2 * QUARTER


def test_delays_and_expiry_are_elapsed_time(schedules, change):
    now = change - timedelta(minutes=30)
    schedules.set_clock(now)
    enqueue(JOB, delay=timedelta(hours=1), expires=timedelta(days=1))

    job = Job.objects.get()
    assert job.created_at == now
    assert job.available_at - job.created_at == timedelta(hours=1)
    assert job.expires_at - job.created_at == timedelta(days=1)
