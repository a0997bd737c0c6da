"""The private names of Django, asgiref and psycopg that the package uses. A failure here means that one has changed."""

import asyncio
import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context

import psycopg
import pytest
from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django.core.mail.backends.locmem import EmailBackend
from django.db import connection, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.sqlite3.base import DatabaseWrapper as SQLiteWrapper
from django.test import Client, override_settings

from django_pgbroker.runtime import django_internals as internals
from django_pgbroker.runtime.db.bounded_connection import BoundedConnection
from django_pgbroker.runtime.db.connections import open_connection
from django_pgbroker.store.gateway import _has_standard_cursor, read_results
from django_pgbroker.testing.savepoints import simulate_autocommit
from django_pgbroker.worker.handlers import hygiene
from tests.worker_processes.processes import PROJECT


@pytest.fixture
def pooled(transactional_db, monkeypatch):
    settings = {**connection.settings_dict, "OPTIONS": {"pool": {"min_size": 1, "max_size": 1}}}
    wrapper = type(connections["default"])(settings, "pooled")
    monkeypatch.setattr(connections, "all", lambda: [wrapper])
    yield wrapper
    monkeypatch.undo()
    wrapper.close()
    wrapper.close_pool()


def test_tests_are_running_only_in_the_test_environment(monkeypatch):
    assert internals.are_tests_running()
    monkeypatch.delattr("django.test.utils._TestState.saved_data")
    with override_settings(DEBUG=False):
        EmailBackend()
        Client()
        assert not internals.are_tests_running()


PROJECT_TESTS = """
import multiprocessing, os
from urllib.request import ProxyHandler, build_opener
from django.http import HttpResponse
from django.test import LiveServerTestCase, SimpleTestCase
from django.urls import path
from django_pgbroker.runtime.django_internals import are_tests_running

SECRET_KEY, ROOT_URLCONF, STATIC_URL = "secret", __name__, "/static/"
urlpatterns = [path("", lambda request: HttpResponse(str(are_tests_running())))]
multiprocessing.set_start_method(os.environ["START_METHOD"], force=True)

class Simple(SimpleTestCase):
    def test(self):
        assert are_tests_running() and multiprocessing.parent_process()

class Live(LiveServerTestCase):
    databases = set()

    def test(self):
        assert build_opener(ProxyHandler({})).open(self.live_server_url).read() == b"True"
"""


@pytest.mark.slow
@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_tests_are_running_in_parallel_processes_and_live_servers(tmp_path, method):
    (tmp_path / "project.py").write_text(PROJECT_TESTS)
    environment = {
        **os.environ,
        "START_METHOD": method,
        "DJANGO_SETTINGS_MODULE": "project",
        "PYTHONPATH": str(tmp_path),
    }
    command = [sys.executable, "-m", "django", "test", "project", "--parallel", "2"]
    result = subprocess.run(command, cwd=PROJECT, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    assert "Ran 2 tests" in result.stderr


def test_atomic_blocks_show_which_belongs_to_the_test_case(db):
    with transaction.atomic():
        assert [internals.is_test_case_block(each) for each in internals.atomic_blocks(connection)] == [True, False]


def test_only_the_outermost_block_commits(transactional_db):
    with transaction.atomic():
        assert internals.commits_on_exit(connection)
        with transaction.atomic(savepoint=False):
            assert not internals.commits_on_exit(connection)
    transaction.set_autocommit(False)
    try:
        with transaction.atomic():
            assert not internals.commits_on_exit(connection)
    finally:
        transaction.rollback()
        transaction.set_autocommit(True)


def test_commit_callbacks_are_djangos_own_list(transactional_db):
    with transaction.atomic(), transaction.atomic():
        transaction.on_commit(pytest.fail)
        callbacks, savepoints = internals.commit_callbacks(connection), internals.savepoint_ids(connection)
        assert (callbacks, len(savepoints)) == ([(savepoints, pytest.fail, False)], 1)
        callbacks.clear()
    assert internals.commit_callbacks(connection) is not callbacks


def test_connection_pools_are_djangos_own_dictionary(pooled):
    assert "pooled" not in internals.connection_pools(pooled)
    pool = pooled.pool
    assert internals.connection_pools(pooled).pop("pooled") is pool
    assert pooled.pool is not pool


def test_a_pool_calls_the_added_check(pooled, monkeypatch):
    checked = []
    monkeypatch.setattr(hygiene, "_check_pooled", lambda *args: checked.append(args[-1]))
    hygiene.check_pooled_connections()
    pooled.ensure_connection()
    assert checked == [pooled.connection]


def test_simulated_autocommit_replaces_every_transaction_command(db):
    calls = []
    with connection.cursor() as cursor:
        cursor.execute("create temporary table numbers (number int)")
        with simulate_autocommit(connections["default"]):
            for number in (1, 2):
                with transaction.atomic(durable=True):
                    cursor.execute("insert into numbers values (%s)", [number])
                    transaction.on_commit(lambda number=number: calls.append(number))
                    transaction.set_rollback(number == 2)
        assert (calls, cursor.execute("select * from numbers").fetchall()) == ([1], [(1,)])
        assert cursor.execute("select pg_current_xact_id_if_assigned()").fetchone() != (None,)
    assert callable(SQLiteWrapper._start_transaction_under_autocommit)


def test_a_replaced_cursor_method_is_noticed():
    wrapper = SQLiteWrapper({})
    assert _has_standard_cursor(wrapper)
    wrapper._cursor = lambda: "replaced"
    assert (BaseDatabaseWrapper.cursor(wrapper), _has_standard_cursor(wrapper)) == ("replaced", False)


def test_sync_to_async_uses_the_assigned_thread():
    def find_thread():
        hygiene.enter_sync_context(context)
        return asyncio.run(sync_to_async(threading.current_thread)())

    context = ThreadSensitiveContext()
    with ThreadPoolExecutor(1) as thread:
        hygiene.assign_sync_thread(context, thread)
        assert Context().run(find_thread) is thread.submit(threading.current_thread).result()


def test_internal_connection_waits_through_its_override(db):
    with open_connection("default", "test") as raw:
        assert isinstance(raw, BoundedConnection)
        raw.pgconn.send_query(b"select 7")
        assert read_results(raw)[0].get_value(0, 0) == b"7"
        raw.silence_seconds = 0
        with pytest.raises(psycopg.OperationalError):
            raw.execute("select pg_sleep(1)")


def test_backend_connects_through_its_database_attribute(db, monkeypatch):
    opened = []

    class Recording(psycopg.Connection):
        @classmethod
        def connect(cls, *args, **options):
            opened.append(cls)
            return super().connect(*args, **options)

    with monkeypatch.context() as patch:
        patch.setitem(connection.settings_dict, "OPTIONS", {"pool": {"connection_class": Recording}})
        open_connection("default", "test").close()
    assert opened == [Recording]


def test_the_test_runner_marks_a_serialized_database():
    from inspect import getsource

    from django.db.backends.base.creation import BaseDatabaseCreation
    from django.test.utils import setup_databases

    assert "._test_serialized_contents = " in getsource(setup_databases) + getsource(BaseDatabaseCreation)
