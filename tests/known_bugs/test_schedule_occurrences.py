"""The bug cases about schedules, run through the real scheduler with a controlled database clock."""

from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest
from django.db import connections, transaction

from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.spec import read_schedule
from django_pgbroker.operations.schedules.scheduler import create_due_occurrences
from tests.domain.test_cron_cases import CASES
from tests.fixtures.schedules import JOB, begin_scheduler
from tests.maintenance.waiting import wait_until
from tests.operations.conftest import add_alias
from tests.worker_processes.processes import ManageProcess, database_of_this_run

pytestmark = pytest.mark.slow

an_alias = contextmanager(add_alias)

SECOND = timedelta(seconds=1)
MINUTE = timedelta(minutes=1)
MILLISECOND = timedelta(milliseconds=1)
MICROSECOND = timedelta(microseconds=1)
WEEK = timedelta(days=7)


def at(text):
    return datetime.fromisoformat(text)


@pytest.mark.parametrize(
    ("expression", "zone", "options", "start", "expected"),
    [pytest.param(*case[1:], id=f"{case[0]}-{number}") for number, case in enumerate(CASES)],
)
def test_scheduler_creates_each_occurrence_once(  # noqa: PLR0917
    schedules, expression, zone, options, start, expected
):
    """Run every cron case, with a tick just before, at and just after each expected time."""
    begin = at(start)
    schedules.set_clock(begin)
    schedule = schedules.add(cron=expression, tz=zone, since=begin + MICROSECOND, **options)
    for _ in expected:
        due = schedules.state(schedule, "next_run_at")
        schedules.set_clock(due - MILLISECOND)
        assert schedules.tick().made == 0
        schedules.set_clock(due)
        assert schedules.tick().made == 1
        schedules.set_clock(due + MILLISECOND)
        assert schedules.tick().made == 0
    assert [f"{each:%Y-%m-%dT%H:%MZ}" for each in schedules.made(schedule)] == expected
    assert schedules.rows.one("select count(*) from pgbroker.job") == len(expected)


@pytest.mark.parametrize(
    "expression", ["0 0 31 2 *", "*/0 * * * *", "5-5/0 * * * *", "59-0/0 * * * *", "* * 31-1/0 * *"]
)
def test_impossible_expression_is_rejected_and_blocks_no_other_schedule(schedules, expression):
    with pytest.raises(InvalidSchedule):
        read_schedule({"job": JOB, "cron": expression, "tz": "UTC"})
    now = at("2026-03-01T12:00:00Z")
    schedules.set_clock(now)
    forced = schedules.insert("forced", f'{{"job": "{JOB}", "cron": "{expression}", "tz": "UTC"}}', now)
    healthy = schedules.add("healthy", cron="* * * * *")
    for minute in range(3):
        schedules.set_clock(now + minute * MINUTE)
        schedules.tick()
    assert schedules.made(healthy) == [now + minute * MINUTE for minute in range(3)]
    assert schedules.made(forced) == []
    assert schedules.state(forced, "failure")


@pytest.mark.parametrize("early", [MILLISECOND, -MILLISECOND, MICROSECOND])
def test_ticks_around_the_due_time_create_one_job(schedules, early):
    schedules.set_clock(at("2020-01-01T10:00:59.500Z"))
    schedule = schedules.add(cron="1 * * * *")
    due = at("2020-01-01T10:01Z")
    for now in (due - early, due, due - early, due + SECOND):
        schedules.set_clock(now)
        schedules.tick()
    assert schedules.made(schedule) == [due]


@pytest.mark.parametrize(("policy", "grace", "jobs"), [("skip", 300, 1), ("run_once", 300, 1), ("skip", 10, 0)])
def test_run_during_a_deploy_happens_within_grace_or_is_recorded_as_missed(schedules, policy, grace, jobs):
    noon = at("2024-09-11T16:00Z")
    schedules.set_clock(noon - SECOND)
    schedule = schedules.add(cron="0 12 * * *", tz="America/New_York", misfire=policy, grace=grace)
    assert schedules.tick().made == 0
    schedules.set_clock(noon + 30 * SECOND)
    assert schedules.tick().made == jobs
    [run] = schedules.runs(schedule)
    assert (run.scheduled_for, run.job_id is not None) == (noon, jobs == 1)
    assert schedules.state(schedule, "next_run_at") == at("2024-09-12T16:00Z")


@pytest.mark.parametrize(
    ("before", "last", "change_at", "after", "first"),
    [
        pytest.param(
            {"cron": "0 0 10 * *"}, "2015-05-10T00:00Z", "2015-05-12T10:00Z", {"cron": "0 0 11 * *"},
            "2015-06-11T00:00Z",
            id="expression",
        ),
        pytest.param(
            {"cron": "0 5 1 * *"}, "2016-05-01T05:00Z", "2016-05-17T14:00Z",
            {"cron": "0 5 1 * *", "tz": "Europe/Berlin"}, "2016-06-01T03:00Z", id="zone",
        ),
    ],
)  # fmt: skip
def test_changed_expression_or_zone_applies_from_the_change(  # noqa: PLR0917
    schedules, before, last, change_at, after, first
):
    schedules.set_clock(at(last))
    schedule = schedules.add(**before)
    assert schedules.tick().made == 1
    schedules.set_clock(at(change_at))
    schedules.edit(schedule, **after)
    assert schedules.tick().made == 0
    assert schedules.state(schedule, "next_run_at", "last_run_at") == (at(first), at(last))
    schedules.set_clock(at(first) - SECOND)
    assert schedules.tick().made == 0
    schedules.set_clock(at(first))
    assert schedules.tick().made == 1


def test_two_ticks_at_the_same_time_create_one_job_a_week(schedules):
    """The ticks are sequential here. store/test_schedule_races.py tests the race itself with threads."""
    due = at("2026-08-03T04:00Z")
    schedules.set_clock(due)
    schedule = schedules.add(cron="0 6 * * 1", tz="Europe/Prague")
    for week in range(8):
        schedules.set_clock(due + week * WEEK)
        assert [schedules.tick().made, schedules.tick().made] == [1, 0]
    assert schedules.made(schedule) == [due + week * WEEK for week in range(8)]
    assert schedules.state(schedule, "next_run_at") == due + 8 * WEEK


def test_restarting_schedulers_on_one_host_create_one_job_a_minute(schedules):
    begin = datetime(2026, 3, 2, 9, tzinfo=UTC)
    schedules.set_clock(begin - MINUTE)
    schedule = schedules.add(cron="* * * * *", job="scenario.quick", since=begin)

    def start():
        return ManageProcess(("pgbroker_scheduler",), {}, database_of_this_run())

    processes = [start() for _ in range(3)]
    killed = []
    try:
        for minute in range(10):
            schedules.set_clock(begin + minute * MINUTE)
            # Kill one scheduler each minute, in rotation and at an arbitrary point.
            victim = processes.pop(0)
            victim.kill()
            killed.append(victim)
            processes.append(start())
            wait_until(lambda minute=minute: len(schedules.runs(schedule)) > minute, f"minute {minute} is made", 60)
    finally:
        for process in processes:
            process.kill()
    assert schedules.made(schedule) == [begin + minute * MINUTE for minute in range(10)]
    assert schedules.rows.one("select count(*) from pgbroker.job") == 10


@pytest.mark.parametrize("drift", [-30, 30])
def test_process_clock_drift_has_no_effect(schedules, drift):
    """Shifting the database clock is equivalent to shifting the process clock. Only the database clock counts."""
    begin = datetime.now(UTC).replace(microsecond=0) + drift * SECOND
    schedules.set_clock(begin)
    schedule = schedules.add(cron="* * * * *", grace=30)
    for step in range(5 * 120):
        schedules.set_clock(begin + step * timedelta(milliseconds=500))
        schedules.tick()
    made = schedules.made(schedule)
    assert len(made) == 5
    assert {after - before for before, after in pairwise(made)} == {MINUTE}
    late = schedules.of("job", "extract(epoch from created_at)::float8", schedule)
    assert all(0 <= created - each.timestamp() < 0.5 for created, each in zip(late, made, strict=True))


def test_process_django_and_session_time_zones_have_no_effect(schedules, settings, monkeypatch):
    monkeypatch.setenv("TZ", "Australia/Sydney")
    settings.TIME_ZONE = "Europe/Nicosia"
    schedules.set_clock(at("2025-10-05T02:00Z"))
    hourly = schedules.add("hourly", cron="0 * * * *", since=at("2025-10-05T02:00:01Z"))
    nightly = schedules.add("nightly", cron="0 0 * * *", tz="Europe/Nicosia")
    schedules.rows.run("set time zone 'America/Caracas'")
    with an_alias("caracas", TIME_ZONE="America/Caracas"):
        for hour in range(3, 24):
            schedules.set_clock(at(f"2025-10-05T{hour:02}:00Z"))
            create_due_occurrences("caracas", 10)
    assert schedules.made(hourly) == [at(f"2025-10-05T{hour:02}:00Z") for hour in range(3, 24)]
    assert schedules.made(nightly) == [at("2025-10-05T21:00Z")]


@pytest.mark.parametrize(
    ("repeated", "missed"),
    [("first", "2024-11-03T05:00Z"), ("both", "2024-11-03T05:00Z"), ("second", "2024-11-02T05:00Z")],
)
def test_misfired_occurrence_is_never_in_the_future(schedules, repeated, missed):
    schedules.set_clock(at("2024-11-03T05:30Z"))
    schedule = schedules.add(
        cron="0 1 * * *", tz="America/New_York", repeated=repeated, since=at("2024-11-01T00:00Z"), grace=60
    )
    assert schedules.tick().made == 1
    assert schedules.made(schedule) == [at(missed)]


def test_scheduler_leaves_a_transaction_on_another_alias_open(schedules, gateway):
    """The scheduler uses its own alias while the caller has a transaction open on another."""
    schedules.set_clock(at("2026-03-02T09:00Z"))
    schedule = schedules.add(cron="* * * * *")
    try:
        with an_alias("second"), transaction.atomic(using="second"), connections["second"].cursor() as cursor:
            cursor.execute("create table public.b057 (id int)")
            session = connections["second"].connection
            scheduler = begin_scheduler(gateway)
            assert [scheduler.tick(gateway, 10).moved for _ in range(3)] == [1, 0, 0]
            assert connections["second"].connection is session
            cursor.execute("insert into public.b057 values (7)")
        assert schedules.rows.one("select id from public.b057") == 7
    finally:
        schedules.rows.run("drop table if exists public.b057")
    assert len(schedules.made(schedule)) == 1
    assert create_due_occurrences("default", 10).made == 0
