"""What a job leaves in a database session doesn't reach the next job."""

import asyncio
import gc
import os
import signal
import threading
from contextlib import suppress
from functools import partial

import psycopg
import pytest
from asgiref.sync import sync_to_async
from django.contrib.auth.models import Group
from django.db import OperationalError, close_old_connections, connection, connections, transaction
from django.db.backends.postgresql import base
from django.db.backends.signals import connection_created
from django.db.models.expressions import RawSQL
from psycopg.rows import dict_row

import django_pgbroker as broker
from django_pgbroker import JobState
from django_pgbroker.runtime.db.setting_changes import SettingChanges
from django_pgbroker.testing import run_jobs
from tests.maintenance.waiting import wait_until
from tests.pgbouncer.conftest import start_bouncer
from tests.worker.handlers import declare, gate
from tests.worker.timing import tolerate_late_heartbeats
from tests.worker.workers import QUICK, run_until_empty, start

__all__ = ["declare", "gate", "run_until_empty", "start", "start_bouncer", "tolerate_late_heartbeats"]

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
def configure(broker_database, monkeypatch, django_db_blocker):
    """Return a function that sets up an alias for the threads of a worker."""
    aliases = []

    def configure(alias="default", **keys):
        keys = {"ENGINE": "django.db.backends.postgresql", "CONN_MAX_AGE": 0, **keys}
        monkeypatch.setitem(connections.settings, alias, {**connection.settings_dict, **keys})
        aliases.append(alias)
        if alias != "default":
            with suppress(AttributeError):
                del connections[alias]

    configure()
    with django_db_blocker.unblock():
        yield configure
    for alias in set(aliases):
        if close_pool := getattr(connections.create_connection(alias), "close_pool", None):
            close_pool()
        if alias != "default":
            with suppress(AttributeError):
                del connections[alias]


def in_thread(declare, function):
    return declare()(function)


def in_event_loop(declare, function):
    async def handler():
        return await sync_to_async(function)()

    return declare()(handler)


def in_chunk(declare, function):
    def handler(jobs):
        for each in jobs:
            each.complete(function())

    return declare(chunk=2, arguments=dict)(handler)


def under_asyncio_run(declare, function):
    return declare()(lambda: asyncio.run(sync_to_async(function)()))


@pytest.fixture
def run(declare, configure, run_until_empty):
    """Return a function that runs functions as consecutive jobs in one slot, and returns their handles."""

    def run(*functions, executor=in_thread):
        handles = []
        for number, function in enumerate(functions):
            declared = executor(partial(declare, f"tests.step{number}", max_attempts=1), function)
            handles.append(declared.using(depends_on=after(handles)).enqueue())
        run_until_empty(concurrency=1)
        return handles

    return run


def after(handles):
    return [broker.Dependency(each, on_failure="release") for each in handles[-1:]]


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
        ("other", {"CONN_MAX_AGE": 60}),
    ],
    ids=["default", "second_alias", "role", "pool", "manual_commits", "custom_backend", "prepared", "persistent"],
)
def test_the_next_job_gets_a_clean_session(configure, run, alias, keys):
    configure(alias, **keys)

    def leave_and_fail():
        connections[alias].ensure_connection()
        connections[alias].connection.execute(LEAVE, prepare=False)
        connections[alias].commit()
        raise ValueError

    before, failed, after = run(lambda: query(STATE, alias), leave_and_fail, lambda: query(STATE, alias))

    assert failed.status() is JobState.DEAD
    assert after.result() == before.result()


@pytest.mark.parametrize(
    "lock",
    [
        lambda: query("select pg_advisory_lock(67)"),
        lambda: connection.cursor().callproc("pg_advisory_lock", [67]) and None,
        lambda: len([*Group.objects.annotate(locked=RawSQL("pg_try_advisory_lock(67)", [])).iterator()]),
        lambda: connection.connection.cursor(row_factory=dict_row).execute("select pg_advisory_lock(67)") and None,
    ],
    ids=["execute", "callproc", "iterator", "psycopg"],
)
def test_a_lock_is_released_without_reconnecting(run, settings, lock):
    settings.PGBROKER = {**settings.PGBROKER, "TENANCY": True}
    Group.objects.create(name="any")

    def read():
        return query(STATE) + query("select pg_backend_pid()")

    with broker.tenant("acme"):
        before, locked, after = run(read, lock, read)

    assert locked.status() is JobState.COMPLETED
    assert after.result() == before.result()


@pytest.mark.parametrize("end", [close_old_connections, lambda: query("begin", "other")], ids=["closed", "open"])
def test_a_pool_does_not_keep_the_session(configure, run, end):
    configure("other", OPTIONS=POOL)

    before, _, after = run(
        lambda: query(STATE, "other"), lambda: query(LEAVE, "other") or end(), lambda: query(STATE, "other")
    )

    assert after.result() == before.result()


def test_an_open_transaction_still_fails_the_job(run):
    [result] = run(lambda: query("begin"))
    assert result.status() is JobState.DEAD


def test_a_lost_connection_does_not_fail_a_finished_job(run):
    def lose_connection():
        with suppress(OperationalError):
            query("select pg_terminate_backend(pg_backend_pid())")

    results = run(lose_connection, lambda: query("select 1"))
    assert [each.status() for each in results] == [JobState.COMPLETED] * 2


def test_another_vendor_reconnects(configure, run, tmp_path):
    configure("other", ENGINE="django.db.backends.sqlite3", NAME=tmp_path / "db", OPTIONS={})
    results = run(*[lambda: query("create temp table mine (id)", "other")] * 2)
    assert all(each.status() is JobState.COMPLETED for each in results)


@pytest.mark.parametrize("executor", [in_thread, in_event_loop, in_chunk, under_asyncio_run])
@pytest.mark.parametrize("options", [{}, POOL], ids=["direct", "pool"])
def test_each_executor_starts_with_what_receivers_set(configure, run, executor, options):
    configure("other", OPTIONS=options)

    def set_up(connection, **_):
        if connection.alias == "other":
            connection.cursor().execute("set statement_timeout = '9s'; set shop.region = 'eu'")

    def read():
        return query(STATE, "other") + query("select current_setting('shop.region'), pg_backend_pid()", "other")

    connection_created.connect(set_up)
    before, _, after = run(read, lambda: query(f"set shop.region = 'us'; {LEAVE}", "other"), read, executor=executor)
    connection_created.disconnect(set_up)

    assert after.result() == before.result()
    assert (after.result()[0], after.result()[-2]) == ("9s", "eu")


def test_an_atomic_job_leaves_nothing(configure, declare, run_until_empty):
    spoil = declare("tests.spoil", atomic=True)(lambda: [*query(STATE), query(LEAVE.partition("set role")[0])])
    first, second = spoil.enqueue(), spoil.enqueue()
    run_until_empty(concurrency=1)
    assert second.result() == first.result()


def test_async_jobs_that_share_a_thread_keep_their_cursors_but_not_each_others_settings(
    configure, declare, run_until_empty, settings
):
    Group.objects.bulk_create(Group(name=name) for name in "abc")
    has_set, has_read = asyncio.Event(), asyncio.Event()
    read = sync_to_async(lambda: query("select current_setting('work_mem'), pg_backend_pid()"))

    @declare(max_attempts=1)
    async def first():
        rows = Group.objects.aiterator(chunk_size=1)
        await anext(rows)
        await sync_to_async(query)("set work_mem = '7MB'")
        own = await read()
        has_set.set()
        await has_read.wait()
        return [*own, len([each async for each in rows])]

    @declare(max_attempts=1)
    async def second():
        await has_set.wait()
        seen = await read()
        has_read.set()
        return seen

    handles = first.enqueue(), second.enqueue()
    settings.PGBROKER = {**settings.PGBROKER, "ASYNC_DATABASE_THREADS": 1}
    run_until_empty(concurrency=2)

    (own, process, rest), (seen, same_process) = (each.result() for each in handles)
    assert (own, rest, same_process) == ("7MB", 2, process)
    assert seen != "7MB"


@pytest.mark.parametrize("setup", ["direct", "pool", pytest.param("session pooler", marks=pytest.mark.slow)])
@pytest.mark.parametrize("is_async", [True, False], ids=["async", "asyncio.run"])
def test_jobs_that_take_turns_keep_their_own_settings(configure, declare, run_until_empty, *, request, setup, is_async):
    request.getfixturevalue("settings").PGBROKER = {**QUICK, "ASYNC_DATABASE_THREADS": 1}
    address = request.getfixturevalue("start_bouncer")(3, mode="session").database if "pooler" in setup else {}
    keys = {key: address[key] for key in ("HOST", "PORT") if address}
    configure("other", OPTIONS=POOL if setup == "pool" else {}, **keys)
    call, arrived = sync_to_async(partial(query, alias="other")), []
    read = "select current_setting('search_path'), coalesce(current_setting('shop.name', true), '')"

    async def work(name):
        if name:
            await call(f"SET search_path TO {name}; select set_config('shop.name', '{name}', false)")
        for step in (1, 2):
            arrived.append(name)
            while len(arrived) < 3 * step:
                await asyncio.sleep(0.01)
            found = await call(read)
        return found

    declared = declare("tests.work", max_attempts=1)(work if is_async else lambda name: asyncio.run(work(name)))
    handles = [declared.enqueue(name) for name in ("acme", "globex", "")]
    run_until_empty(concurrency=3)

    assert [each.result() for each in handles] == [["acme"] * 2, ["globex"] * 2, ['"$user", public', ""]]


@pytest.mark.parametrize(
    "options",
    [{}, {"server_side_binding": True}, {"server_side_binding": True, "prepare_threshold": 0}],
    ids=["client", "server", "prepared"],
)
@pytest.mark.parametrize(
    ("change", "params"),
    [
        ("/* tenant */ set search_path to acme", None),
        ("select set_config('work_mem', '7MB', true), set_config(%s, %s, false)", ["shop.name", "it's; 100%"]),
        ("select 1; -- The tenant's schema\nset search_path to acme", None),
        ("select use_tenant('acme')", None),
        ("""SELECT use_tenant("t"."name") FROM (SELECT 'acme' AS "name") "t" """, None),
        ("WITH t AS (SELECT 'acme' n) SELECT /* app */ USE_TENANT(n) FROM t", None),
        ("call enter_tenant('acme')", None),
        ("set session characteristics as transaction read only", None),
        ("set session_replication_role = replica; set seed = 0.5; set role pg_monitor", None),
        ("set time zone 'Asia/Tokyo'; set session authorization pg_monitor", None),
        ("select %s::text", ["Open the config; set port to 8080, as in set_config('port', '1', false)"]),
    ],
)
def test_an_async_job_keeps_any_setting(
    configure, declare, run_until_empty, *, request, settings, change, params, options
):
    if "prepare_threshold" in options and ";" in change:
        options = {**options, "prepare_threshold": 1}  # Several statements can't be prepared.
    settings.PGBROKER = {**QUICK, "ASYNC_DATABASE_THREADS": 1}
    configure("other", OPTIONS=options)
    body = "(name text) language sql as 'select set_config(''search_path'', name, false)'"
    query(f"create or replace procedure enter_tenant{body}")
    query(f"create or replace function use_tenant{body.replace(')', ') returns text', 1)}")
    request.addfinalizer(partial(query, "drop routine use_tenant, enter_tenant"))
    names = "search_path shop.name default_transaction_read_only session_replication_role TimeZone work_mem"
    columns = ", ".join(f"coalesce(current_setting('{name}', true), '')" for name in names.split())
    read = sync_to_async(partial(query, f"select session_user, current_user, {columns}", "other"))
    has_set, has_read = asyncio.Event(), asyncio.Event()

    @declare(max_attempts=1)
    async def first():
        clean = await read()
        await sync_to_async(lambda: connections["other"].cursor().execute(change, params))()
        own = await read()
        has_set.set()
        await has_read.wait()
        return [clean, own, await read(), await read()]

    @declare(max_attempts=1)
    async def second():
        await has_set.wait()
        seen = await read()
        has_read.set()
        return seen

    handles = first.enqueue(), second.enqueue()
    run_until_empty()

    (clean, own, *later), seen = (each.result() for each in handles)
    assert (later, seen) == ([own, own], clean)


def test_ordinary_queries_of_an_async_job_do_not_read_the_settings(configure, declare, run_until_empty, monkeypatch):
    reads = []
    monkeypatch.setattr(SettingChanges, "read", lambda *_: reads.append(1))
    follower = declare("tests.follower")(lambda: None)

    @declare(max_attempts=1)
    async def work():
        group = await Group.objects.acreate(name="any")
        await group.asave()
        await follower.aenqueue()
        return await Group.objects.filter(name__in=["any"], name__icontains="a").acount()

    handle = work.enqueue()
    run_until_empty()
    assert (handle.result(), reads) == (1, [])


def test_an_async_job_does_not_continue_without_a_setting_that_was_lost(configure, declare, run_until_empty):
    configure("other")

    @sync_to_async
    def set_and_lose_connection():
        query("set search_path to acme", "other")
        query(f"select pg_terminate_backend({connections['other'].connection.info.backend_pid}, 10000)")

    @declare(max_attempts=1)
    async def work(continues):
        await set_and_lose_connection()
        try:
            return continues and await sync_to_async(query)("show search_path", "other")
        except OperationalError:
            return "lost"

    handles = work.enqueue(continues=True), work.enqueue(continues=False)
    run_until_empty(concurrency=1)
    assert [each.result() for each in handles] == ["lost", False]


def test_an_async_job_keeps_a_committed_setting_without_autocommit(configure, declare, run_until_empty, settings):
    settings.PGBROKER = {**QUICK, "ASYNC_DATABASE_THREADS": 1}
    configure("other", AUTOCOMMIT=False)
    read = partial(query, "show search_path", "other")
    has_set, has_read = asyncio.Event(), asyncio.Event()

    @sync_to_async
    def set_twice():
        query("set search_path to acme", "other")
        connections["other"].commit()
        query("set search_path to never_committed", "other")

    @declare(max_attempts=1)
    async def first():
        await set_twice()
        has_set.set()
        await has_read.wait()
        return await sync_to_async(read)()

    @declare(max_attempts=1)
    async def second():
        await has_set.wait()
        seen = await sync_to_async(read)()
        has_read.set()
        return seen

    handles = first.enqueue(), second.enqueue()
    run_until_empty()
    assert [each.result() for each in handles] == [["acme"], ['"$user", public']]


def test_a_receiver_that_a_job_connects_runs_for_the_next_job(run):
    def set_up(connection, **_):
        connection.cursor().execute("set work_mem = '9MB'")

    def connect():
        connection_created.connect(set_up)
        query("select 1")

    *_, after = run(lambda: query("select 1"), lambda: query("select 1"), connect, lambda: query("show work_mem"))
    connection_created.disconnect(set_up)
    assert after.result() == ["9MB"]


def test_a_backend_sets_up_the_session_of_each_job(configure, run, monkeypatch):
    initialize = base.DatabaseWrapper.init_connection_state

    def init_connection_state(self):
        initialize(self)
        self.connection.execute("set work_mem = '9MB'")

    monkeypatch.setattr(base.DatabaseWrapper, "init_connection_state", init_connection_state)
    configure("other")
    results = run(*[lambda: query("select current_setting('work_mem'), pg_backend_pid()", "other")] * 3)
    assert [each.result() for each in results] == [["9MB", results[0].result()[1]]] * 3


def test_a_receiver_adds_its_execute_wrapper_once(run):
    def wrap(connection, **_):
        connection.execute_wrappers.append(lambda execute, *args: execute(*args))

    connection_created.connect(wrap)
    first, *_, last = run(*[lambda: query("select 1") and len(connection.execute_wrappers)] * 3)
    connection_created.disconnect(wrap)
    assert last.result() == first.result()


def test_an_unfinished_iterator_does_not_break_the_next_jobs_transaction(run):
    Group.objects.bulk_create(Group(name=name) for name in "abc")
    kept = []

    def abandon():
        kept.append(Group.objects.iterator(chunk_size=1))
        next(kept[0])

    @transaction.atomic
    def collect():
        Group.objects.count()
        kept.clear()
        gc.collect()
        return Group.objects.count()

    assert run(abandon, collect)[1].result() == 3


def test_a_backend_that_sets_up_its_login_gets_a_new_one(configure, run, monkeypatch):
    log_in = base.DatabaseWrapper.get_new_connection

    def get_new_connection(self, params):
        raw = log_in(self, params)
        raw.execute("set work_mem = '9MB'; commit")
        return raw

    monkeypatch.setattr(base.DatabaseWrapper, "get_new_connection", get_new_connection)
    configure("other")
    _, after = run(lambda: query("set work_mem = '7MB'", "other"), lambda: query("show work_mem", "other"))
    assert after.result() == ["9MB"]


@pytest.mark.slow
def test_a_pooler_in_session_mode_gives_a_clean_session(configure, run, start_bouncer):
    address = start_bouncer(3, mode="session").database
    configure("other", HOST=address["HOST"], PORT=address["PORT"], OPTIONS={"application_name": "shop"})

    def read():
        return query(STATE, "other") + query("show application_name", "other")

    before, _, after = run(read, lambda: query(LEAVE, "other"), read)
    assert after.result() == before.result()


def test_a_slow_reset_closes_the_connection(run):
    def leave_locked_table():
        query("create temp table mine ()")
        [schema] = query("select pg_my_temp_schema()::regnamespace::text")
        blocker.ensure_connection()
        blocker.connection.execute(f"begin; comment on table {schema}.mine is 'locked'")
        return query("select pg_backend_pid()")

    blocker = connections.create_connection("default")
    blocker.inc_thread_sharing()
    try:
        slow, after = run(leave_locked_table, lambda: query("select pg_backend_pid()"))
    finally:
        blocker.close()
    assert slow.result() != after.result()


@pytest.mark.parametrize("earlier_jobs", [0, 1])
def test_a_server_that_stalls_during_the_reset_does_not_hold_up_the_outcome(run, earlier_jobs):
    stopped = []

    def read():
        return query("select pg_backend_pid()")

    def stall():
        stopped.extend(read())
        os.kill(stopped[0], signal.SIGSTOP)

    if connection.settings_dict["HOST"][:1] != "/":
        pytest.skip("The server must be the tests' own.")
    resume = threading.Timer(30, lambda: os.kill(stopped[0], signal.SIGCONT))
    resume.start()
    try:
        *_, stalled, after = run(*[read] * earlier_jobs, stall, read)
    finally:
        resume.cancel()
        with suppress(ProcessLookupError):
            os.kill(stopped[0], signal.SIGCONT)
    assert stalled.status() is JobState.COMPLETED
    assert after.result() != stopped


def test_a_job_without_queries_causes_none(configure, run):
    configure("other", OPTIONS={"application_name": "watched"})
    last_query = "select query_start::text from pg_stat_activity where application_name = 'watched'"

    _, before, _, after = run(
        lambda: query("select 1", "other"), lambda: query(last_query), lambda: None, lambda: query(last_query)
    )

    assert after.result() == before.result()


def test_the_session_of_a_test_is_left_alone(broker_database, declare):
    query("create temp table mine ()")
    declare("tests.read")(lambda: query("select 1")).enqueue()
    run_jobs()
    assert query("select count(*) from mine") == [0]
    connection.close()


def test_an_inline_job_does_not_change_its_callers_settings(broker_database, declare, settings):
    settings.PGBROKER = {"INLINE": True}
    before = query("show search_path")
    declare("tests.spoil")(lambda: query("set search_path to acme")).enqueue()
    assert query("show search_path") == before


@pytest.mark.parametrize("options", [{}, POOL], ids=["plain", "pool"])
@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("row_factory", dict_row),
        ("cursor_factory", psycopg.RawCursor),
        ("read_only", True),
        ("isolation_level", psycopg.IsolationLevel.SERIALIZABLE),
        ("autocommit", False),
    ],
)
def test_the_drivers_attributes_do_not_reach_the_next_job(configure, declare, run_until_empty, *, options, name, value):
    configure(OPTIONS=options)

    @declare()
    def change():
        query("select 1")
        was_changed = getattr(connection.connection, name) == value
        setattr(connection.connection, name, value)
        return was_changed

    handles = [change.enqueue() for _ in range(2)]
    run_until_empty(concurrency=1)
    assert [each.result() for each in handles] == [False, False]


def test_a_lock_under_asyncio_run_ends_with_its_job(configure, declare, start):
    handle = under_asyncio_run(partial(declare, "tests.lock"), lambda: query("select pg_advisory_lock(67)")).enqueue()
    start(concurrency=1)
    wait_until(lambda: handle.status() is JobState.COMPLETED, "it completes")
    wait_until(lambda: query("select pg_try_advisory_xact_lock(67)") == [True], "the lock is free", seconds=20)
