"""The doctor finds silent schedules: ones that stall because the database clock was once set too far ahead."""

from datetime import datetime, timedelta

import pytest

from django_pgbroker import create_schedule, disable_schedule, enable_schedule
from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.operations.doctor import schedules as schedule_checks
from django_pgbroker.operations.doctor.finding import CheckContext, Level
from django_pgbroker.operations.doctor.runner import CHECKS
from tests.fixtures.schedules import JOB, NOON
from tests.messages import mentions

MINUTE = timedelta(minutes=1)
DAY = timedelta(days=1)
YEAR = timedelta(days=365)


@pytest.fixture
def run_check(schedules):
    return lambda: CHECKS["stalled_schedules"](CheckContext("default", schedules.rows.gateway))


@pytest.fixture
def tick_in_future(schedules):
    """Return a function that runs the scheduler with the clock set ahead and then corrects the clock."""

    def tick_in_future(ahead: timedelta, now: datetime = NOON) -> None:
        schedules.set_clock(now + ahead)
        schedules.tick_until_done()
        schedules.set_clock(now)

    schedules.set_clock(NOON)
    return tick_in_future


def reenable(name):
    disable_schedule(name, actor="ada")
    enable_schedule(name, actor="ada")


def test_schedule_that_ran_in_the_future_is_reported_until_reenabled(schedules, run_check, tick_in_future):
    schedule = schedules.add("hourly", cron="0 * * * *")
    assert run_check().level is Level.OK
    tick_in_future(5 * YEAR)

    schedules.set_clock(NOON + DAY)
    assert schedules.tick().made == 0, "the schedule is stalled"
    found = run_check()
    assert found.level is Level.WARNING
    assert mentions(found.summary, "hourly", "2031-11-29 13:00:00 UTC")
    assert mentions(found.remedy, "pgbroker_schedules disable", "enable")
    [entry] = found.figures["silent"]
    assert (entry["id"], entry["tenant"], entry["counts_from"]) == (schedule, "default", NOON + 5 * YEAR)

    reenable("hourly")
    assert run_check().level is Level.OK, "although its last run is still in the future"
    schedules.set_clock(NOON + DAY + 60 * MINUTE)
    assert schedules.tick().made == 1


@pytest.mark.parametrize(("ahead", "level"), [(MINUTE, Level.OK), (2 * MINUTE, Level.WARNING)])
def test_clock_one_minute_ahead_is_tolerated(schedules, run_check, tick_in_future, ahead, level):
    schedules.add("often", cron="* * * * *")
    tick_in_future(ahead)
    assert run_check().level is level


def test_schedule_that_failed_in_the_future_is_reported(schedules, run_check, tick_in_future):
    schedules.add("broken", cron="0 * * * *", job="nobody.knows")
    schedules.set_clock(NOON + YEAR)
    schedules.tick()
    schedules.set_clock(NOON)
    [entry] = run_check().figures["silent"]
    assert (entry["name"], entry["failed_at"]) == ("broken", NOON + YEAR)
    reenable("broken")
    assert run_check().level is Level.OK


def test_schedule_that_ended_in_the_future_is_reported_until_its_end(schedules, run_check, tick_in_future):
    schedules.add("until spring", cron="0 * * * *", end=NOON + 100 * DAY)
    tick_in_future(YEAR)
    assert run_check().level is Level.WARNING
    assert "until spring" in run_check().summary

    schedules.set_clock(NOON + 101 * DAY)
    assert run_check().level is Level.OK, "the schedule would have ended anyway"
    disable_schedule("until spring", actor="ada")
    with pytest.raises(InvalidSchedule) as refused:
        enable_schedule("until spring", actor="ada")
    assert refused.value.field == "end"


def test_disabled_removed_and_new_schedules_are_not_reported(schedules, run_check, tick_in_future):
    schedules.add("resting", cron="0 * * * *")
    removed = schedules.add("removed", cron="0 * * * *")
    tick_in_future(YEAR)
    create_schedule("later", {"job": JOB, "cron": "0 * * * *", "tz": "UTC"}, actor="ada")
    create_schedule("once", {"job": JOB, "at": NOON + YEAR, "tz": "UTC"}, actor="ada")
    disable_schedule("resting", actor="ada")
    schedules.rows.run("update pgbroker.schedule set removed_at = pgbroker.clock() where id = %s", removed)
    assert run_check().level is Level.OK


def test_list_is_capped_and_the_summary_indicates_more(schedules, run_check, tick_in_future, monkeypatch):
    monkeypatch.setattr(schedule_checks, "_MAX_NAMED", 2)
    for name in ("a", "b", "c"):
        schedules.add(name, cron="0 * * * *", job=JOB)
    tick_in_future(YEAR)
    found = run_check()
    assert [each["name"] for each in found.figures["silent"]] == ["a", "b"]
    assert mentions(found.summary, 2)
    monkeypatch.setattr(schedule_checks, "_MAX_NAMED", 10)
    reenable("c")
    assert run_check().figures["silent"] == found.figures["silent"]
    assert run_check().summary != found.summary, "an exact count reads differently"
