"""A job behaves the same inside a test's transaction as with real commits, and leaves the test's connection intact."""

import asyncio
from contextlib import suppress

import psycopg
import pytest
from django.db import DataError, IntegrityError, OperationalError, close_old_connections, connection, transaction
from django.db.transaction import TransactionManagementError
from django.utils import timezone, translation

from django_pgbroker import JobState, job, pause_queue
from django_pgbroker.runtime import names
from django_pgbroker.testing import run_jobs
from django_pgbroker.worker.handlers.hygiene import OpenTransaction
from example_project.documents.models import Batch
from tests.testing.support import both_kinds, query, write, written

pytestmark = pytest.mark.oldest


@both_kinds
@pytest.mark.parametrize("atomic", [False, True])
@pytest.mark.parametrize(
    ("fail", "error"), [(lambda: write(None), IntegrityError), (lambda: query("select 1/0"), DataError)]
)
def test_a_database_error_undoes_only_what_a_worker_would_undo(atomic, fail, error):
    write("test")
    handle = job("t.fail", atomic=atomic, max_attempts=1)(lambda: [write("job"), fail()]).enqueue()

    with pytest.raises(error):
        run_jobs()

    assert written() == (["test"] if atomic else ["test", "job"])
    assert handle.status() is JobState.DEAD


@both_kinds
def test_a_handler_can_continue_after_a_database_error():
    @job("t.recover")
    def recover():
        with suppress(IntegrityError):
            write(None)
        write("recovered")
        return [each.folder for each in Batch.objects.iterator()]

    handle = recover.enqueue()
    run_jobs()

    assert handle.result() == ["recovered"]


@both_kinds
def test_on_commit_callbacks_run_when_the_handler_commits():
    @job("t.commit")
    def commit():
        transaction.on_commit(lambda: write("at once"))
        with transaction.atomic(durable=True):
            transaction.on_commit(lambda: write("committed"))
            write("inside")
        with suppress(KeyError), transaction.atomic():
            transaction.on_commit(lambda: write("never"))
            write("rolled back")
            raise KeyError

    commit.enqueue()
    job("t.atomic", atomic=True)(lambda: [transaction.on_commit(lambda: write("last")), write("atomic")]).enqueue()
    run_jobs()

    assert written() == ["at once", "inside", "committed", "atomic", "last"]


def test_the_tests_own_callbacks_are_left_alone(db, django_capture_on_commit_callbacks):
    job("t.write", atomic=True)(write).enqueue("job")

    with django_capture_on_commit_callbacks(execute=True):
        transaction.on_commit(lambda: write("test"))
        run_jobs()
        assert written() == ["job"]

    assert written() == ["job", "test"]


@both_kinds
def test_select_for_update_needs_a_transaction():
    job("t.lock")(lambda: len(Batch.objects.select_for_update())).enqueue()

    with pytest.raises(TransactionManagementError):
        run_jobs()


@both_kinds
def test_an_open_transaction_fails_the_job():
    write("test")
    job("t.open")(lambda: [transaction.atomic().__enter__(), write("job")]).enqueue()

    with pytest.raises(OpenTransaction):
        run_jobs()

    assert written() == ["test"]


@both_kinds
def test_a_handler_can_close_connections():
    job("t.close")(lambda: [close_old_connections(), write("job"), connection.close()]).enqueue()

    run_jobs()

    assert written() == ["job"]


def test_a_handler_cannot_commit_the_tests_transaction(db):
    before = query("select txid_current()")
    job("t.commit")(query).enqueue("COMMIT")

    with pytest.raises(TransactionManagementError, match="TransactionTestCase"):
        run_jobs()

    assert query("select txid_current()") == before


def test_an_error_on_the_raw_connection_leaves_the_test_usable(db):
    write("test")
    job("t.raw")(lambda: connection.connection.execute("select 1/0")).enqueue()

    with pytest.raises(psycopg.DataError):
        run_jobs()

    assert written() == ["test"]


def test_an_atomic_job_runs_under_repeatable_read(transactional_db):
    with transaction.atomic():
        query("set transaction isolation level repeatable read")
        write("test")
        atomic = job("t.write", atomic=True)(write)
        run_jobs()  # Registers the name in this snapshot.
        atomic.enqueue("job")
        run_jobs()
        assert written() == ["test", "job"]
        transaction.set_rollback(True)

    assert written() == []


@both_kinds
def test_settings_do_not_leak():
    @job("t.set", atomic=True, timeout=60, lock_timeout=40)
    def change():
        query("set enable_sort = off; set local enable_seqscan = off")
        timezone.activate("Asia/Tokyo")
        return translation.get_language()

    handle = change.enqueue()
    query("set jit = on; set work_mem = '7MB'")
    before = set(query("select name, setting from pg_settings"))
    with translation.override("de"):
        run_jobs()
        assert translation.get_language() == "de"

    assert before <= set(query("select name, setting from pg_settings"))
    assert (handle.result(), timezone.get_current_timezone_name()) == ("en-us", "UTC")


@both_kinds
def test_statement_timeout_applies():
    job("t.slow", statement_timeout=0.2)(query).enqueue("select pg_sleep(60)")

    with pytest.raises(OperationalError):
        run_jobs()

    assert query("show statement_timeout") == [("0",)]


@both_kinds
def test_async_code_sees_the_tests_data():
    async def count():
        return await Batch.objects.acount()

    write("test")
    handles = [job("t.async")(count).enqueue(), job("t.loop")(lambda: asyncio.run(count())).enqueue()]
    run_jobs()

    assert [each.result() for each in handles] == [1, 1]


def test_new_names_need_no_second_connection(db, monkeypatch):
    child = job("t.child")(write)
    job("t.parent", queue="other")(lambda: child.using(queue="new", tenant="new").enqueue("child").id).enqueue()
    pause_queue("default", actor="test")
    monkeypatch.delattr(names, "call_on_second_connection")

    run_jobs()

    assert written() == ["child"]
