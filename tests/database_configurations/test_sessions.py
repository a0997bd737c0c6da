"""Test the state of Django's connections between jobs, and unsupported configurations."""

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from types import SimpleNamespace

import psycopg
import pytest
from asgiref.sync import sync_to_async
from django.core.management import CommandError, call_command
from django.db import connection, connections
from django.db.backends.signals import connection_created

from django_pgbroker import JobState
from django_pgbroker.checks import check_settings
from django_pgbroker.models import ArchivedJob, Tenant
from django_pgbroker.operations.databases import is_same_database
from django_pgbroker.runtime.db.connections import open_connection
from tests.maintenance.waiting import wait_until
from tests.migrations.conftest import as_alias

pytestmark = pytest.mark.oldest


def query(statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchone()[0]


@pytest.fixture
def pool(broker_database, monkeypatch):
    """Give the threads of a worker a pool of one connection. This thread keeps its own."""
    options = {"pool": {"min_size": 1, "max_size": 1}}
    monkeypatch.setitem(connections.settings, "default", {**connection.settings_dict, "OPTIONS": options})
    yield
    connections.create_connection("default").close_pool()


def test_a_job_does_not_get_a_pooled_connection_that_the_server_has_closed(pool, declare, start, rows):
    backend = declare("tests.backend", max_attempts=1)(lambda: query("select pg_backend_pid()"))
    first = backend.enqueue()
    start(concurrency=1)
    wait_until(lambda: first.status().is_finished, "the first job finishes")
    rows.run("select pg_terminate_backend(%s::int, 60000)", first.result())

    second = backend.enqueue()

    wait_until(lambda: second.status().is_finished, "the second job finishes")
    assert second.result() != first.result()


@pytest.mark.parametrize(("own_limit", "limit"), [("0", "17s"), ("5min", "5min")])
def test_atomic_job_gets_idle_in_transaction_timeout(declare, run_until_empty, own_limit, limit):
    show = "show idle_in_transaction_session_timeout"

    def set_limit(connection, **_):
        connection.cursor().execute(f"set {show[5:]} = '{own_limit}'")

    connection_created.connect(set_limit)
    atomic, plain = (declare(f"tests.{n}", atomic=n == "a", timeout=7)(lambda: query(show)) for n in "ab")
    handles = [each.enqueue() for each in (plain, atomic, plain)]
    run_until_empty(concurrency=1)
    assert [each.result() for each in handles] == [own_limit, limit, own_limit]


@pytest.mark.parametrize("atomic", [False, True])
def test_sql_timeouts_do_not_reach_the_next_job(pool, declare, run_until_empty, atomic):
    @declare(statement_timeout=41, atomic=atomic)
    def limited():
        limit = query("show statement_timeout")
        if not atomic:
            connection.close()  # The connection returns to the pool with its limit.
        return limit

    @declare()
    def unlimited():
        return query("show statement_timeout")

    handles = [limited.enqueue(), unlimited.enqueue()]
    run_until_empty(concurrency=1)
    assert [handle.result() for handle in handles] == ["41s", "0"]


@pytest.mark.parametrize("kind", ["sync", "async", "asyncio.run"])
@pytest.mark.parametrize("is_pooled", [False, True])
def test_a_connection_that_became_read_only_is_replaced(request, declare, run_until_empty, is_pooled, kind):
    if is_pooled:
        request.getfixturevalue("pool")

    def write(ctx):
        if ctx.attempt == 1:
            query("select set_config('default_transaction_read_only', 'on', false)")
        Tenant.objects.create(name="written")

    async def write_async(ctx):
        await sync_to_async(write)(ctx)

    handler = {"sync": write, "async": write_async, "asyncio.run": lambda ctx: asyncio.run(write_async(ctx))}[kind]
    handle = declare("tests.write", max_attempts=2)(handler).enqueue()
    run_until_empty(concurrency=1)
    assert handle.status() is JobState.COMPLETED


def test_without_autocommit_a_job_that_does_not_commit_its_writes_fails(declare, run_until_empty, monkeypatch):
    @declare(max_attempts=1)
    def forgets():
        Tenant.objects.create(name="forgotten")

    forgets.enqueue()
    monkeypatch.setitem(connections.settings, "default", {**connection.settings_dict, "AUTOCOMMIT": False})
    run_until_empty()
    assert ArchivedJob.objects.get().error_class.endswith("OpenTransaction")


def test_action_waiting_for_lock_succeeds_under_repeatable_read(declare, other_gateway, rows, monkeypatch):
    handle = declare("tests.idle")(lambda: None).enqueue()
    monkeypatch.setitem(connection.settings_dict["OPTIONS"], "isolation_level", psycopg.IsolationLevel.REPEATABLE_READ)

    def cancel():
        with closing(connections["default"]):
            handle.cancel(actor="ada")

    with ThreadPoolExecutor(1) as thread:
        with other_gateway.transaction():
            other_gateway.connection.execute("update pgbroker.job set priority = 1")
            cancelled = thread.submit(cancel)
            wait_until(lambda: rows.one("select count(*) from pg_locks where not granted"), "the cancel waits")
        cancelled.result()
    assert handle.status() is JobState.CANCELLED


def test_a_backend_that_cannot_get_its_credentials_is_an_outage(broker_database, monkeypatch):
    def fail(self, params):
        raise TimeoutError("no token")

    with monkeypatch.context() as patch, pytest.raises(psycopg.OperationalError, match="no token"):  # noqa: PT012
        patch.setattr(type(connections["default"]), "get_new_connection", fail)
        open_connection("default", "test")


def test_aliases_with_different_services_are_different_databases(monkeypatch):
    for key, value in {"NAME": "", "OPTIONS": {"service": "shop"}}.items():
        monkeypatch.setitem(connection.settings_dict, key, value)
    with as_alias({**connection.settings_dict, "OPTIONS": {"service": "jobs"}}) as alias:
        assert not is_same_database("default", alias)


class OwnAppsOnly:
    def allow_migrate(self, db, app_label, **hints):
        return app_label == "shop"


def test_a_router_that_prevents_the_migrations_is_reported(settings):
    settings.DATABASE_ROUTERS = [OwnAppsOnly()]
    assert [each.id for each in check_settings(None)] == ["django_pgbroker.W006"]


def test_a_backend_on_psycopg2_is_refused(monkeypatch):
    monkeypatch.setattr(type(connections["default"]), "Database", SimpleNamespace(__name__="psycopg2"))
    [error] = check_settings(None)
    assert error.id == "django_pgbroker.E002"
    assert "psycopg2" in error.msg


@pytest.mark.parametrize(
    ("module", "name"), [("gevent.monkey", "is_anything_patched"), ("eventlet.patcher", "already_patched")]
)
def test_a_worker_refuses_green_threads(broker_database, monkeypatch, module, name):
    monkeypatch.setitem(sys.modules, module, SimpleNamespace(**{name: lambda: True}))
    with pytest.raises(CommandError, match=module.partition(".")[0]):
        call_command("pgbroker_worker", "--until-empty")
