"""Test maintenance after an outage, on a standby, and when another process is frozen."""

import threading
from contextlib import closing
from itertools import chain, repeat
from types import SimpleNamespace

import psycopg
import pytest
from django.db import DatabaseError, connection

from django_pgbroker.domain.states import JobState
from django_pgbroker.maintenance import base
from django_pgbroker.maintenance.reclaim import OverdueJobMonitor, Reclaimer
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.maintenance.scheduler import Scheduler
from django_pgbroker.maintenance.workers import FrozenSessionTerminator, WorkerMonitor
from django_pgbroker.operations.schedules import scheduler
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store import sessions
from django_pgbroker.store.statement import ON_PRIMARY
from tests.fixtures.schedules import NOON
from tests.maintenance.test_runner import BACKEND, Counter, run_once, running
from tests.maintenance.waiting import wait_until
from tests.worker.test_outage import database_setting
from tests.worker.timing import ManualClock


@pytest.fixture
def clock(monkeypatch):
    """Replace the clock that grace periods use."""
    clock = ManualClock()
    monkeypatch.setattr(base, "time", type("Time", (), {"monotonic": clock}))
    return clock


def job_with_expired_lease(rows, **worker):
    return rows.job(rows.queue(), JobState.RUNNING, lease_in=-70, attempt=1, worker_id=rows.worker(**worker))


@pytest.mark.parametrize("task", [Reclaimer, OverdueJobMonitor])
def test_worker_gets_two_heartbeats_of_grace_before_reclaim(gateway, rows, clock, task):
    job_with_expired_lease(rows, silent_for=120)
    rows.run("update pgbroker.job set timeout_seconds = 1, started_at = now() - interval '120 s'")
    instance = task()
    instance.grace.restart()
    clock.now += 19
    assert instance.tick(gateway, 10).moved == 0
    clock.now += 2
    assert instance.tick(gateway, 10).moved == 1


@pytest.mark.parametrize(("reason", "stopped_for", "moved"), [("stopped", 0, 1), ("lost", 21, 1), ("lost", 0, 0)])
def test_new_process_gives_no_grace_to_stopped_worker(gateway, rows, reason, stopped_for, moved):
    job_with_expired_lease(rows, stopped_for=stopped_for)
    rows.run("update pgbroker.worker set stop_reason = %s", reason)
    instance = Reclaimer()
    instance.grace.restart()
    assert instance.tick(gateway, 10).moved == moved


@pytest.mark.parametrize(("started_ago", "moved"), [(5, 0), (25, 1), (45, 0)])
def test_no_grace_if_worker_stayed_silent_while_another_started(gateway, rows, started_ago, moved):
    job_with_expired_lease(rows, silent_for=55)
    rows.run("update pgbroker.worker set started_at = now() - interval '1 hour'")
    other = rows.worker()
    rows.run("update pgbroker.worker set started_at = now() - %s * interval '1 s' where id = %s", started_ago, other)
    instance = Reclaimer()
    instance.grace.restart()
    assert instance.tick(gateway, 10).moved == moved


def test_a_job_whose_worker_exited_during_an_outage_keeps_its_attempt(gateway, rows, clock):
    queue = rows.queue()
    jobs = [rows.job(queue, JobState.RUNNING, lease_in=-ago, attempt=1, max_attempts=1) for ago in (3600, 1)]
    instance = Reclaimer()
    instance.grace.restart(is_after_outage=True)
    clock.now += 600
    instance.tick(gateway, 10)
    assert [rows.state_of(job) for job in jobs] == [JobState.PENDING, JobState.DEAD]


def test_workers_are_not_marked_as_lost_just_after_an_outage(gateway, rows, clock):
    rows.worker(silent_for=120)
    instance = WorkerMonitor()
    instance.grace.restart(is_after_outage=True)
    assert instance.tick(gateway, 10).moved == 0
    clock.now += 21
    assert instance.tick(gateway, 10).moved == 1


@pytest.mark.parametrize(("late", "left"), [(9, 0), (11, 20)])
def test_server_or_process_stall_starts_grace_period(clock, late, left):
    grace = base.GracePeriod()
    grace.expect(5)
    clock.now += 5 + late
    assert grace.seconds_left == left


@pytest.mark.parametrize("readings", [[0], [0, 0], [0, 0, 0]])
def test_a_stall_is_noticed_between_any_two_readings_of_the_clock(monkeypatch, readings):
    times = chain(readings, repeat(100))
    monkeypatch.setattr(base, "time", SimpleNamespace(monotonic=times.__next__))
    grace = base.GracePeriod()
    grace.expect(5)
    grace.expect(5)
    assert grace.seconds_left == 20


def test_a_lost_connection_starts_a_grace_period(rows, clock):
    with running(Counter) as runner:
        wait_until(lambda: Counter.ticks, "it runs")
        clock.now += 100
        wait_until(lambda: runner._grace.seconds_left, "the stall is noticed")
        runner._grace._ends_at = 0.0
        rows.run(f"select pg_terminate_backend(pid) from ({BACKEND}) as victim")
        wait_until(lambda: runner._grace.seconds_left == 20, "a new grace period starts")


@pytest.mark.slow
def test_a_single_run_waits_for_the_grace_period(rows, settings):
    settings.PGBROKER = {"HEARTBEAT_SECONDS": 0.5}
    job = job_with_expired_lease(rows)
    assert [report.moved for report in run_once(Reclaimer)] == [1]
    assert rows.state_of(job) is JobState.SCHEDULED


class QuickReclaimer(Reclaimer):
    def __init__(self):
        self.interval_seconds = 0.02


def test_maintenance_reports_failure_on_standby_then_recovers(rows):
    job = rows.job(rows.queue(), JobState.RUNNING, lease_in=-1, attempt=1)
    stopping = threading.Event()
    runner = MaintenanceRunner("default", [QuickReclaimer], stopping)
    try:
        with database_setting(rows, "default_transaction_read_only = on"):
            runner.start()
            wait_until(runner.describe_failure, "the failure is reported")
        wait_until(lambda: rows.state_of(job) is not JobState.RUNNING, "the job is reclaimed")
        wait_until(lambda: runner.describe_failure() is None, "the failure is over")
        assert rows.one("select attempt from pgbroker.job") == 0, "its lease expired during the outage"
    finally:
        stopping.set()
        assert runner.join(30)


def test_maintenance_reconnects_when_its_server_becomes_read_only(rows):
    job = rows.job(rows.queue(), JobState.RUNNING, lease_in=-1, attempt=1)
    runner = MaintenanceRunner("default", [Reclaimer], threading.Event())
    [pace] = runner._timers
    runner._connect().connection.execute("set default_transaction_read_only = on")
    runner._run_task(pace)
    assert rows.state_of(job) is JobState.RUNNING
    runner._run_task(pace)
    runner._disconnect()
    assert rows.state_of(job) is not JobState.RUNNING


def test_scheduler_reconnects_when_its_connection_is_read_only(schedules, gateway, monkeypatch):
    schedules.set_clock(NOON)
    schedule = schedules.add(cron="* * * * *")
    task = Scheduler()
    task.tick(gateway, 1000)
    with connection.cursor() as cursor:
        cursor.execute("set default_transaction_read_only = on")
    monkeypatch.setattr(connection, "close_at", None)
    with pytest.raises(DatabaseError, match="read-only"):
        task.tick(gateway, 1000)
    task.tick(gateway, 1000)
    assert schedules.made(schedule) == [NOON]


def test_a_frozen_scheduler_loses_its_locks(schedules, monkeypatch):
    schedules.set_clock(NOON)
    schedule = schedules.add(cron="* * * * *")
    frozen, thawed = threading.Event(), threading.Event()
    find = scheduler.find_due_schedules

    def find_and_freeze(caller, batch):
        found = find(caller, batch)
        assert caller.connection.connection.execute(
            "select current_setting('idle_in_transaction_session_timeout') = '15s',"
            " set_config('idle_in_transaction_session_timeout', '1', true)"
        ).fetchone()[0]
        frozen.set()
        thawed.wait(60)
        return found

    def tick():
        try:
            scheduler.create_due_occurrences("default", 10)
        except DatabaseError:
            pass  # Its transaction is gone.
        finally:
            connection.close()

    thread = threading.Thread(target=tick)
    with monkeypatch.context() as patch:
        patch.setattr(scheduler, "find_due_schedules", find_and_freeze)
        thread.start()
        assert frozen.wait(60)
    try:
        wait_until(
            lambda: scheduler.create_due_occurrences("default", 10) and schedules.made(schedule), "it takes over"
        )
    finally:
        thawed.set()
        thread.join(60)
    assert schedules.made(schedule) == [NOON]


def leave_in_pipeline(session, rows, text):
    session.pgconn.enter_pipeline_mode()
    session.pgconn.send_query_params(text.encode(), [])
    session.pgconn.send_flush_request()
    session.pgconn.flush()
    waiting = "select wait_event = 'ClientRead' and xact_start is not null from pg_stat_activity where pid = %s"
    wait_until(lambda: rows.one(waiting, session.info.backend_pid), "it freezes in a pipeline")


@pytest.mark.parametrize("waits_in", ["transaction", "copy", "pipeline"])
def test_a_session_of_the_project_is_spared_if_it_inherits_our_name(gateway, rows, monkeypatch, waits_in):
    """PgBouncer leaves a server connection's name as it is for a client that has none."""
    monkeypatch.setattr(sessions, "FROZEN_SECONDS", 0.0)
    with closing(open_gateway("default", "maintenance a").connection) as session:
        session.execute("begin; create temporary table imported (number int)", prepare=False)
        if waits_in == "pipeline":
            leave_in_pipeline(session, rows, "insert into imported values (1)")
        elif waits_in == "copy":
            session.pgconn.exec_(b"copy imported from stdin")
        waiting = "select wait_event = 'ClientRead' from pg_stat_activity where pid = %s"
        wait_until(lambda: rows.one(waiting, session.info.backend_pid), "it waits for its client")

        assert FrozenSessionTerminator().tick(gateway, 10).moved == 0


@pytest.mark.parametrize("is_pooled", [False, True], ids=["after a statement", "after a pooled begin"])
def test_a_worker_that_freezes_in_a_poll_cycle_is_terminated(gateway, rows, monkeypatch, settings, is_pooled):
    monkeypatch.setattr(sessions, "FROZEN_SECONDS", 0.0)
    settings.PGBROKER = {"TRANSACTION_POOLER": is_pooled}
    frozen = open_gateway("default", "worker a")
    session = f"from pg_stat_activity where pid = {frozen.connection.info.backend_pid}"
    with closing(frozen.connection), pytest.raises(psycopg.OperationalError), frozen.pipelined_transaction():  # noqa: PT012
        if not is_pooled:
            frozen.send("read_clock")
        frozen.connection.pgconn.flush()
        wait_until(lambda: rows.one(f"select state = 'active' and query ~ 'select' {session}"), "it has arrived")
        wait_until(lambda: FrozenSessionTerminator().tick(gateway, 10).moved, "it is terminated", seconds=20)
        wait_until(lambda: not rows.one(f"select count(*) {session}"), "it ends")


def test_only_internal_sessions_idle_in_transaction_are_terminated(gateway, rows, monkeypatch):
    pipelined, idle, foreign = (open_gateway("default", role).connection for role in ("worker a", "worker b", "shop"))
    try:
        foreign.execute("begin")
        leave_in_pipeline(pipelined, rows, f"{ON_PRIMARY}select pg_advisory_xact_lock(7)")
        monkeypatch.setattr(sessions, "FROZEN_SECONDS", 3600.0)
        assert sessions.terminate_frozen_sessions(gateway, 10) == []
        monkeypatch.setattr(sessions, "FROZEN_SECONDS", 0.0)
        assert sessions.terminate_frozen_sessions(gateway, 10) == ["pgbroker worker a"]
        wait_until(lambda: rows.one("select pg_try_advisory_xact_lock(7)"), "its lock is released")
        assert foreign.info.transaction_status == psycopg.pq.TransactionStatus.INTRANS
    finally:
        for each in (pipelined, idle, foreign):
            each.close()
