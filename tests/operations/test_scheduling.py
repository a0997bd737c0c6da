"""The scheduler's tick: the jobs and history rows that it creates for due schedules, and their next run times."""

import threading
from datetime import UTC, datetime, timedelta

import pytest
from django.db import connection

from django_pgbroker.domain.schedules.misfire import MAX_DUE
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.maintenance.scheduler import Scheduler
from django_pgbroker.operations.schedules.scheduler import create_due_occurrences
from django_pgbroker.operations.schedules.tick_transaction import MAX_PLAIN_OCCURRENCES
from django_pgbroker.signals import job_enqueued
from django_pgbroker.store.maintenance import advisory_lock_key
from tests.fixtures.schedules import JOB, NOON, begin_scheduler

pytestmark = pytest.mark.slow

MINUTE = timedelta(minutes=1)
HOUR = timedelta(hours=1)

MADE, MISSED, SKIPPED = range(3)
DUE, MISFIRE = range(2)


@pytest.fixture(autouse=True)
def noon(schedules):
    schedules.set_clock(NOON)


def minutes(*numbers):
    return [NOON + number * MINUTE for number in numbers]


def test_due_occurrence_creates_one_job_and_advances_schedule(schedules):
    schedule = schedules.add(cron="* * * * *", arguments={"text": "hello"})

    tick = schedules.tick()

    assert (tick.made, tick.woken_queues, tick.failed, tick.missed, tick.has_more) == (1, {"default"}, [], [], False)
    [run] = schedules.runs(schedule)
    assert run[:3] == (NOON, MADE, DUE)
    assert (run.run_group_id, run.details) == (None, None)
    assert schedules.of("job", "state", schedule) == [0]
    assert schedules.of("job_payload", "arguments", schedule) == [{"text": "hello"}]
    assert schedules.of("job_payload", "created_by", schedule) == ["schedule s"]
    assert schedules.of("job_payload", "headers -> 'pgbroker.schedule'", schedule) == [
        {"name": "s", "scheduled_for": NOON.isoformat(), "cause": "due"}
    ]
    assert schedules.of("job_name", "name", schedule) == [f"schedule:{schedule}:{NOON.isoformat()}"]
    assert schedules.state(schedule, "next_run_at", "wake_at", "last_run_at", "last_lateness") == (
        NOON + MINUTE, NOON + MINUTE, NOON, timedelta(0),
    )  # fmt: skip
    counts = ("made_count", "missed_count", "skipped_count", "conflict_count", "failed_count")
    assert schedules.state(schedule, *counts) == (1, 0, 0, 0, 0)


def test_occurrence_is_created_once_and_not_early(schedules):
    schedule = schedules.add(cron="* * * * *", since=NOON + MINUTE)
    assert schedules.tick().made == 0
    schedules.set_clock(NOON + MINUTE - timedelta(microseconds=1))
    assert schedules.tick().made == 0
    schedules.set_clock(NOON + MINUTE)
    assert [schedules.tick().made for _ in range(3)] == [1, 0, 0]
    assert schedules.made(schedule) == minutes(1)


def test_occurrences_within_grace_are_created_in_order_and_lateness_is_stored(schedules):
    schedule = schedules.add(cron="* * * * *", grace=600)
    schedules.set_clock(NOON + 3.5 * MINUTE)

    assert schedules.tick().made == 4

    assert schedules.made(schedule) == minutes(0, 1, 2, 3)
    assert [run.cause for run in schedules.runs(schedule)] == [DUE] * 4
    assert schedules.state(schedule, "last_lateness") == timedelta(seconds=30)
    assert schedules.of("job", "available_at", schedule) == [NOON + 3.5 * MINUTE] * 4


@pytest.mark.parametrize("options", [{"is_enabled": False}, {"removed_at": NOON}])
def test_disabled_or_removed_schedule_creates_nothing(schedules, options):
    schedule = schedules.add(cron="* * * * *")
    [(column, value)] = options.items()
    schedules.rows.run(f"update pgbroker.schedule set {column} = %s where id = %s", value, schedule)
    assert schedules.tick().made == 0
    assert schedules.state(schedule, "next_run_at") == NOON


def test_one_off_schedule_runs_once_and_is_never_due_again(schedules):
    schedule = schedules.add(at=NOON + MINUTE)
    schedules.set_clock(NOON + MINUTE)
    assert schedules.tick().made == 1
    assert schedules.state(schedule, "next_run_at", "wake_at") == (None, None)
    schedules.set_clock(NOON + timedelta(days=3650))
    assert schedules.tick().made == 0
    assert schedules.made(schedule) == minutes(1)


def test_one_off_schedule_runs_late_after_an_outage(schedules):
    schedule = schedules.add(at=NOON)
    schedules.set_clock(NOON + timedelta(days=3))
    assert schedules.tick().made == 1
    assert schedules.runs(schedule)[0][:3] == (NOON, MADE, MISFIRE)
    assert schedules.state(schedule, "next_run_at") is None


def test_start_and_end_limit_occurrences(schedules):
    schedule = schedules.add(every=60, start=NOON + MINUTE, end=NOON + 4 * MINUTE, grace=3600)
    schedules.set_clock(NOON + 10 * MINUTE)
    assert schedules.tick().made == 3
    assert schedules.made(schedule) == minutes(1, 2, 3)
    assert schedules.state(schedule, "next_run_at", "wake_at") == (None, None)


def test_cron_seconds_field_is_respected(schedules):
    schedule = schedules.add(cron="*/20 * * * * *", has_seconds=True)
    schedules.set_clock(NOON + timedelta(seconds=45))
    assert schedules.tick().made == 3
    assert schedules.made(schedule) == [NOON + timedelta(seconds=second) for second in (0, 20, 40)]


def test_jitter_delays_the_job_and_not_the_occurrence(schedules):
    schedule = schedules.add(cron="* * * * *", jitter=300)
    other = schedules.add("other", cron="* * * * *", jitter=300)
    schedules.tick()
    [delay] = [start - NOON for start in schedules.of("job", "available_at", schedule)]
    [other_delay] = [start - NOON for start in schedules.of("job", "available_at", other)]
    assert timedelta(0) < delay <= timedelta(seconds=300)
    assert delay != other_delay
    assert schedules.of("job", "state", schedule) == [2]
    assert schedules.made(schedule) == [NOON]
    assert schedules.state(schedule, "next_run_at") == NOON + MINUTE


def test_schedule_options_apply_to_its_jobs(schedules, settings):
    settings.PGBROKER = {"PRIORITY_LEVELS": {"urgent": 50}}
    schedule = schedules.add(
        cron="* * * * *", queue="new", priority="urgent", max_attempts=9, timeout=77, expires=120, deadline=600,
        tenant="acme",
    )  # fmt: skip
    tick = schedules.tick()
    assert (tick.made, tick.woken_queues) == (1, {"new"})
    assert schedules.of(
        "job",
        "array[priority, max_attempts, timeout_seconds, extract(epoch from expires_at - created_at)::int,"
        " extract(epoch from deadline_at - created_at)::int]",
        schedule,
    ) == [[50, 9, 77, 120, 600]]
    assert schedules.of("job", "(select name from pgbroker.queue where id = queue_id)", schedule) == ["new"]
    assert schedules.of("job", "(select name from pgbroker.tenant where id = tenant_id)", schedule) == ["acme"]


def test_unset_options_use_job_type_defaults(schedules):
    schedule = schedules.add(cron="* * * * *", job="tests.note", arguments={"text": "x"})
    assert schedules.tick().made == 1
    assert schedules.of("job", "array[priority, max_attempts, timeout_seconds]", schedule) == [[-50, 7, 60]]
    assert schedules.of("job_payload", "version", schedule) == [3]


# Misfires


def late_hours(schedules, **options):
    """Create an hourly schedule that has been due since 10:00."""
    return schedules.add(since=NOON - 2 * HOUR, cron="0 * * * *", grace=300, **options)


@pytest.fixture
def half_past_one(schedules):
    schedules.set_clock(NOON + 1.5 * HOUR)


def missed_details(*hours):
    first, last = (datetime(2026, 11, 30, hour, tzinfo=UTC).isoformat() for hour in (hours[0], hours[-1]))
    return {"missed": {"count": len(hours), "is_exact": True, "first": first, "last": last}}


def summarize(run):
    return (run.scheduled_for.hour, run.state, run.cause, run.details)


def test_skip_records_all_missed_occurrences_in_one_row(schedules, half_past_one):
    schedule = late_hours(schedules, misfire="skip")
    tick = schedules.tick()
    assert tick.made == 0
    assert [summarize(run) for run in schedules.runs(schedule)] == [
        (13, MISSED, MISFIRE, missed_details(10, 11, 12, 13))
    ]
    assert schedules.state(schedule, "missed_count", "made_count", "last_run_at", "next_run_at") == (
        4, 0, None, NOON + 2 * HOUR,
    )  # fmt: skip
    assert [(each.name, each.missed.count, each.is_caught_up) for each in tick.missed] == [("s", 4, False)]


def test_run_once_creates_last_missed_occurrence_and_records_all(schedules, half_past_one):
    schedule = late_hours(schedules)
    tick = schedules.tick()
    assert [summarize(run) for run in schedules.runs(schedule)] == [(13, MADE, MISFIRE, missed_details(10, 11, 12, 13))]
    assert schedules.of("job_payload", "headers #> '{pgbroker.schedule,missed,count}'", schedule) == [4]
    assert schedules.state(schedule, "missed_count", "made_count") == (4, 1)
    assert [each.is_caught_up for each in tick.missed] == [True]


def test_run_once_lets_on_time_occurrence_replace_missed_ones(schedules):
    schedules.set_clock(NOON + timedelta(seconds=10))
    schedule = late_hours(schedules)
    assert schedules.tick().made == 1
    assert [summarize(run) for run in schedules.runs(schedule)] == [(12, MADE, DUE, missed_details(10, 11))]


def test_catch_up_creates_latest_occurrences_and_records_rest_in_one_row(schedules, half_past_one):
    schedule = late_hours(schedules, misfire="catch_up", catch_up_count=2)
    assert schedules.tick().made == 2
    assert [summarize(run) for run in schedules.runs(schedule)] == [
        (11, MISSED, MISFIRE, missed_details(10, 11)), (12, MADE, MISFIRE, None), (13, MADE, MISFIRE, None),
    ]  # fmt: skip
    assert schedules.state(schedule, "missed_count", "made_count") == (2, 2)


def test_catch_up_creates_nothing_older_than_its_window(schedules, half_past_one):
    schedule = late_hours(schedules, misfire="catch_up", catch_up_window=3600)
    schedules.tick()
    assert [summarize(run)[:3] for run in schedules.runs(schedule)] == [(12, MISSED, MISFIRE), (13, MADE, MISFIRE)]


def test_large_backlog_is_spread_over_several_ticks(schedules):
    schedule = schedules.add(since=NOON - 250 * MINUTE, cron="* * * * *", grace=86400)
    ticks = [schedules.tick() for _ in range(4)]
    assert [tick.made for tick in ticks] == [MAX_DUE, MAX_DUE, 51, 0]
    assert [tick.has_more for tick in ticks] == [True, True, False, False]
    assert schedules.made(schedule) == minutes(*range(-250, 1))


def test_catch_up_respects_its_count_across_ticks(schedules):
    schedule = schedules.add(
        since=NOON - 400 * MINUTE, cron="* * * * *", grace=1, misfire="catch_up", catch_up_count=250
    )
    assert schedules.tick_until_done() == 251
    assert schedules.made(schedule) == minutes(*range(-250, 1))
    assert schedules.state(schedule, "missed_count") == 150


def test_decades_of_missed_occurrences_are_skipped_in_one_tick(schedules):
    schedule = schedules.add(since=datetime(1980, 1, 1, tzinfo=UTC), cron="* * * * *", misfire="skip")
    assert schedules.tick().made <= 2
    assert schedules.runs(schedule)[0].details["missed"]["is_exact"] is False
    assert schedules.state(schedule, "next_run_at") == NOON + MINUTE


# Many schedules


def test_1000_due_schedules_take_one_tick_and_few_queries(schedules, django_assert_max_num_queries):
    for number in range(MAX_PLAIN_OCCURRENCES):
        schedules.add(f"s{number}", cron="* * * * *")
    schedules.tick()
    schedules.set_clock(NOON + MINUTE)
    with django_assert_max_num_queries(14):
        tick = schedules.tick()
    assert (tick.made, tick.has_more) == (1000, True)
    assert schedules.tick().has_more is False
    assert schedules.rows.one("select count(*) from pgbroker.job") == 2000
    assert schedules.rows.one("select count(distinct schedule_id) from pgbroker.schedule_run") == 1000


def test_tick_stops_after_1000_occurrences_and_next_tick_continues(schedules):
    every = [schedules.add(f"s{n}", since=NOON - 79 * MINUTE, cron="* * * * *", grace=86400) for n in range(20)]
    ticks = [schedules.tick() for _ in range(3)]
    assert [tick.made for tick in ticks] == [13 * 80, 7 * 80, 0]
    assert [tick.has_more for tick in ticks] == [True, False, False]
    assert {len(schedules.made(schedule)) for schedule in every} == {80}


def test_batch_takes_most_overdue_schedules_first(schedules):
    late = schedules.add("late", since=NOON - 2 * MINUTE, at=NOON - 2 * MINUTE)
    schedules.add("later", since=NOON - MINUTE, at=NOON - MINUTE)
    tick = schedules.tick(batch=1)
    assert (tick.made, tick.has_more) == (1, True)
    assert schedules.made(late)


def test_existing_occurrence_counts_as_conflict_and_gets_no_second_job(schedules):
    schedule = schedules.add(cron="* * * * *")
    other = schedules.add("other", cron="* * * * *")
    schedules.rows.run(
        "insert into pgbroker.schedule_run (schedule_id, scheduled_for, job_id) values (%s, %s, 77)", schedule, NOON
    )
    assert schedules.tick().made == 1
    assert [run.job_id for run in schedules.runs(schedule)] == [77]
    assert schedules.state(schedule, "conflict_count", "made_count", "next_run_at") == (1, 0, NOON + MINUTE)
    assert schedules.state(other, "conflict_count", "made_count") == (0, 1)
    assert schedules.rows.one("select count(*) from pgbroker.job") == 1


def test_job_enqueued_signal_is_sent_after_commit(schedules, observer):
    received = []

    def receiver(sender, **kwargs):
        received.append(
            (sender.name, kwargs["job_id"], kwargs["queue"], kwargs["tenant"], kwargs["job_id"] in observer.job_ids())
        )

    job_enqueued.connect(receiver)
    try:
        schedule = schedules.add(cron="* * * * *")
        schedules.tick()
    finally:
        job_enqueued.disconnect(receiver)
    assert received == [(JOB, schedules.runs(schedule)[0].job_id, "default", "default", True)]


def test_middleware_gives_each_job_its_headers(schedules, settings):
    settings.PGBROKER = {"MIDDLEWARE": ["tests.worker.middleware.Tracing"]}
    schedule = schedules.add(cron="* * * * *")
    schedules.tick()
    [headers] = schedules.of("job_payload", "headers", schedule)
    assert set(headers) > {"pgbroker.schedule"}


# The maintenance task


def test_scheduler_task_creates_all_due_occurrences_and_notifies_queue(schedules, notified_queues, gateway):
    schedules.add(since=NOON - 250 * MINUTE, cron="* * * * *", grace=86400)
    [report] = MaintenanceRunner("default", (Scheduler,), threading.Event()).run_once()
    assert report.moved == 251
    assert notified_queues() == {"default"}


def test_tick_does_nothing_while_another_process_has_the_lock(schedules, other_gateway):
    schedule = schedules.add(cron="* * * * *")
    with other_gateway.transaction():
        other_gateway.fetch("try_task_lock", {"key": advisory_lock_key("scheduler")})
        assert create_due_occurrences("default", 10) is None
        assert begin_scheduler(other_gateway).tick(other_gateway, 10).moved == 0
    assert schedules.tick().made == 1
    assert len(schedules.made(schedule)) == 1


def test_idle_tick_runs_one_statement_and_none_on_django_connection(schedules, gateway, django_assert_num_queries):
    schedules.add(cron="* * * * *", since=NOON + MINUTE)
    statements = []

    class Counting(type(gateway)):
        def send(self, name, params=None):
            statements.append(name)
            return super().send(name, params)

    counting = Counting(gateway.connection, "default")
    scheduler = begin_scheduler(counting)
    statements.clear()
    with django_assert_num_queries(0):
        assert scheduler.tick(counting, 1000).moved == 0
    assert statements == ["has_due_schedules"]


def test_look_back_finds_schedule_committed_by_long_transaction(schedules, gateway, monkeypatch):
    """The schedule's wake time is before the previous poll, but it was committed after that poll."""
    scheduler = begin_scheduler(gateway)
    assert scheduler.tick(gateway, 10).moved == 0
    schedules.set_clock(NOON + MINUTE)
    schedule = schedules.add(cron="* * * * *", since=NOON)
    schedules.rows.run("update pgbroker.schedule set wake_at = %s", NOON)
    assert scheduler.tick(gateway, 10).moved == 0

    monkeypatch.setattr(scheduler, "_full_scan_at", float("-inf"))
    assert scheduler.tick(gateway, 10).moved == 2
    assert schedules.made(schedule) == [NOON, NOON + MINUTE]


def test_scheduler_commits_when_autocommit_is_off(schedules, gateway):
    schedule = schedules.add(cron="* * * * *")
    scheduler = begin_scheduler(gateway)
    connection.set_autocommit(False)
    try:
        assert scheduler.tick(gateway, 10).moved == 1
        assert schedules.made(schedule) == [NOON]
    finally:
        connection.set_autocommit(True)
