"""``catch_up`` has no window unless you choose one, even in a schedule that 0.6.0 has stored."""

import json
from datetime import UTC, datetime, timedelta
from io import StringIO

import pytest
from django.core.management import call_command

from django_pgbroker import create_schedule, sync_schedules
from django_pgbroker.domain.schedules.spec import read_stored
from django_pgbroker.models import Schedule
from django_pgbroker.operations.doctor.finding import Level
from django_pgbroker.operations.doctor.schedules import compare_declared_schedules
from tests.fixtures.schedules import JOB, NOON

MONTHLY = {"job": JOB, "cron": "0 0 1 * *", "tz": "UTC", "misfire": "catch_up"}
FIRST = datetime(2026, 12, 1, tzinfo=UTC)


@pytest.fixture(autouse=True)
def clock(schedules):
    schedules.set_clock(NOON)


def store_as_before(schedules):
    schedules.rows.run("""update pgbroker.schedule set definition = definition || '{"catch_up_window": 86400}'""")


def run_after_outage(schedules):
    schedules.set_clock(FIRST + timedelta(hours=26))
    schedules.tick_until_done()
    return schedules.made(Schedule.objects.get().pk)


@pytest.mark.parametrize("is_old", [False, True])
def test_a_monthly_run_survives_an_outage_of_26_hours(schedules, is_old):
    create_schedule("s", MONTHLY, actor="ada")
    if is_old:
        store_as_before(schedules)
    assert run_after_outage(schedules) == [FIRST]


def test_a_chosen_window_of_a_day_applies_even_after_an_edit(schedules):
    create_schedule("s", MONTHLY | {"catch_up_window": 86400}, actor="ada")
    call_command("pgbroker_schedules", "edit", "s", "--overlap", "skip", stdout=StringIO())
    assert run_after_outage(schedules) == []


@pytest.mark.parametrize(("chosen", "runs"), [({}, [FIRST]), ({"catch_up_window": 86400}, [])])
def test_a_sync_only_rewrites_an_old_schedule_that_has_chosen_a_day(schedules, settings, chosen, runs):
    settings.PGBROKER = {"SCHEDULES": {"s": MONTHLY | chosen}}
    sync_schedules()
    store_as_before(schedules)
    assert bool(sync_schedules().changed) == bool(chosen)
    assert compare_declared_schedules("default").level is Level.OK
    assert run_after_outage(schedules) == runs


def test_editing_an_old_schedule_does_not_choose_its_window(schedules, admin_client):
    schedule_id = create_schedule("s", MONTHLY | {"misfire": "skip"}, actor="ada")
    store_as_before(schedules)
    form = admin_client.post(f"/admin/django_pgbroker/schedule/{schedule_id}/edit/").context["form"]
    assert not form["catch_up_window"].value()
    call_command("pgbroker_schedules", "edit", "s", "--misfire", "catch_up", stdout=StringIO())
    assert read_stored(json.dumps(Schedule.objects.get().definition)).misfire.window is None


@pytest.mark.parametrize("timing", [{"every": 1}, {"cron": "* * * * * *", "has_seconds": True}])
def test_a_frequent_schedule_only_runs_its_count_after_years(schedules, timing):
    schedule_id = schedules.add(since=NOON - timedelta(days=3000), misfire="catch_up", grace=1, **timing)
    schedules.tick()
    assert schedules.made(schedule_id) == [NOON - timedelta(seconds=each) for each in range(11, -1, -1)]
