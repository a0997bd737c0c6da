"""If a scheduler dies between any two statements, the next one creates each occurrence exactly once."""

from datetime import timedelta
from itertools import count

import psycopg
import pytest
from django.db import DatabaseError, connection

from tests.fixtures.schedules import JOB, NOON
from tests.worker_processes.killed_scheduler import FaultInjector, tick_and_die, tick_with, wait_until_locks_released

pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore:This process .* is multi-threaded:DeprecationWarning"),
]

MINUTE = timedelta(minutes=1)
TEMPLATE = {
    "jobs": {"a": {"job": JOB}, "b": {"job": JOB, "depends_on": "a"}},
    "on_completed": {"job": JOB},
}
MAX_STATEMENTS = 400

MICROSECOND = timedelta(microseconds=1)


@pytest.fixture
def due(schedules):
    """Eight due schedules: five plain ones (one missed runs, one has a new queue), two run groups, one queue_behind."""
    schedules.set_clock(NOON)
    definitions = [
        {"cron": "* * * * *"},
        {"cron": "* * * * *", "since": NOON - 10 * MINUTE, "misfire": "skip"},
        {"every": 60, "queue": "new"},
        {"cron": "0 12 * * *", "arguments": {"text": "noon"}},
        {"at": NOON},
        {"cron": "* * * * *", "run_group": TEMPLATE},
        {"cron": "0 12 * * *", "run_group": TEMPLATE, "overlap": "skip"},
        {"cron": "* * * * *", "overlap": "queue_behind"},
    ]
    return [schedules.add(f"s{number}", **each) for number, each in enumerate(definitions)]


def check(schedules, due):
    """Check that each occurrence was created once and completely, and that each schedule has advanced."""
    rows = schedules.rows
    for schedule in due:
        made = schedules.made(schedule)
        assert made == sorted(set(made))
        assert NOON in made
    made = [run for schedule in due for run in schedules.runs(schedule) if run.state == 0]
    assert all((run.job_id is None) != (run.run_group_id is None) for run in made)
    jobs = {run.job_id for run in made if run.job_id}
    groups = {run.run_group_id for run in made if run.run_group_id}
    # Every job and group belongs to an occurrence and is complete.
    assert rows.one("select count(*) from pgbroker.run_group") == len(groups)
    assert rows.one("select count(*) from pgbroker.job") == len(jobs) + 3 * len(groups)
    assert rows.one("select count(*) from pgbroker.job_payload") == len(jobs) + 3 * len(groups)
    assert rows.one("select count(*) from pgbroker.job_name where name like 'schedule:%%'") == len(jobs)
    assert rows.one("select bool_and(sealed_at is not null) from pgbroker.run_group")
    assert rows.one("select count(*) from pgbroker.job where id = any(%s)", sorted(jobs)) == len(jobs)
    counted = [schedules.state(schedule, "made_count", "conflict_count", "failed_count") for schedule in due]
    assert counted == [(len(schedules.made(schedule)), 0, 0) for schedule in due]
    waiting = [schedules.state(schedule, "next_run_at") for schedule in due]
    assert all(each is None or each > schedules.now for each in waiting)
    assert sum(each is None for each in waiting) == 1


def reset(schedules, due):
    """Reset the database to its state before the first tick."""
    for table in (
        "schedule_run", "job_dependency", "job_name", "group_delta", "group_member", "job_payload", "job", "run_group",
    ):  # fmt: skip
        if schedules.rows.one("select to_regclass(%s)::text", f"pgbroker.{table}"):
            schedules.rows.run(f"delete from pgbroker.{table}")
    schedules.rows.run(
        "update pgbroker.schedule set counts_from = %s, next_run_at = %s, wake_at = %s, made_count = 0,"
        " conflict_count = 0, missed_count = 0, last_run_at = null, failed_count = 0",
        NOON - MICROSECOND, NOON, NOON,
    )  # fmt: skip
    long_ago = NOON - 10 * MINUTE
    schedules.rows.run(
        "update pgbroker.schedule set counts_from = %s, next_run_at = %s where id = %s",
        long_ago - MICROSECOND, long_ago, due[1],
    )  # fmt: skip
    schedules.rows.run("delete from pgbroker.queue where name = 'new'")


def test_kill_after_any_statement_creates_each_occurrence_once(schedules, due):
    lasts = []
    for last in count(1):
        reset(schedules, due)
        is_complete = tick_and_die(last)
        lasts.append(schedules.rows.one("select count(*) from pgbroker.schedule_run"))
        wait_until_locks_released(schedules.rows)
        schedules.tick_until_done()
        check(schedules, due)
        if is_complete:
            break
        assert last < MAX_STATEMENTS
    # It died before anything, after the plain schedules, after the new queue, between the groups, and at the end.
    assert sorted(set(lasts)) == [0, 6, 7, 8, 9, 10], lasts
    assert last > 25


@pytest.mark.parametrize("stride", [4, pytest.param(1, marks=pytest.mark.drill)])
def test_connection_cut_after_any_statement_loses_and_duplicates_nothing(schedules, due, stride):
    for last in count(1, stride):
        reset(schedules, due)
        schedules.rows.run("update pgbroker.schedule set failures = 0, failed_count = 0, failure = null")
        is_cut = []

        def cut(is_cut=is_cut):
            is_cut.append(True)
            pid = connection.connection.info.backend_pid
            schedules.rows.one("select pg_terminate_backend(%s, 30000)", pid)

        try:
            tick_with(FaultInjector(last, cut))
        except (DatabaseError, psycopg.Error) as error:
            assert is_cut, error  # noqa: PT017 - only what was cut may fail
        connection.close()
        # The cut may have been recorded as a failure, which is retried after five seconds.
        schedules.set_clock(NOON + timedelta(seconds=6))
        schedules.tick_until_done()
        schedules.rows.run("update pgbroker.schedule set failed_count = 0")
        check(schedules, due)
        schedules.set_clock(NOON)
        if not is_cut:
            break
        assert last < MAX_STATEMENTS
    assert last > 25


def test_repeatedly_killed_schedulers_create_each_minute_once(schedules, due):
    """B027 with run groups. The schedulers die at different statements each minute."""
    for minute in range(12):
        schedules.set_clock(NOON + minute * MINUTE)
        for number in range(3):
            tick_and_die(1 + (minute * 17 + number * 11) % 43)
        connection.close()
        wait_until_locks_released(schedules.rows)
        schedules.tick_until_done()
    for schedule in (due[0], due[2], due[5], due[7]):
        assert schedules.made(schedule) == [NOON + minute * MINUTE for minute in range(12)]
    check(schedules, due)
