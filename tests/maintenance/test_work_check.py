"""Test the shared check that lets idle maintenance skip its tasks.

``tests/fixtures/hidden_work.py`` also verifies the check in each task's own tests.
"""

import threading
import time
from datetime import timedelta
from types import SimpleNamespace

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.maintenance import timing
from django_pgbroker.maintenance.limits import LimitSweeper
from django_pgbroker.maintenance.registry import ALL_TASKS
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.maintenance.statistics import QueueSampler
from django_pgbroker.maintenance.waiting_jobs import Expirer
from django_pgbroker.operations.queries.queue_status import SAMPLE_LIFETIME
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store import sessions
from django_pgbroker.store.maintenance import find_work
from tests.fixtures.schedules import NOON, begin_scheduler

SKIPPABLE = [task for task in ALL_TASKS if task.max_skip_seconds]


@pytest.fixture(params=[min, max], ids=["least jitter", "most jitter"])
def loop(request, broker_database, monkeypatch):
    """A runner on a simulated clock. Each task has run and is due again. ``advance()`` returns the tasks that ran."""
    loop = SimpleNamespace(now=0.0, checks=0)

    def counted_find_work(*arguments):
        loop.checks += 1
        return find_work(*arguments)

    def advance(seconds):
        end, before = loop.now + seconds, {name: totals.runs for name, totals in runner.totals.items()}
        while (due := min(runner._timers, key=lambda each: each.due_at)).due_at <= end:
            loop.now = max(loop.now, due.due_at)
            runner._run_task(due)
        loop.now = end
        return {name for name, totals in runner.totals.items() if totals.runs > before[name]}

    def advance_to_last_task():
        return advance(max(each.due_at for each in runner._timers) - loop.now)

    monkeypatch.setattr(timing, "time", SimpleNamespace(monotonic=lambda: loop.now))
    monkeypatch.setattr(timing, "_jitter", request.param)
    monkeypatch.setattr(timing, "find_work", counted_find_work)
    loop.runner = runner = MaintenanceRunner("default", SKIPPABLE, threading.Event())
    loop.advance = advance
    assert advance_to_last_task() == set(runner.totals)
    advance_to_last_task()
    loop.checks = 0
    yield loop
    runner._disconnect()


def test_an_idle_runner_only_checks_and_samples(loop, rows, schedules):
    schedules.add(cron="* * * * *", since=schedules.now + timedelta(days=1))
    rows.job(rows.queue(), JobState.SCHEDULED, due_in=3600, expires_in=7200)
    assert loop.advance(30) == {"sampler"}
    assert loop.checks == 10
    assert loop.runner.readiness_failure() is None


def test_every_task_runs_at_the_first_check_after_a_job_arrives(loop, rows):
    rows.job(rows.queue())
    assert loop.advance(3) == set(loop.runner.totals)


def test_skipped_tasks_still_run_occasionally(loop):
    assert "blocked_sweeper" in loop.advance(60)
    assert loop.advance(540) == set(loop.runner.totals)


def test_every_task_runs_if_the_check_fails(loop, monkeypatch):
    monkeypatch.setattr(timing, "find_work", lambda gateway, _: gateway.connection.execute("select 1 / 0"))
    assert loop.advance(3) == set(loop.runner.totals)
    assert loop.runner.readiness_failure() is None


def test_a_single_run_skips_nothing(loop):
    assert None not in [report.moved for report in loop.runner.run_once()]
    assert loop.checks == 0


def test_a_failed_or_unfinished_task_is_not_skipped():
    task = timing.TaskTimer(Expirer())
    task.record_success()
    task.reschedule(has_more=True)
    assert task.must_run
    task.reschedule(has_more=False)
    assert not task.must_run
    task.record_failure(is_timeout=False)
    assert task.must_run


@pytest.mark.slow
def test_a_check_that_times_out_leaves_the_connection_usable(gateway, other_gateway):
    with other_gateway.transaction():
        other_gateway.connection.execute("lock pgbroker.error_delta")
        assert not timing.WorkCheck().can_skip(gateway, Expirer())
    assert timing.WorkCheck().can_skip(gateway, Expirer())


@pytest.mark.parametrize("state", [JobState.PENDING, JobState.RUNNING, JobState.SCHEDULED, JobState.BLOCKED])
def test_an_active_job_reports_every_task(gateway, rows, state):
    rows.job(rows.queue(), state)
    assert find_work(gateway, 0) is None


def test_a_read_only_server_reports_every_task(gateway):
    gateway.connection.execute("set default_transaction_read_only = on")
    assert find_work(gateway, 0) is None


def test_a_schedule_is_reported_before_it_is_due(gateway, schedules):
    schedules.set_clock(NOON - timedelta(seconds=2))
    schedules.add(cron="* * * * *")
    assert ["scheduler" in find_work(gateway, seconds).tasks for seconds in (1, 3)] == [False, True]


def test_a_skipped_scheduler_notices_that_the_clock_went_back(gateway, schedules):
    scheduler = begin_scheduler(gateway)
    schedules.set_clock(NOON)
    assert scheduler.can_skip(find_work(gateway, 3))
    schedules.set_clock(NOON - timedelta(minutes=2))
    assert not scheduler.can_skip(find_work(gateway, 3))


@pytest.mark.parametrize(("age", "running"), [(SAMPLE_LIFETIME - timedelta(seconds=3), 0), (timedelta(0), 1)])
def test_an_old_or_outdated_sample_is_reported(gateway, rows, schedules, age, running):
    schedules.set_clock(NOON)
    rows.queue()
    QueueSampler().tick(gateway, 10)
    assert not find_work(gateway, 3).tasks
    rows.run("update pgbroker.queue set sampled_at = %s, running_count = %s", NOON - age, running)
    assert find_work(gateway, 3).tasks == {"sampler"}


def test_a_frozen_session_is_reported(gateway, monkeypatch):
    assert "frozen_sessions" not in find_work(gateway, 3).tasks
    monkeypatch.setattr(sessions, "FROZEN_SECONDS", 0.0)
    with open_gateway("default", "worker").connection as frozen, frozen.transaction():
        assert "frozen_sessions" in find_work(gateway, 3).tasks


@pytest.mark.parametrize(
    ("row", "tasks"),
    [
        ("parent_ending (job_id) values (1)", None),
        ("run_group_delta (run_group_id) values (1)", None),
        ("error_delta values (default, 1, 1, 1, 1, 1, 1, now(), 1)", {"error_grouper"}),
        ("job_dependency (job_id, tenant_id, signal) values (2, 1, 'paid')", {"signals"}),
        ("job_dependency (job_id, tenant_id, depends_on_job_id, deadline_seconds) values (2, 1, 1, 5)", {"deadlines"}),
        (
            "job_dependency (job_id, tenant_id, wanted, is_deferred, deadline_at) values (2, 1, '{}', true, now())",
            {"deferred", "settler"},
        ),
    ],
)
def test_work_that_outlives_its_job_is_reported(gateway, rows, row, tasks):
    rows.run(f"insert into pgbroker.{row}")
    work = find_work(gateway, 0)
    assert (work and work.tasks - {"sampler"}) == tasks


def test_a_delayed_job_that_expires_is_reported(gateway, rows):
    rows.job(rows.queue(), JobState.SCHEDULED, due_in=3600, expires_in=-1)
    assert find_work(gateway, 0) is None


def test_a_failing_schedule_is_reported(gateway, rows, schedules):
    schedules.add(cron="* * * * *")
    rows.run("update pgbroker.schedule set failures = 1")
    assert "schedule_retrier" in find_work(gateway, 0).tasks


@pytest.mark.parametrize(("tick_seconds", "pause"), [(0.01, 1), (0.2, 4), (60, 9)])
def test_a_task_that_scans_jobs_pauses_longer_after_a_slow_tick(tick_seconds, pause):
    timer = timing.TaskTimer(LimitSweeper())
    before = time.monotonic()

    timer.reschedule(has_more=False, tick_seconds=tick_seconds)

    assert before + 0.9 * pause <= timer.due_at <= time.monotonic() + 1.1 * pause
