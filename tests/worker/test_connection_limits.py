"""Test how many connections a worker holds, and what happens when the server has none left."""

import asyncio
import threading
import time
from collections import Counter
from contextlib import nullcontext
from dataclasses import replace
from datetime import timedelta
from functools import wraps
from queue import SimpleQueue
from secrets import token_hex
from unittest.mock import Mock

import psycopg
import pytest
from django.db import connection, transaction
from django.db.backends.postgresql.base import DatabaseWrapper

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import Execution, Job, Queue, Worker
from django_pgbroker.runtime.db import notifier
from django_pgbroker.runtime.db.listener import Listener
from django_pgbroker.service.assembly import WorkerService
from django_pgbroker.worker import recovery
from django_pgbroker.worker.connection_budget import fit_connections
from django_pgbroker.worker.handlers import hygiene, logins
from django_pgbroker.worker.options import WorkerOptions, parse_queues
from django_pgbroker.worker.shutdown import RECYCLED
from django_pgbroker.worker.worker import Worker as RunningWorker
from tests.fixtures.schedules import Schedules
from tests.maintenance.waiting import wait_until
from tests.row_level_security.roles import run_sql

pytestmark = pytest.mark.slow

QUICK = {"POLL_MAX_SECONDS": 0.1, "HEARTBEAT_SECONDS": 0.5, "LEASE_SECONDS": 120, "REINDEX_HOUR": None}


class Opened:
    """Counts the connections of all other threads. The server's own count lags behind a disconnect."""

    def __init__(self):
        self.peak = self.refusals = 0
        #: The application names that the server has no connection for.
        self.refused = ()
        #: The connections that were open whenever the scheduler connected.
        self.beside_scheduler = set()
        self._all = []

    @property
    def names(self):
        return sorted(name for name, each in self._all if not each.closed)

    def connect(self, wrapper, params, connect):
        if threading.current_thread() is threading.main_thread():
            return connect(wrapper, params)
        name = [*params.get("application_name", "").split(), "handler", "handler"][1]
        if name in self.refused:
            self.refusals += 1
            raise psycopg.OperationalError('connection failed: FATAL:  too many connections for role "shop"')
        if name == "handler" and threading.current_thread().name == "pgbroker-maintenance":
            self.beside_scheduler.update(self.names)
        opened = connect(wrapper, params)
        self._all.append((name, opened))
        self.peak = max(self.peak, len(self.names))
        return opened


@pytest.fixture
def opened(monkeypatch, settings, broker_database, tolerate_late_heartbeats):
    settings.PGBROKER = QUICK
    counter, connect = Opened(), DatabaseWrapper.get_new_connection
    counted = wraps(connect)(lambda *args: counter.connect(*args, connect))
    monkeypatch.setattr(DatabaseWrapper, "get_new_connection", counted)
    return counter


@pytest.fixture
def start_maintained(opened, gate):
    """Return a function that starts a worker with maintenance, as ``pgbroker_worker`` does."""
    started = []

    def start(**more):
        options = WorkerOptions(parse_queues("default"), types=("tests.*",), **more)
        service = WorkerService(RunningWorker(fit_connections(options, with_maintenance=True)))
        started.append((service.worker, threading.Thread(target=service.run, args=[nullcontext()], daemon=True)))
        started[-1][1].start()
        wait_until(lambda: service.runner.readiness_failure() is None, "the worker has connected")
        return service

    yield start
    gate.open()
    for worker, thread in started:
        worker.stopping.request_drain()
        thread.join(60)


def wait_for_heartbeat():
    wait_until(Worker.objects.exists, "the worker has registered")
    before = Worker.objects.get().heartbeat_at
    wait_until(lambda: Worker.objects.get().heartbeat_at > before, "a heartbeat arrives")


def test_idle_worker_falls_to_three_connections_and_still_runs_jobs(
    declare, opened, start_maintained, gate, monkeypatch
):
    monkeypatch.setattr(hygiene, "IDLE_SECONDS", 0.2)

    @declare()
    def in_a_thread():
        asyncio.run(Queue.objects.acount())
        Queue.objects.count()
        gate.wait()

    @declare()
    async def on_a_loop():
        await Queue.objects.acount()

    start_maintained()
    for _ in range(2):
        in_a_thread.enqueue_many([{}] * 3)
        on_a_loop.enqueue()
        gate.wait_until_arrived(3)
        wait_until(lambda: opened.peak >= 7, "each thread has a connection")
        gate.open()
        wait_until(lambda: not Job.objects.exists(), "the jobs finish")
        wait_until(lambda: opened.names == ["listener", "maintenance", "worker"], "three connections are left")
        wait_for_heartbeat()
    assert set(Execution.objects.values_list("outcome", flat=True)) == {Outcome.COMPLETED}


def test_max_connections_holds_with_hooks_schedules_enqueues_and_a_restart(
    declare, opened, start_maintained, rows, monkeypatch
):
    monkeypatch.setattr(notifier, "IDLE_SECONDS_IN_TESTS", 60)
    hooks = []

    @declare(max_attempts=1, on_dead=lambda failure: hooks.append(Queue.objects.count()))
    def child():
        Queue.objects.count()
        raise ValueError

    @declare()
    def parent():
        with transaction.atomic():
            child.enqueue()

    notifier.notify_workers("default", "default")  # As a schedule does while the worker is starting.
    notifier.flush_notifications(60)
    start_maintained(max_connections=6)
    wait_for_heartbeat()
    schedules = Schedules(rows)
    at = schedules.now.replace(microsecond=0) + timedelta(seconds=2)
    schedules.add("once", at, job="tests.parent", at=at)
    for count in (21, 41):
        parent.enqueue_many([{}] * 20)
        wait_until(lambda count=count: len(hooks) >= count and not Job.objects.exists(), "all jobs have run")
        rows.run(
            "select pg_terminate_backend(pid, 60000) from pg_stat_activity"
            " where datname = current_database() and application_name like 'pgbroker listener%%'"
        )
        wait_for_heartbeat()
    assert 5 <= opened.peak <= 6
    assert "announcer" not in opened.names
    assert opened.beside_scheduler & {"worker", "maintenance"} == {"worker"}
    notifier.close_notifier(60)


def test_shared_connection_still_delivers_notifications(declare, opened, start_maintained, settings):
    settings.PGBROKER = {**QUICK, "POLL_MIN_SECONDS": 60, "POLL_MAX_SECONDS": 3600}
    quick = declare("tests.quick")(lambda: None)
    start_maintained(max_connections=4)
    for _ in range(2):
        wait_for_heartbeat()
        handle = quick.enqueue()
        wait_until(lambda handle=handle: handle.status() is JobState.COMPLETED, "the job runs", seconds=30)
    assert opened.peak <= 4


def cut(rows, role):
    rows.run(
        "select pg_terminate_backend(pid, 60000) from pg_stat_activity"
        " where datname = current_database() and application_name like %s",
        f"pgbroker {role} %",
    )


def wait_for_renewal():
    running = Job.objects.filter(state=JobState.RUNNING)
    expires_at = running.get().lease_expires_at
    wait_until(lambda: running.get().lease_expires_at > expires_at, "the lease is renewed")


@pytest.mark.parametrize("role", ["worker", "listener"])
def test_new_worker_without_both_connections_keeps_none_and_logs_once(
    declare, opened, start, caplog, monkeypatch, *, role
):
    monkeypatch.setattr(recovery, "_REPEAT_SECONDS", 0)
    opened.refused = (role,)
    handle = declare("tests.quick", max_attempts=1)(lambda: None).enqueue()
    start()
    wait_until(lambda: opened.refusals >= 3 and not opened.names, "it has tried three times")
    assert (handle.status(), Worker.objects.count()) == (JobState.PENDING, 0)
    assert caplog.text.count("worker.database_lost") == 1
    opened.refused = ()
    wait_until(lambda: handle.status() is JobState.COMPLETED, "the job completes")


def test_worker_that_loses_its_shared_connection_continues_on_the_other(declare, opened, start, gate, rows, *, caplog):
    calls = []
    once = declare("tests.once", at_most_once=True)(lambda number: calls.append(number))  # noqa: PLW0108
    first = declare("tests.gated", max_attempts=1)(gate.wait).enqueue()
    start(concurrency=4)
    gate.wait_until_arrived()
    opened.refused = ("listener",)
    cut(rows, "listener")
    wait_until(lambda: opened.refusals, "it is refused")
    wait_for_renewal()
    # Their starts are recorded by another thread, which races with the poll cycles and the heartbeats.
    once.enqueue_many([{"number": number} for number in range(300)])
    wait_until(lambda: Job.objects.count() == 1, "the other jobs finish")
    gate.open()
    wait_until(lambda: first.status() is JobState.COMPLETED, "the first job completes")
    assert sorted(calls) == list(range(300))
    assert (caplog.text.count("listener.lost"), caplog.text.count("worker.database_lost")) == (1, 0)
    opened.refused = ()
    wait_until(lambda: "listener" in opened.names, "it listens again")


def test_worker_that_loses_its_poll_connection_finishes_its_job_and_takes_no_other(declare, opened, start, gate, rows):
    gated = declare("tests.gated", max_attempts=1)(gate.wait)
    first = gated.enqueue()
    start(concurrency=2)
    gate.wait_until_arrived()
    opened.refused = ("worker",)
    cut(rows, "worker")
    wait_until(lambda: opened.refusals, "it is refused")
    wait_for_renewal()
    second = gated.enqueue()
    gate.open()
    wait_until(lambda: first.status() is JobState.COMPLETED, "the outcome is recorded")
    assert second.status() is JobState.PENDING
    opened.refused = ()
    wait_until(lambda: second.status() is JobState.COMPLETED, "the next job completes")


def test_slow_statement_on_the_shared_connection_yields_to_a_renewal(declare, opened, start, gate, settings):
    settings.PGBROKER = {**QUICK, "LEASE_SECONDS": 8}
    handle = declare("tests.gated", max_attempts=1)(gate.wait).enqueue()
    worker = start().worker
    gate.wait_until_arrived()
    with worker.session.connections.borrow() as gateway:
        gateway.connection.execute(
            "set statement_timeout = 0; set client_connection_check_interval = 100", prepare=False
        )
        gateway.set_response_timeout(60)
        with pytest.raises(psycopg.OperationalError):
            gateway.connection.execute("select pg_sleep(30)")
    wait_for_renewal()
    gate.open()
    wait_until(lambda: handle.status() is JobState.COMPLETED, "the job completes")


def test_notifications_arrive_during_and_after_heavy_use_of_the_shared_connection(opened, rows):
    listener, received = Listener("default", "busy"), SimpleQueue()
    listener.listen("busy", received.put)
    try:
        assert received.get(timeout=60) is None
        for number in range(50):
            with listener.borrow() as gateway:
                gateway.connection.execute("select 1")
            rows.run("select pg_notify('busy', %s)", str(number))
        assert [int(received.get(timeout=60)) for _ in range(50)] == list(range(50))
    finally:
        listener.stop()
        listener.thread.join(60)


def test_maintenance_runs_on_the_shared_connection_of_a_full_server(declare, opened, start_maintained, rows):
    opened.refused = ("maintenance",)
    declare("tests.quick")(lambda: None)
    schedules = Schedules(rows)
    at = schedules.now.replace(microsecond=0) + timedelta(seconds=1)
    schedules.add("once", at, job="tests.quick", at=at)
    start_maintained()
    wait_until(Execution.objects.exists, "the scheduled job has run")
    assert opened.refusals


def test_worker_whose_election_fails_says_so_and_runs_maintenance(
    declare, opened, start_maintained, caplog, monkeypatch
):
    refused = Mock(side_effect=psycopg.errors.InsufficientPrivilege("permission denied"))
    monkeypatch.setattr("django_pgbroker.maintenance.election.try_maintenance_lease", refused)
    declare("tests.quick")(lambda: None)
    start_maintained()
    wait_until(lambda: refused.call_count > 1, "it has tried again")
    assert "maintenance" in opened.names
    assert caplog.text.count("maintenance.election_failed") == 1


def test_two_workers_run_maintenance_and_another_takes_over(declare, opened, start_maintained):
    declare("tests.quick")(lambda: None)
    services = [start_maintained() for _ in range(4)]
    wait_until(lambda: Counter(opened.names) == {"worker": 4, "listener": 4, "maintenance": 2}, "two are elected")
    for service in services[:2]:
        service.worker.stopping.request_drain()
    wait_until(lambda: Counter(opened.names) == {"worker": 2, "listener": 2, "maintenance": 2}, "the others take over")
    declare("tests.new", on_dead=lambda failure: None)(lambda: None)
    start_maintained()
    wait_until(lambda: opened.names.count("maintenance") == 3, "a worker with other job types runs it too")


def test_query_log_is_reset_between_jobs_with_debug(declare, run_until_empty, settings):
    settings.DEBUG = True

    @declare()
    def query():
        Queue.objects.count()
        return len(connection.queries)

    handles = [query.enqueue() for _ in range(3)]
    run_until_empty(concurrency=1)
    assert [handle.result() for handle in handles] == [1, 1, 1]


@pytest.fixture
def refuse_logins(rows, monkeypatch):
    """Return a function that makes the server refuse or accept the logins of handlers, which use their own role."""
    monkeypatch.setattr(logins, "REST_SECONDS", 0.01)
    name, connect = f"pgbroker_{token_hex(6)}", DatabaseWrapper.get_new_connection
    rows.run(f"create role {name} superuser login")

    @wraps(connect)
    def connect_as_role(wrapper, params):
        is_handler = "application_name" not in params and threading.current_thread() is not threading.main_thread()
        return connect(wrapper, {**params, "user": name} if is_handler else params)

    monkeypatch.setattr(DatabaseWrapper, "get_new_connection", connect_as_role)
    yield lambda refuses: rows.run(f"alter role {name} {'nologin' if refuses else 'login'}")
    rows.run(f"drop role {name}")


def test_a_failed_login_uses_an_attempt_unless_it_is_the_last(declare, refuse_logins, start, caplog):
    count = declare("tests.count", max_attempts=2)(Queue.objects.all().count)
    start(concurrency=1)
    wait_until(Worker.objects.exists, "the worker has started")
    refuse_logins(True)

    handle = count.enqueue()
    wait_until(lambda: "job.connection_unavailable" in caplog.text, "the second attempt waits")
    refuse_logins(False)

    wait_until(lambda: handle.status().is_finished, "the job finishes")
    outcomes = Execution.objects.order_by("attempt").values_list("outcome", flat=True)
    assert [*outcomes] == [Outcome.FAILED, Outcome.COMPLETED]


def test_jobs_that_wait_do_not_count_towards_max_jobs(declare, refuse_logins, start):
    count = declare("tests.count", max_attempts=1)(lambda: Queue.objects.count())  # noqa: PLW0108
    running = start(concurrency=1, max_jobs=2)
    wait_until(Worker.objects.exists, "the worker has started")
    refuse_logins(True)

    handles = [count.enqueue() for _ in range(2)]
    wait_until(lambda: Job.objects.filter(state=JobState.RUNNING).exists(), "a job is claimed")
    before = run_sql("select last_value from pgbroker.lease_token_seq")[0][0]
    wait_until(lambda: run_sql("select last_value from pgbroker.lease_token_seq")[0][0] > before + (3 << 20), "claims")
    refuse_logins(False)

    assert running.join() == RECYCLED
    assert {handle.status() for handle in handles} == {JobState.COMPLETED}


def test_a_slot_with_a_connection_keeps_running_jobs_on_a_full_server(declare, opened, start, gate):
    @declare(max_attempts=1)
    def count():
        Queue.objects.count()
        gate.wait()

    handles = [count.enqueue()]
    start(concurrency=2)
    gate.wait_until_arrived()
    opened.refused = ("handler",)
    handles += [count.enqueue() for _ in range(20)]
    wait_until(lambda: opened.refusals, "the other slot is refused")
    gate.open()
    wait_until(lambda: all(each.status() is JobState.COMPLETED for each in handles), "the jobs complete")


@pytest.mark.parametrize("is_async", [False, True])
def test_a_slow_login_does_not_count_towards_the_timeout(declare, start, opened, monkeypatch, is_async):
    async def acount():
        await Queue.objects.acount()

    count = declare("tests.count", max_attempts=1, timeout=2)(acount if is_async else Queue.objects.all().count)
    start(concurrency=1)
    wait_for_heartbeat()
    connect = opened.connect
    monkeypatch.setattr(opened, "connect", lambda *args: time.sleep(2.5) or connect(*args))
    handle = count.enqueue()
    wait_until(lambda: handle.status().is_finished, "the job finishes")
    assert handle.status() is JobState.COMPLETED


def test_a_worker_changes_its_queues_although_the_server_has_no_other_connection(declare, opened, start, monkeypatch):
    handle = declare("tests.other", queue="other")(lambda: None).enqueue()
    worker = start().worker
    wait_for_heartbeat()
    connect = opened.connect

    def refuse_another(*args):
        opened.refused = ("handler",) if "worker" in opened.names else ()
        return connect(*args)

    monkeypatch.setattr(opened, "connect", refuse_another)
    worker.change_options(replace(worker.options, queues=parse_queues("default,other")))

    wait_until(lambda: handle.status() is JobState.COMPLETED, "the new queue is served")
    assert opened.refusals
