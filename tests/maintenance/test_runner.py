"""Test MaintenanceRunner: locking, reporting after commit, error handling and reconnecting."""

import logging
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import pairwise

import psycopg
import pytest
from django.db import connections
from psycopg.pq import TransactionStatus

from django_pgbroker.domain.states import JobState
from django_pgbroker.maintenance.base import MaintenanceTask, TickResult
from django_pgbroker.maintenance.registry import ALL_TASKS, REAPER_TASKS, SCHEDULER_TASKS
from django_pgbroker.maintenance.runner import MaintenanceRunner, TaskReport
from django_pgbroker.maintenance.waiting_jobs import Expirer, Promoter
from django_pgbroker.store.maintenance import advisory_lock_key, try_task_lock
from tests.maintenance.waiting import wait_until


class SmallExpirer(Expirer):
    batch_size = 2


class Counter(MaintenanceTask):
    """Records its ticks."""

    name = "counter"
    interval_seconds = 0.02

    def __init__(self) -> None:
        self.ticks = type(self).ticks = []

    def tick(self, gateway, batch):
        self.ticks.append(batch)
        return TickResult(0)


def events(caplog):
    return [record.event for record in caplog.records if hasattr(record, "event")]


@contextmanager
def running(*tasks) -> Iterator[MaintenanceRunner]:
    stopping = threading.Event()
    runner = MaintenanceRunner("default", tasks, stopping, label="drill")
    runner.start()
    try:
        yield runner
    finally:
        stopping.set()
        assert runner.join(30)


def run_once(*tasks):
    return MaintenanceRunner("default", tasks, threading.Event()).run_once()


BACKEND = "select pid from pg_stat_activity where application_name = 'pgbroker maintenance drill'"


def test_every_task_has_unique_name_and_lock():
    assert len({advisory_lock_key(task.name) for task in ALL_TASKS}) == len(ALL_TASKS)
    assert set(SCHEDULER_TASKS) | set(REAPER_TASKS) == set(ALL_TASKS)


def test_all_tasks_run_once_on_empty_database(gateway):
    assert [report.name for report in run_once(*ALL_TASKS)] == [task.name for task in ALL_TASKS]


def test_task_repeats_while_batches_are_full(gateway, rows):
    for _ in range(5):
        rows.job(rows.queue(), expires_in=-1)
    assert run_once(SmallExpirer) == [TaskReport("expirer", 5)]


def test_task_locked_by_another_process_is_skipped(other_gateway, rows):
    job = rows.job(rows.queue(), expires_in=-1)
    with other_gateway.transaction():
        assert try_task_lock(other_gateway, "expirer")
        assert run_once(Expirer) == [TaskReport("expirer", None)]
        assert rows.state_of(job) is JobState.PENDING
    assert run_once(Expirer) == [TaskReport("expirer", 1)]


def test_task_lock_does_not_block_other_tasks(other_gateway, rows):
    rows.job(rows.queue(), expires_in=-1)
    with other_gateway.transaction():
        assert try_task_lock(other_gateway, "promoter")
        assert run_once(Expirer) == [TaskReport("expirer", 1)]


def test_concurrent_runners_process_each_job_once(rows):
    queue = rows.queue()
    jobs = [rows.job(queue, expires_in=-1) for _ in range(40)]
    with running(SmallExpirer), running(SmallExpirer), running(SmallExpirer):
        wait_until(lambda: rows.one("select count(*) from pgbroker.job") == 0, "all jobs expired")
    assert rows.one("select array_agg(id order by id) from pgbroker.archived_job") == jobs


def test_woken_queue_is_notified_after_commit(rows, notified_queues):
    job = rows.job(rows.queue("letters"), JobState.SCHEDULED, due_in=-1)
    run_once(Promoter)
    assert notified_queues() == {"letters"}
    assert rows.state_of(job) is JobState.PENDING


class FailsToCommit(MaintenanceTask):
    name = "fails_to_commit"
    interval_seconds = 1
    reported: list[str] = []

    def tick(self, gateway, batch):
        gateway.connection.execute(
            "create temporary table twice (n int unique deferrable initially deferred) on commit drop"
        )
        gateway.connection.execute("insert into twice values (1), (1)")
        return TickResult(2, reports=(lambda: self.reported.append("done"),))


def test_reports_are_not_run_if_commit_fails(broker_database):
    with pytest.raises(psycopg.errors.UniqueViolation):
        run_once(FailsToCommit)
    assert FailsToCommit.reported == []


class OwnTransactions(MaintenanceTask):
    name = "own_transactions"
    interval_seconds = 1
    in_transaction = False

    def tick(self, gateway, batch):
        return TickResult(int(gateway.connection.info.transaction_status == TransactionStatus.IDLE))


def test_task_that_manages_its_own_transactions_runs_outside_one(broker_database):
    assert run_once(OwnTransactions) == [TaskReport("own_transactions", 1)]


def test_only_ticks_that_did_work_are_logged(rows, caplog):
    rows.job(rows.queue(), expires_in=-1)
    with caplog.at_level(logging.INFO, "django_pgbroker"):
        run_once(Expirer)
        run_once(Expirer)
    assert events(caplog) == ["maintenance.ran"]
    assert caplog.records[0].fields["moved"] == 1


class Broken(MaintenanceTask):
    """Fails until its table exists."""

    name = "broken"
    interval_seconds = 0.02

    def tick(self, gateway, batch):
        return TickResult(gateway.connection.execute("select n from pgbroker.made_later").fetchone()[0])


def test_failing_task_is_logged_once_and_others_continue(rows, caplog):
    with caplog.at_level(logging.INFO, "django_pgbroker"), running(Broken, Counter):
        wait_until(lambda: "maintenance.failed" in events(caplog), "the failure is logged")
        seen = len(Counter.ticks)
        wait_until(lambda: len(Counter.ticks) > seen + 20, "the other task continues")
        try:
            rows.run("create table pgbroker.made_later as select 0 as n")
            wait_until(lambda: "maintenance.recovered" in events(caplog), "the task recovers")
        finally:
            rows.run("drop table pgbroker.made_later")
    assert events(caplog)[:2] == ["maintenance.failed", "maintenance.recovered"]


class Buggy(MaintenanceTask):
    name = "buggy"
    interval_seconds = 0.02

    def tick(self, gateway, batch):
        raise ZeroDivisionError("a bug")


def test_task_exception_is_logged_with_traceback_and_runner_continues(broker_database, caplog):
    with running(Buggy, Counter):
        wait_until(lambda: "maintenance.failed" in events(caplog), "the failure is logged")
        seen = len(Counter.ticks)
        wait_until(lambda: len(Counter.ticks) > seen, "the other task continues")
    assert "ZeroDivisionError" in caplog.text


class Blocked(MaintenanceTask):
    """Waits for a lock on a queue row and records its batch sizes."""

    name = "blocked"
    interval_seconds = 0.02
    batch_size = 100

    def __init__(self) -> None:
        self.batches = type(self).batches = []

    def tick(self, gateway, batch):
        self.batches.append(batch)
        gateway.connection.execute("set local lock_timeout = '20ms'")
        gateway.connection.execute("select 1 from pgbroker.queue for update")
        return TickResult(0)


def test_lock_timeout_halves_batch_which_grows_back_slowly(other_gateway, rows):
    rows.queue()
    with ExitStack() as stack:
        with other_gateway.transaction():
            other_gateway.connection.execute("select 1 from pgbroker.queue for update")
            stack.enter_context(running(Blocked))
            wait_until(lambda: len(Blocked.batches) >= 2, "a second try")
        assert Blocked.batches[:2] == [100, 50]
        wait_until(lambda: Blocked.batches[-1] == 100, "the full batch is back")
    steps = [later - earlier for earlier, later in pairwise(Blocked.batches)]
    assert {step for step in steps if step > 0} == {5}


class NeverFinished(MaintenanceTask):
    name = "insatiable"
    interval_seconds = 1
    ticks = 0

    def tick(self, gateway, batch):
        type(self).ticks += 1
        return TickResult(batch, has_more=True)


def test_task_with_endless_work_does_not_starve_others(broker_database):
    with running(NeverFinished, Counter):
        wait_until(lambda: NeverFinished.ticks > 20, "it is at work")
        seen = len(Counter.ticks)
        wait_until(lambda: len(Counter.ticks) > seen, "the other task ticks")


def test_runner_reconnects_after_connection_loss(rows, caplog):
    with caplog.at_level(logging.INFO, "django_pgbroker"), running(Counter):
        wait_until(lambda: rows.one(BACKEND), "the runner is connected")
        rows.run(f"select pg_terminate_backend(pid, 5000) from ({BACKEND}) as victim")
        wait_until(lambda: "maintenance.database_back" in events(caplog), "the tasks resume")
    assert events(caplog) == ["maintenance.database_lost", "maintenance.database_back"]


@contextmanager
def database_closed(rows) -> Iterator[None]:
    """Reject new connections to the test database and terminate the runner's connection."""
    params = connections["default"].get_connection_params()
    keys = ("host", "port", "user", "password")
    options = {key: params[key] for key in keys if params.get(key)}
    name = params["dbname"]
    with psycopg.connect(**options, dbname="postgres", autocommit=True) as elsewhere:
        elsewhere.execute(f'alter database "{name}" allow_connections false')
        try:
            rows.run(f"select pg_terminate_backend(pid, 5000) from ({BACKEND}) as victim")
            yield
        finally:
            elsewhere.execute(f'alter database "{name}" allow_connections true')


def test_outage_is_logged_once_and_reconnects_back_off(rows, caplog, monkeypatch):
    tries, waits = [], []
    with caplog.at_level(logging.INFO, "django_pgbroker"), running(Counter) as runner:
        draw_wait = runner._reconnect.next_seconds
        wait = runner._stopping.wait
        monkeypatch.setattr(runner._stopping, "wait", lambda seconds: waits.append(seconds) or wait(seconds))

        def note_wait():
            tries.append(draw_wait())
            return tries[-1]

        monkeypatch.setattr(runner._reconnect, "next_seconds", note_wait)
        wait_until(lambda: rows.one(BACKEND), "the runner is connected")
        with database_closed(rows):
            wait_until(lambda: len(tries) >= 4, "several tries")
        wait_until(lambda: "maintenance.database_back" in events(caplog), "the tasks resume")
    assert events(caplog) == ["maintenance.database_lost", "maintenance.database_back"]
    assert set(tries) <= set(waits)
    assert tries[3] >= 0.4


def test_stop_interrupts_wait_for_next_tick(rows):
    class Rare(Counter):
        interval_seconds = 3600

    with running(Rare) as runner:
        wait_until(lambda: Rare.ticks, "the first tick")
    assert len(Rare.ticks) == 1
    wait_until(lambda: rows.one(BACKEND) is None, "the connection is closed")
    # The runner is still referenced, so the garbage collector can't have closed its connection.
    assert runner.join()


class Stuck(MaintenanceTask):
    name = "stuck"
    interval_seconds = 1

    def tick(self, gateway, batch):
        gateway.connection.execute("select pg_sleep(60)")
        return TickResult(0)


def test_stop_cancels_running_statement_without_logging_failure(rows, caplog):
    with running(Stuck):
        wait_until(lambda: rows.one(f"{BACKEND} and query like '%%pg_sleep%%' and state = 'active'"), "it sleeps")
    assert events(caplog) == []
