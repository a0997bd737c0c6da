"""Atomic jobs whose handler ends the transaction, and atomic jobs under stricter isolation levels."""

from contextlib import suppress

import psycopg
import pytest
from django.db import DatabaseError, close_old_connections, connection, transaction

from django_pgbroker import JobState
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.store.leases import expire_extended_leases, reclaim_jobs
from tests.maintenance.waiting import wait_until
from tests.worker.test_atomic import book, booked, ledger, outcomes

__all__ = ["booked", "ledger"]

pytestmark = pytest.mark.oldest


def run(statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)


def reconnect():
    connection.close()
    connection.connect()


ENDINGS = {
    "commit": lambda: run("commit"),
    "rollback": lambda: run("rollback"),
    "commit and chain": lambda: run("commit and chain"),
    "rollback and chain": lambda: run("rollback and chain"),
    "end and begin": lambda: run("end; begin"),
    "driver commit": lambda: connection.connection.commit(),  # noqa: PLW0108 - The connection is opened later.
    "close": close_old_connections,
    "reconnect": reconnect,
}


def fail(ctx):
    raise ValueError


def fail_in_sql(ctx):
    run("select 1 / 0")


def write_quietly(ctx):
    with suppress(Exception):
        book(ctx, 2)


@pytest.mark.parametrize("then", [lambda ctx: None, write_quietly, fail, fail_in_sql])
def test_a_handler_that_ends_its_transaction_is_not_retried(declare, run_until_empty, rows, then):
    @declare(atomic=True)
    def pay(ctx, ending):
        book(ctx)
        ENDINGS[ending]()
        then(ctx)

    @declare(atomic=True)
    def healthy(ctx):
        book(ctx)

    # A failed transaction hides a chained rollback. Nothing was committed, so the retry is safe.
    endings = [each for each in ENDINGS if (each, then) != ("rollback and chain", fail_in_sql)]
    handles = {each: (pay.enqueue(ending=each), healthy.enqueue()) for each in endings}
    run_until_empty(concurrency=1)

    for ending, (broken, following) in handles.items():
        assert (broken.status(), outcomes(broken)) == (JobState.DEAD, [Outcome.FAILED]), ending
        assert ArchivedJob.objects.get(id=broken.id).error_class.endswith("TransactionEnded"), ending
        assert outcomes(following) == [Outcome.COMPLETED], ending
    assert rows.one("select count(*) from atomic_ledger where amount = 2") == 0


def test_a_timeout_after_a_commit_is_not_retried(declare, run_until_empty, booked, prompt_interrupts):
    @declare(atomic=True, timeout=1)
    def pay(ctx):
        book(ctx)
        run("commit and chain")
        run("select pg_sleep(60)")

    handle = pay.enqueue()
    run_until_empty()
    assert (handle.status(), booked(), len(outcomes(handle))) == (JobState.DEAD, 1, 1)


def test_savepoints_and_settings_do_not_count_as_ending_transaction(declare, run_until_empty, booked):
    @declare(atomic=True)
    def pay(ctx):
        run("set transaction isolation level serializable")
        run("reset all")
        with suppress(DatabaseError), transaction.atomic():
            run("select 1 / 0")
        book(ctx)
        if ctx.attempt == 1:
            run("select 1 / 0")

    handle = pay.enqueue()
    run_until_empty()
    assert (booked(), outcomes(handle)) == (1, [Outcome.FAILED, Outcome.COMPLETED])


@pytest.fixture
def heartbeats(settings, tolerate_late_heartbeats, rows, monkeypatch):
    """Return a function that waits until the worker has renewed its leases."""
    monkeypatch.setattr("django_pgbroker.worker.handlers.atomic._uses_snapshot", set())
    settings.PGBROKER = {**settings.PGBROKER, "HEARTBEAT_SECONDS": 0.5}

    def wait():
        for _ in range(2):
            before = rows.one("select heartbeat_at from pgbroker.worker")
            wait_until(
                lambda before=before: rows.one("select heartbeat_at from pgbroker.worker") > before, "a heartbeat"
            )

    return wait


@pytest.fixture(params=["REPEATABLE_READ", "SERIALIZABLE"])
def isolated(request, monkeypatch, broker_database):
    monkeypatch.setitem(connection.settings_dict["OPTIONS"], "isolation_level", psycopg.IsolationLevel[request.param])


def test_jobs_that_outlast_a_heartbeat_complete(isolated, heartbeats, declare, start, gate, rows, booked):  # noqa: PLR0917
    def wait_for_progress(ctx, done):
        ctx.progress(done, stage="paying")
        with psycopg.connect(rows.gateway.connection.info.dsn, autocommit=True) as other:
            query = "select from pgbroker.job_progress where job_id = %s and done = %s"
            wait_until(lambda: other.execute(query, [ctx.id, done]).rowcount, "the progress is stored")

    @declare(atomic=True, max_attempts=1, timeout=120)
    def pay(ctx):
        wait_for_progress(ctx, 1)
        ctx.run_step("book", book, ctx)
        wait_for_progress(ctx, 2)
        gate.wait()
        ctx.save_cursor(7)
        return ctx.cursor

    handles = [pay.enqueue() for _ in range(3)]
    worker = start(concurrency=3)
    gate.wait_until_arrived(3)
    heartbeats()
    gate.open()
    wait_until(lambda: not Job.objects.exists(), "they have finished")
    worker.drain()

    assert [(outcomes(each), each.result()) for each in handles] == [([Outcome.COMPLETED], 7)] * 3
    assert booked() == 3
    assert [each.progress["done"] for each in ArchivedJob.objects.all()] == [2] * 3
    assert rows.one("select (select count(*) from pgbroker.job_progress) + count(*) from pgbroker.job_step") == 0


def test_handler_raising_isolation_level_is_rerun_without_using_attempt(heartbeats, declare, run_until_empty, booked):
    @declare(atomic=True, max_attempts=1)
    def pay(ctx):
        run("set transaction isolation level repeatable read")
        book(ctx)
        heartbeats()

    handle = pay.enqueue()
    run_until_empty()
    assert (booked(), outcomes(handle)) == (1, [Outcome.INTERRUPTED, Outcome.COMPLETED])


@pytest.fixture
def waiting(isolated, declare, start, gate, settings):
    """An atomic job that has written and is paused, in a worker with rare heartbeats and no listener."""
    settings.PGBROKER = {**settings.PGBROKER, "LEASE_SECONDS": 600, "HEARTBEAT_SECONDS": 200, "LISTEN": False}

    @declare(atomic=True, timeout=3600)
    def pay(ctx):
        book(ctx)
        gate.wait()

    handle = pay.enqueue()
    start(concurrency=1)
    gate.wait_until_arrived()
    return handle


def test_the_job_of_a_silent_worker_is_reclaimed_on_time_and_fenced(waiting, gate, rows, booked):
    assert expire_extended_leases(rows.gateway, 600) == 0
    with rows.gateway.transaction():
        rows.run("update pgbroker.worker set heartbeat_at = now() - interval '601 s'")
        assert expire_extended_leases(rows.gateway, 600) == 1
        assert [job.id for job in reclaim_jobs(rows.gateway, batch=10)] == [waiting.id]
    gate.open()
    wait_until(lambda: waiting.status() is JobState.COMPLETED, "it has run again")
    assert (booked(), outcomes(waiting)) == (1, [Outcome.LOST, Outcome.COMPLETED])


def test_cancel_rolls_back_atomic_job(waiting, gate, booked):
    waiting.cancel(actor="ada")
    gate.open()
    wait_until(lambda: waiting.status() is JobState.CANCELLED, "it has ended")
    assert booked() == 0
