"""Large values reach a worker and return, even if that takes longer than a poll cycle may."""

import time
from contextlib import closing
from datetime import timedelta
from types import SimpleNamespace

import psycopg
import pytest
from django.db import connection
from django.utils import timezone

from django_pgbroker import JobState, chain
from django_pgbroker.models import ArchivedJob, Execution, Job
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store import claim as store
from django_pgbroker.store import sessions
from django_pgbroker.store.acknowledge import send_upload_results
from django_pgbroker.testing import run_jobs
from django_pgbroker.worker import connections as worker_connections
from django_pgbroker.worker import cycle, transfers
from django_pgbroker.worker.fetching import fetcher
from django_pgbroker.worker.handlers import parent_results
from django_pgbroker.worker.health import LOOP_LIMIT_SECONDS
from tests.fault_injection.proxy import Proxy
from tests.fixtures.worker_logs import CONNECTION_ERRORS
from tests.large_values.values import make_random
from tests.maintenance.waiting import wait_until


@pytest.fixture
def slow_down(broker_database, gateway):
    """Send the connections that open from now on through a slow proxy."""
    direct, proxies = dict(connection.settings_dict), []

    def slow_down(bytes_per_second):
        proxies.append(Proxy(direct, bytes_per_second))
        connection.settings_dict.update(HOST="127.0.0.1", PORT=str(proxies[0].port))

    yield slow_down
    connection.settings_dict.update(HOST=direct["HOST"], PORT=direct["PORT"])
    connection.close()
    for proxy in proxies:
        proxy.close()


def echo_through_slow_network(declare, slow_down, start, gateway, *, size, bytes_per_second):
    # keep= makes the poll cycle lock its jobs before it acknowledges them.
    echo, text = declare("tests.echo")(lambda text: text), make_random(size)
    declare("tests.brief", keep="failures")(lambda: None)
    handles = [echo.using(queue="first").enqueue(text), echo.using(queue="second").enqueue("small")]
    slow_down(bytes_per_second)
    running = start("first,second")

    def is_done():
        sessions.terminate_frozen_sessions(gateway, 10)
        assert running.worker.health.liveness_failure() is None
        return not Job.objects.exists()

    wait_until(is_done, "the jobs finish", seconds=60 + 3 * size / bytes_per_second)
    assert (running.drain(), running.is_killed.is_set()) == (0, False)
    assert [each.result() for each in handles] == [text, "small"]
    assert ArchivedJob.objects.filter(state=JobState.COMPLETED, attempt=1).count() == 2


@pytest.mark.slow
@pytest.mark.expects_errors(*CONNECTION_ERRORS)  # On a busy machine, any statement can exceed these limits.
def test_a_transfer_can_exceed_the_limits_of_a_poll_cycle(declare, slow_down, start, gateway, monkeypatch):
    def open_with_short_limits(alias, role, **_):
        opened = open_gateway(alias, role, statement_timeout="1s", transaction_timeout="2s")
        opened.set_response_timeout(5)
        return opened

    monkeypatch.setattr(worker_connections, "open_gateway", open_with_short_limits)
    monkeypatch.setattr(sessions, "FROZEN_SECONDS", 2.0)
    echo_through_slow_network(declare, slow_down, start, gateway, size=12_000_000, bytes_per_second=3_000_000)


def test_the_response_to_an_upload_can_take_longer(declare, start, monkeypatch):
    def upload_slowly(gateway, results):
        send_upload_results(gateway, results)
        gateway.set_response_timeout(0)
        gateway.connection.execute("select pg_sleep(0.5)").fetchall()
        gateway.set_response_timeout(60)

    monkeypatch.setattr(cycle, "send_upload_results", upload_slowly)
    handle = declare("tests.work")(lambda: "x" * 5_000_000).enqueue()

    running = start(until_empty=True)
    running.join()

    assert len(handle.result()) == 5_000_000
    assert running.worker.session.gateway.connection.uploads_until <= time.monotonic()


@pytest.mark.drill
def test_a_transfer_can_outlast_a_lease_and_the_watchdog(declare, slow_down, start, gateway):
    size = 16_000_000
    speed = size / (LOOP_LIMIT_SECONDS + 10)
    echo_through_slow_network(declare, slow_down, start, gateway, size=size, bytes_per_second=speed)


def test_all_claims_of_a_cycle_are_renewed_while_arguments_load(declare, start, monkeypatch):
    tracked = []

    def load(*arguments):
        wait_until(lambda: workers, "the test has the worker")
        worker = workers[0].worker
        tracked.append((len(worker._state.in_flight.claims), worker.health.allowed_seconds))
        return store.load_large_arguments(*arguments)

    monkeypatch.setattr(fetcher, "load_large_arguments", load)
    work, workers = declare("tests.work")(lambda text: None), []
    for queue in ("first", "second"):
        work.using(queue=queue).enqueue(make_random(100_000))

    workers.append(start("first,second", until_empty=True))
    workers[0].join()

    assert tracked[0] == (2, LOOP_LIMIT_SECONDS + sessions.TRANSFER_SECONDS)


@pytest.mark.expects_errors(*CONNECTION_ERRORS)
def test_a_failed_load_releases_the_claims_of_all_queues(declare, run_until_empty, monkeypatch):
    def fail_once(*_):
        monkeypatch.setattr(fetcher, "load_large_arguments", store.load_large_arguments)
        raise psycopg.OperationalError

    monkeypatch.setattr(fetcher, "load_large_arguments", fail_once)
    work = declare("tests.work")(lambda text: None)
    for queue in ("first", "second"):
        work.using(queue=queue).enqueue(make_random(100_000))

    run_until_empty("first,second")

    assert ArchivedJob.objects.filter(state=JobState.COMPLETED, attempt=1).count() == Execution.objects.count() == 2


def test_an_upload_leaves_nothing_behind_in_a_tests_transaction(db, declare):
    repeat = declare("tests.work")(lambda size: "x" * size or None)
    with closing(connection.cursor()) as cursor:
        cursor.execute("set local statement_timeout = '77s'")
        for size in (1_000_000, 0):
            handle = repeat.enqueue(size)
            run_jobs()
            assert handle.result() == ("x" * size or None)
        assert cursor.execute("show statement_timeout").fetchone() == ("77s",)


def test_a_slow_transfer_does_not_make_jobs_overdue(declare, start, gate, settings, monkeypatch):
    def load(*arguments):
        connection.cursor().execute("update pgbroker.job set started_at = now() - interval '1 hour'")
        clock.now += 3_600
        wait_until(lambda: not Job.objects.filter(started_at__lt=timezone.now() - timedelta(minutes=30)), "it moves")
        moved.append(Job.objects.count())
        connection.close()
        return store.load_large_arguments(*arguments)

    settings.PGBROKER = {"HEARTBEAT_SECONDS": 0.5}
    clock, moved = SimpleNamespace(now=0.0, monotonic=lambda: clock.now), []
    monkeypatch.setattr(transfers, "time", clock)
    monkeypatch.setattr(fetcher, "load_large_arguments", load)
    work = declare("tests.work")(lambda text: gate.wait())
    work.enqueue("")
    start()
    gate.wait_until_arrived()
    work.enqueue(make_random(100_000))
    gate.wait_until_arrived()

    assert moved == [2]


def test_a_jobs_statement_timeout_does_not_apply_to_reading_results(declare, run_until_empty, monkeypatch):
    def read_timeout():
        return connection.cursor().execute("show statement_timeout").fetchone()[0]

    seen, find = [], parent_results.find_parent_results
    monkeypatch.setattr(
        parent_results, "find_parent_results", lambda *a, **k: seen.append(read_timeout()) or find(*a, **k)
    )
    first = declare("tests.first")(lambda: 7)
    second = declare("tests.second", statement_timeout=41)(lambda ctx: seen.extend([len(ctx.results), read_timeout()]))
    chain(first.s(), second.s()).enqueue()

    run_until_empty()

    assert seen == ["0", 1, "41s"]
