"""With ``CONN_MAX_AGE = 0``, what a task leaves in a database session ends with the task."""

from contextlib import suppress

import pytest
from django.contrib.auth.models import Group
from django.db import OperationalError, close_old_connections, connection, connections
from django.db.models.expressions import RawSQL

import django_pgbroker as broker
from django_pgbroker import JobState
from django_pgbroker.testing import run_jobs
from tests.celery_broker.helpers import declare, job_of
from tests.worker.handlers import gate
from tests.worker.timing import tolerate_late_heartbeats
from tests.worker.workers import run_until_empty, start

__all__ = ["gate", "run_until_empty", "start", "tolerate_late_heartbeats"]

LEAVE = """
    set statement_timeout = '7s'; set time zone 'Asia/Tokyo'; select pg_advisory_lock(67); create temp table mine ();
    listen mine; prepare mine as select; declare mine cursor with hold for select; set role pg_monitor
"""

STATE = """
    select current_setting('statement_timeout'), current_setting('TimeZone'), current_user,
        to_regclass('pg_temp.mine')::text, array(select pg_listening_channels()),
        array(select name from pg_prepared_statements where from_sql),
        array(select name from pg_cursors where name = 'mine'),
        (select count(*) from pg_locks where locktype = 'advisory' and objid = 67 and pid = pg_backend_pid())
"""

POOL = {"pool": {"min_size": 1, "max_size": 1}}


def query(statement, alias="default"):
    with connections[alias].cursor() as cursor:
        cursor.execute(statement)
        return list(cursor.fetchone()) if cursor.description else None


@pytest.fixture
def configure(app, monkeypatch, django_db_blocker):
    """Return a function that sets up an alias for the threads of a worker."""
    aliases = []

    def configure(alias="default", **keys):
        keys = {"ENGINE": "django.db.backends.postgresql", "CONN_MAX_AGE": 0, **keys}
        monkeypatch.setitem(connections.settings, alias, {**connection.settings_dict, **keys})
        aliases.append(alias)

    configure()
    with django_db_blocker.unblock():
        yield configure
    for alias in set(aliases):
        if close_pool := getattr(connections.create_connection(alias), "close_pool", None):
            close_pool()
        if alias != "default":
            with suppress(AttributeError):
                del connections[alias]


@pytest.fixture
def run(app, configure, run_until_empty):
    """Return a function that runs functions as consecutive tasks in one thread, and returns their results."""

    def run(*functions):
        tasks = [declare(app, name=f"shop.t{n}")(lambda each=each: each()) for n, each in enumerate(functions)]
        results = [each.delay() for each in tasks]
        run_until_empty(concurrency=1)
        return results

    return run


@pytest.mark.parametrize(
    ("alias", "keys"),
    [
        ("default", {}),
        ("other", {}),
        ("other", {"OPTIONS": {"assume_role": "pg_database_owner"}, "TIME_ZONE": "Europe/Oslo"}),
        ("other", {"OPTIONS": POOL, "TIME_ZONE": "Europe/Oslo"}),
        ("other", {"AUTOCOMMIT": False}),
        ("other", {"ENGINE": "example_project.backend"}),
        ("other", {"OPTIONS": {**POOL, "prepare_threshold": 0}}),
    ],
    ids=["default", "second_alias", "role", "pool", "manual_commits", "custom_backend", "prepared"],
)
def test_the_next_task_gets_a_clean_session(configure, run, alias, keys):
    configure(alias, **keys)

    def leave_and_fail():
        connections[alias].ensure_connection()
        connections[alias].connection.execute(LEAVE, prepare=False)
        connections[alias].commit()
        raise ValueError

    before, failed, after = run(lambda: query(STATE, alias), leave_and_fail, lambda: query(STATE, alias))

    assert isinstance(failed.result, ValueError)
    assert after.get(timeout=5) == before.get(timeout=5)


@pytest.mark.parametrize(
    "lock",
    [
        lambda: query("select pg_advisory_lock(67)"),
        lambda: connection.cursor().callproc("pg_advisory_lock", [67]) and None,
        lambda: len([*Group.objects.annotate(locked=RawSQL("pg_try_advisory_lock(67)", [])).iterator()]),
    ],
    ids=["execute", "callproc", "iterator"],
)
def test_a_lock_is_released_without_reconnecting(run, settings, lock):
    settings.PGBROKER = {**settings.PGBROKER, "TENANCY": True}
    Group.objects.create(name="any")

    def read():
        return query(STATE) + query("select pg_backend_pid()")

    with broker.tenant("acme"):
        before, locked, after = run(read, lock, read)

    assert locked.successful()
    assert after.get(timeout=5) == before.get(timeout=5)


@pytest.mark.parametrize("end", [close_old_connections, lambda: query("begin", "other")], ids=["closed", "open"])
def test_a_pool_does_not_keep_the_session(configure, run, end):
    configure("other", OPTIONS=POOL)

    before, _, after = run(
        lambda: query(STATE, "other"), lambda: query(LEAVE, "other") or end(), lambda: query(STATE, "other")
    )

    assert after.get(timeout=5) == before.get(timeout=5)


def test_an_open_transaction_still_fails_the_job(run):
    [result] = run(lambda: query("begin"))
    assert job_of(result).status() is JobState.DEAD


def test_a_lost_connection_does_not_fail_a_finished_task(run):
    def lose_connection():
        with suppress(OperationalError):
            query("select pg_terminate_backend(pg_backend_pid())")

    results = run(lose_connection, lambda: query("select 1"))
    assert [job_of(each).status() for each in results] == [JobState.COMPLETED] * 2


def test_another_vendor_reconnects(configure, run, tmp_path):
    configure("other", ENGINE="django.db.backends.sqlite3", NAME=tmp_path / "db", OPTIONS={})
    results = run(*[lambda: query("create temp table mine (id)", "other")] * 2)
    assert all(each.successful() for each in results)


def test_a_persistent_connection_keeps_its_session(configure, run):
    configure(CONN_MAX_AGE=60)
    _, after = run(lambda: query("set statement_timeout = '7s'"), lambda: query("show statement_timeout"))
    assert after.get(timeout=5) == ["7s"]


def test_a_task_without_queries_causes_none(configure, run):
    configure("other", OPTIONS={"application_name": "watched"})
    last_query = "select query_start::text from pg_stat_activity where application_name = 'watched'"

    _, before, _, after = run(
        lambda: query("select 1", "other"), lambda: query(last_query), lambda: None, lambda: query(last_query)
    )

    assert after.get(timeout=5) == before.get(timeout=5)


def test_the_session_of_a_test_is_left_alone(app):
    query("create temp table mine ()")
    declare(app, name="shop.read")(lambda: query("select 1")).delay()
    run_jobs()
    assert query("select count(*) from mine") == [0]
    connection.close()
