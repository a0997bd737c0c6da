"""The doctor finds silent schedules: ones that stall because the database clock was once set too far ahead."""

from datetime import datetime, timedelta

import pytest

from django_pgbroker import create_schedule, disable_schedule, enable_schedule
from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.operations.doctor import silent_schedules
from django_pgbroker.operations.doctor.examination import EXAMINATIONS
from django_pgbroker.operations.doctor.finding import Level, Subject
from tests.fixtures.schedules import JOB, NOON
from tests.messages import mentions

MINUTE = timedelta(minutes=1)
DAY = timedelta(days=1)
YEAR = timedelta(days=365)


@pytest.fixture
def look(schedules):
    return lambda: EXAMINATIONS["silent_schedules"](Subject("default", schedules.rows.gateway))


@pytest.fixture
def visit(schedules):
    """Return a function that runs the scheduler with the clock set ahead and then corrects the clock."""

    def visit(ahead: timedelta, now: datetime = NOON) -> None:
        schedules.set_clock(now + ahead)
        schedules.tick_until_done()
        schedules.set_clock(now)

    schedules.set_clock(NOON)
    return visit


def start_anew(name):
    disable_schedule(name, actor="ada")
    enable_schedule(name, actor="ada")


def test_schedule_that_ran_in_the_future_is_reported_until_reenabled(schedules, look, visit):
    schedule = schedules.add("hourly", cron="0 * * * *")
    assert look().level is Level.OK
    visit(5 * YEAR)

    schedules.set_clock(NOON + DAY)
    assert schedules.tick().made == 0, "it is silent"
    found = look()
    assert found.level is Level.WARNING
    assert mentions(found.summary, "hourly", "2031-11-29 13:00:00 UTC")
    assert mentions(found.remedy, "pgbroker_schedules disable", "enable")
    [told] = found.figures["silent"]
    assert (told["id"], told["tenant"], told["counts_from"]) == (schedule, "default", NOON + 5 * YEAR)

    start_anew("hourly")
    assert look().level is Level.OK, "though its last run is still of that future"
    schedules.set_clock(NOON + DAY + 60 * MINUTE)
    assert schedules.tick().made == 1


@pytest.mark.parametrize(("ahead", "level"), [(MINUTE, Level.OK), (2 * MINUTE, Level.WARNING)])
def test_clock_one_minute_ahead_is_tolerated(schedules, look, visit, ahead, level):
    schedules.add("often", cron="* * * * *")
    visit(ahead)
    assert look().level is level


def test_schedule_that_failed_in_the_future_is_reported(schedules, look, visit):
    schedules.add("broken", cron="0 * * * *", job="nobody.knows")
    schedules.set_clock(NOON + YEAR)
    schedules.tick()
    schedules.set_clock(NOON)
    [told] = look().figures["silent"]
    assert (told["name"], told["failed_at"]) == ("broken", NOON + YEAR)
    start_anew("broken")
    assert look().level is Level.OK


def test_schedule_that_ended_in_the_future_is_reported_until_its_end(schedules, look, visit):
    schedules.add("until spring", cron="0 * * * *", end=NOON + 100 * DAY)
    visit(YEAR)
    assert look().level is Level.WARNING
    assert "until spring" in look().summary

    schedules.set_clock(NOON + 101 * DAY)
    assert look().level is Level.OK, "it would be over anyhow"
    disable_schedule("until spring", actor="ada")
    with pytest.raises(InvalidSchedule) as refused:
        enable_schedule("until spring", actor="ada")
    assert refused.value.field == "end"


def test_disabled_removed_and_new_schedules_are_not_reported(schedules, look, visit):
    schedules.add("resting", cron="0 * * * *")
    removed = schedules.add("removed", cron="0 * * * *")
    visit(YEAR)
    create_schedule("later", {"job": JOB, "cron": "0 * * * *", "tz": "UTC"}, actor="ada")
    create_schedule("once", {"job": JOB, "at": NOON + YEAR, "tz": "UTC"}, actor="ada")
    disable_schedule("resting", actor="ada")
    schedules.rows.run("update pgbroker.schedule set removed_at = pgbroker.clock() where id = %s", removed)
    assert look().level is Level.OK


def test_list_is_capped_and_the_summary_indicates_more(schedules, look, visit, monkeypatch):
    monkeypatch.setattr(silent_schedules, "_MOST_NAMED", 2)
    for name in ("a", "b", "c"):
        schedules.add(name, cron="0 * * * *", job=JOB)
    visit(YEAR)
    found = look()
    assert [each["name"] for each in found.figures["silent"]] == ["a", "b"]
    assert mentions(found.summary, 2)
    monkeypatch.setattr(silent_schedules, "_MOST_NAMED", 10)
    start_anew("c")
    assert look().figures["silent"] == found.figures["silent"]
    assert look().summary != found.summary, "an exact count reads differently"
