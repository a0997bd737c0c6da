"""Schedule health figures: status counts, lateness, totals and punctuality over the last hour."""

from dataclasses import replace
from datetime import timedelta

import pytest

from django_pgbroker.domain.schedules.status import ScheduleFilter, ScheduleStatus
from django_pgbroker.operations.schedules import health as schedule_health
from django_pgbroker.operations.schedules.health import Punctuality, read_schedule_health
from django_pgbroker.operations.schedules.overview import LATE_AFTER, list_schedules
from tests.fixtures.schedules import NOON
from tests.fixtures.statistics import analyse_broker_tables, reset_statistics

pytestmark = pytest.mark.usefixtures("without_autovacuum")

MINUTE = timedelta(minutes=1)
SECOND = timedelta(seconds=1)


@pytest.fixture(autouse=True)
def noon(schedules):
    schedules.set_clock(NOON)


@pytest.fixture
def one_of_each(schedules):
    """Create one schedule for each status, named after the status."""
    schedules.add("enabled", cron="0 * * * *", since=NOON + MINUTE)
    schedules.add("late", cron="0 * * * *", since=NOON - 60 * MINUTE)
    failing = schedules.add("failing", cron="0 * * * *", since=NOON - 120 * MINUTE)
    schedules.rows.run(
        "update pgbroker.schedule set failures = 3, wake_at = pgbroker.clock() + interval '1 min', failure = 'no'"
        " where id = %s",
        failing,
    )
    ended = schedules.add("ended", at=NOON)
    schedules.rows.run("update pgbroker.schedule set next_run_at = null, wake_at = null where id = %s", ended)
    disabled = schedules.add("disabled", cron="0 * * * *", since=NOON - 600 * MINUTE)
    schedules.rows.run("update pgbroker.schedule set is_enabled = false where id = %s", disabled)
    removed = schedules.add("removed", cron="0 * * * *", since=NOON - 600 * MINUTE)
    schedules.rows.run(
        "update pgbroker.schedule set removed_at = now(), is_enabled = false, failures = 1 where id = %s", removed
    )


def add_occurrence(schedules, schedule, *, minutes_ago=0, seconds_late=0.0, state=0, cause=0):
    """Insert an occurrence that was due ``minutes_ago`` and was created ``seconds_late``."""
    at = NOON - minutes_ago * MINUTE
    schedules.rows.run(
        "insert into pgbroker.schedule_run (schedule_id, scheduled_for, created_at, state, cause)"
        " values (%s, %s, %s, %s, %s)",
        schedule, at, at + seconds_late * SECOND, state, cause,
    )  # fmt: skip


def test_without_schedules_all_counts_are_zero():
    health = read_schedule_health()
    assert (health.count, set(health.standings.values()), health.late_seconds) == (0, {0}, 0.0)
    assert (health.made, health.missed, health.skipped, health.conflicts, health.failures) == (0, 0, 0, 0, 0)
    assert health.punctuality == Punctuality(0)


def test_status_counts_match_schedule_list(one_of_each):
    health = read_schedule_health()
    assert health.standings == dict.fromkeys([each.value for each in ScheduleStatus], 1)
    assert health.count == 6
    for status in ScheduleStatus:
        [found] = list_schedules(ScheduleFilter(status=status)).rows
        assert (found.schedule.name, found.status) == (status.value, status)


def test_late_seconds_covers_enabled_schedules_including_failing_ones(schedules, one_of_each):
    assert read_schedule_health().late_seconds == 120 * 60
    schedules.rows.run("update pgbroker.schedule set is_enabled = false where name = 'failing'")
    assert read_schedule_health().late_seconds == 60 * 60
    schedules.rows.run("update pgbroker.schedule set is_enabled = false where name = 'late'")
    assert read_schedule_health().late_seconds == 0.0


def test_schedule_is_late_only_after_threshold(schedules):
    schedules.add(cron="0 * * * *")
    schedules.set_clock(NOON + LATE_AFTER)
    assert read_schedule_health().standings["enabled"] == 1
    schedules.set_clock(NOON + LATE_AFTER + SECOND)
    assert read_schedule_health().standings["late"] == 1


def test_totals_match_tick_results(schedules):
    schedules.add("minutely", cron="* * * * *", grace=60, misfire="skip")
    schedules.set_clock(NOON + 10 * MINUTE)
    schedules.tick_until_done()
    broken = schedules.add("broken", cron="* * * * *", job="nobody.knows")
    assert [each.id for each in schedules.tick().failed] == [broken]

    health = read_schedule_health()

    assert (health.made, health.missed, health.failures) == (2, 9, 1)
    schedules.rows.run("update pgbroker.schedule set skipped_count = 4, conflict_count = 5 where id = %s", broken)
    assert replace(health, skipped=4, conflicts=5) == read_schedule_health()


def test_punctuality_covers_regular_occurrences_of_last_hour(schedules):
    schedule = schedules.add(cron="* * * * *", since=NOON + MINUTE)
    for number in range(20):
        add_occurrence(schedules, schedule, minutes_ago=number, seconds_late=number / 10)
    add_occurrence(schedules, schedule, minutes_ago=30, seconds_late=500, state=1)
    add_occurrence(schedules, schedule, minutes_ago=31, seconds_late=500, state=2)
    for cause in (1, 2, 3):
        add_occurrence(schedules, schedule, minutes_ago=40 + cause, seconds_late=500, cause=cause)
    add_occurrence(schedules, schedule, minutes_ago=61, seconds_late=59)
    assert read_schedule_health().punctuality == Punctuality(20, 0.9, 1.8, 1.9)


def test_single_occurrence_determines_all_percentiles(schedules):
    add_occurrence(schedules, schedules.add(cron="* * * * *", since=NOON + MINUTE), seconds_late=0.25)
    assert read_schedule_health().punctuality == Punctuality(1, 0.25, 0.25, 0.25)


def test_punctuality_is_limited_to_latest_occurrences(schedules, monkeypatch):
    monkeypatch.setattr(schedule_health, "MAX_OCCURRENCES", 3)
    schedule = schedules.add(cron="* * * * *", since=NOON + MINUTE)
    for number in range(5):
        add_occurrence(schedules, schedule, minutes_ago=number, seconds_late=number)
    assert read_schedule_health().punctuality == Punctuality(3, 1.0, 2.0, 2.0)


@pytest.mark.parametrize("is_analysed", [False, True])
@pytest.mark.drill
def test_latest_occurrences_query_uses_index(schedules, is_analysed):
    schedules.rows.run(
        "insert into pgbroker.schedule_run (schedule_id, scheduled_for, created_at)"
        " select number %% 50, moment, moment from generate_series(1, 30000) as number"
        " cross join lateral (select pgbroker.clock() - number * interval '1 second' as moment) as at"
    )
    reset_statistics()
    if is_analysed:
        analyse_broker_tables()

    plan = schedule_health._latest_occurrences("default").explain(analyze=True)

    assert "schedule_run_created" in plan
    assert "Seq Scan" not in plan
    assert "Sort" not in plan
    reset_statistics()
