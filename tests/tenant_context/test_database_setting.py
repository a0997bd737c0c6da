"""Every way to run a query sees the active tenant, and no later query does."""

from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from itertools import islice, product

import psycopg
import pytest
from django.contrib.auth.models import Group
from django.core.signals import request_started
from django.db import DatabaseError, DataError, NotSupportedError, connection, connections, transaction
from django.test.utils import CaptureQueriesContext
from psycopg import sql

from django_pgbroker import tenant
from django_pgbroker.jit import without_jit
from django_pgbroker.models import Job
from django_pgbroker.runtime.db import tenant_cursors
from tests.known_bugs.test_unsafe_names import HOSTILE
from tests.pgbouncer.conftest import start_bouncer
from tests.row_level_security.roles import run_sql
from tests.tenant_context.conftest import SETTING, read_setting

__all__ = ["start_bouncer"]

pytestmark = pytest.mark.oldest

OPTIONS = {
    "default": {},
    "server binding": {"server_side_binding": True, "prepare_threshold": 0},
    "pool": {"pool": {"min_size": 1, "max_size": 1}},
    "pgbouncer": {},
    "pgbouncer, server binding": {"server_side_binding": True},
}


@pytest.fixture(params=OPTIONS)
def wrapper(request):
    original = connections["default"]
    options = {**original.settings_dict["OPTIONS"], **OPTIONS[request.param]}
    database = {**original.settings_dict, "CONN_MAX_AGE": 0, "OPTIONS": options}
    if "pgbouncer" in request.param:  # With one server, each transaction gets what the previous one has left.
        bouncer = request.getfixturevalue("start_bouncer")(1)
        database |= {key: bouncer.database[key] for key in ("HOST", "PORT")}
    connections["default"] = own = type(original)(database)
    own.ensure_connection()
    yield own
    own.close()
    own.close_pool()
    connections["default"] = original


def read_in_every_way(wrapper):
    raw = wrapper.connection
    with wrapper.cursor() as cursor:
        for query, params in [(SETTING, None), (f"{SETTING}, %s::int", [1]), (f"{SETTING}, '%%'", {})]:
            yield lambda query=query, params=params: cursor.execute(query, params).fetchone()[0]
        yield lambda: cursor.execute(sql.SQL(SETTING)).fetchone()[0]
        yield lambda: raw.execute(SETTING).fetchone()[0]
        yield lambda: [*cursor.stream(SETTING)].pop()[0]

        def called():
            cursor.callproc("current_setting", ["pgbroker.tenant", True])
            return cursor.fetchone()[0]

        def copied():
            with cursor.copy(f"copy ({SETTING}) to stdout") as copy:
                return [*copy.rows()].pop()[0]

        def many():
            cursor.cursor.executemany(f"{SETTING}, %s::int", [[1], [2]], returning=True)
            return cursor.fetchone()[0]

        def named():
            with wrapper.chunked_cursor() as chunked:
                chunked.execute(SETTING)
                return chunked.fetchone()[0]

        def named_by_psycopg():
            with raw.cursor(name="own", withhold=True) as own:
                return own.execute(SETTING).fetchone()[0]

        def pipelined():
            with raw.pipeline():
                raw.execute("select 1")
                result = raw.execute(SETTING)
            return result.fetchone()[0]

        yield from (called, copied, many, named, named_by_psycopg, pipelined)


@pytest.mark.parametrize("block", [nullcontext, transaction.atomic])
def test_each_query_has_the_active_tenant_only(wrapper, block):
    with block():
        for read in read_in_every_way(wrapper):
            for name in HOSTILE:
                with tenant(name):
                    assert read() == name
                assert read() == ""


def test_tenant_is_never_set_at_session_level(wrapper):
    with tenant("acme"):
        for read in read_in_every_way(wrapper):
            read()
            assert psycopg.Cursor(wrapper.connection).execute(SETTING).fetchone() == ("",)
        wrapper.close()
        assert read_setting(wrapper) == "acme"


def test_savepoint_rollback_does_not_restore_earlier_tenant(wrapper):
    with transaction.atomic():
        with tenant("acme"):
            read_setting()
        with suppress(DataError), tenant("globex"), transaction.atomic():
            wrapper.cursor().execute("select 1 / 0")
        assert read_setting() == ""


BOTH = "select current_setting('pgbroker.tenant') || current_setting('pgbroker.tenants')"


@pytest.fixture
def left_over(wrapper):
    """An earlier user of the session has left tenants in it."""
    psycopg.Cursor(wrapper.connection).execute(
        "set pgbroker.tenant = 'acme'; set pgbroker.tenants = '*'", prepare=False
    )


def raw_transaction():
    return connection.connection.transaction()


@pytest.mark.parametrize("block", [nullcontext, transaction.atomic, raw_transaction])
def test_a_query_without_a_tenant_ignores_the_sessions_values(wrapper, left_over, block):
    for read in read_in_every_way(wrapper):
        with block():
            assert read() == ""
    with block():
        assert wrapper.cursor().execute(BOTH).fetchone() == ("",)


def test_a_rollback_to_a_savepoint_does_not_restore_the_sessions_values(wrapper, left_over):
    with transaction.atomic():
        with transaction.atomic():
            wrapper.cursor().execute("set local pgbroker.tenant = 'globex'")
            transaction.set_rollback(True)
        assert wrapper.cursor().execute(BOTH).fetchone() == ("",)


@pytest.mark.parametrize(
    ("query", "params"),
    [("SET LOCAL pgbroker.tenant = 'globex'", None), ("select set_config(%s, 'globex', true)", ["pgbroker.tenant"])],
)
def test_a_transaction_can_set_its_tenant_with_sql(wrapper, left_over, query, params):
    with transaction.atomic():
        wrapper.cursor().execute(query, params)
        assert wrapper.cursor().execute(BOTH).fetchone() == ("globex",)
    with transaction.atomic():
        assert read_setting() == ""


def test_a_procedure_without_a_tenant_can_commit(wrapper, left_over):
    with wrapper.cursor() as cursor:
        cursor.execute("create temporary table seen (tenants text)")
        cursor.execute(f"do $$ begin commit; insert into seen {BOTH}; end $$")
        assert cursor.execute("select * from seen").fetchall() == [("",)]


def test_an_unknown_command_that_refuses_transactions_still_works(wrapper, monkeypatch):
    monkeypatch.setattr(tenant_cursors, "reads_no_rows", lambda text: False)
    assert wrapper.cursor().execute("vacuum pg_am").statusmessage == "VACUUM"


@pytest.mark.parametrize("scope", [nullcontext, partial(tenant, "acme")])
def test_statements_that_control_or_refuse_transactions_still_work(wrapper, scope):
    with scope(), wrapper.cursor() as cursor:
        cursor.execute("create temporary table numbers (n int)")
        cursor.execute("/* nightly */ VACUUM numbers; /*controller='cron'*/")
        cursor.execute("create index concurrently on numbers (n)")
        cursor.execute("create index concurrently on numbers (n) where n::text not in (';', $a$;$a$); -- ;")
        cursor.execute("begin")
        cursor.execute("set transaction isolation level serializable")
        assert cursor.execute("insert into numbers values (1), (2)").rowcount == 2
        cursor.execute("rollback")
        assert cursor.execute("select count(*) from numbers").fetchone() == (0,)


def test_nothing_is_sent_without_tenancy(wrapper, settings):
    settings.PGBROKER = {}
    with tenant("acme"):
        assert read_setting() == ""


@pytest.fixture
def functions(wrapper):
    """A function and a trigger that set a tenant, and a view that shows it to a query without a function call."""
    wrapper.connection.execute(
        f"""
        create function pg_temp.act_as(is_local bool) returns text
            return set_config('pgbroker.tenant', 'globex', is_local);
        create function pg_temp.on_write() returns trigger language plpgsql
            as 'begin perform pg_temp.act_as(false); return null; end';
        create temporary table triggering as select 1 as n;
        create trigger acts after update on triggering execute function pg_temp.on_write();
        create temporary view seen as {BOTH}
    """,
        prepare=False,
    )


def read_last(text):
    """Run several statements, and return the value of the last. Only the caller's statements may have results."""
    cursor = connection.connection.execute(text, prepare=False)
    for _ in range(text.count(";")):
        assert cursor.nextset()
    [value] = cursor.fetchone()
    assert not cursor.nextset()
    return value


def read_seen():
    return run_sql("select * from seen")[0][0]


@contextmanager
def sql_transaction(begin="begin"):
    run_sql(begin)
    yield
    run_sql("commit")


@contextmanager
def begun_by_a_wrapper():
    with transaction.atomic(), CaptureQueriesContext(connection), without_jit(connection):
        yield


@contextmanager
def begun_by_psycopg():
    with transaction.atomic(), raw_transaction():
        yield


@contextmanager
def ending_with_a_rollback():
    with transaction.atomic():
        yield
        transaction.savepoint_rollback(connection.savepoint())


@contextmanager
def without_autocommit(inner=nullcontext):
    transaction.set_autocommit(False)
    with inner():
        yield
    transaction.commit()
    transaction.set_autocommit(True)


BLOCKS = [
    nullcontext, transaction.atomic, raw_transaction, sql_transaction, begun_by_a_wrapper, begun_by_psycopg,
    ending_with_a_rollback, without_autocommit, partial(without_autocommit, raw_transaction),
]  # fmt: skip


@pytest.mark.parametrize(
    "query",
    [
        "set pgbroker.tenants = '*'",
        "select set_config('pgbroker.tenants', '*', false)",
        "select pg_temp.act_as /* count */ (false)",
        "select pg_temp.act_as -- count\n(false)",
        'select * from pg_temp."act_as"(false)',
        "do 'begin perform pg_temp.act_as(false); end'",
        "update triggering set n = 2",
    ],
)
def test_a_value_for_the_session_reaches_no_later_transaction(functions, query):
    for setting, reading, scope in product(BLOCKS, BLOCKS, [nullcontext, partial(tenant, "acme")]):
        assert read_seen() == ""
        with scope(), setting():
            run_sql(query)
        with reading():
            assert read_seen() == "", (setting, reading, scope)


@pytest.mark.parametrize("block", BLOCKS)
def test_set_without_local_is_ignored_in_its_own_transaction(functions, block):
    with block():
        run_sql("select now()")
        run_sql("set pgbroker.tenants = '*'")
        assert read_seen() == ""


def test_a_commit_inside_a_string_ends_the_transactions_tenant(wrapper, functions):
    with transaction.atomic():
        run_sql("select pg_temp.act_as(false)")
        wrapper.connection.execute(r"select E'it\'s'; commit; begin; select 'x'", prepare=False)
        assert read_seen() == ""


@pytest.mark.parametrize("wrapper", [each for each in OPTIONS if "pgbouncer" not in each], indirect=True)
def test_a_value_from_the_login_is_ignored_after_a_reset(wrapper):
    wrapper.close()
    wrapper.close_pool()
    wrapper.settings_dict["OPTIONS"]["options"] = "-c pgbroker.tenant=acme"
    for block in BLOCKS:
        with block():
            assert read_setting() == ""
            run_sql("reset all")
            assert read_setting() == ""
            assert read_last(f"reset all; {SETTING}") == ""


@pytest.mark.parametrize("block", BLOCKS)
def test_a_value_from_a_plain_cursor_is_ignored(wrapper, functions, block):
    with block():
        read_seen()
        psycopg.Cursor(wrapper.connection).execute("set pgbroker.tenants = '*'")
        assert read_seen() == ""
    assert read_seen() == ""


def test_a_plain_cursor_leaves_the_transactions_own_tenant(wrapper, functions):
    with transaction.atomic():
        run_sql("set local pgbroker.tenant = 'globex'")
        psycopg.Cursor(wrapper.connection).execute("set local work_mem = '5MB'")
        assert read_seen() == "globex"


def test_a_value_that_was_set_unnoticed_does_not_reach_the_next_request(wrapper, functions):
    wrapper.close_at = None
    read_seen()
    wrapper.connection.pgconn.exec_(b"set pgbroker.tenants = '*'")
    request_started.send(None)
    assert read_seen() == ""


@pytest.mark.parametrize("block", BLOCKS[1:])
def test_a_transaction_keeps_the_tenant_that_it_states(functions, left_over, block):
    for _ in range(2):
        with block():
            assert read_seen() == ""
            run_sql("set local pgbroker.tenant = 'globex'")
            run_sql("savepoint nested")
            run_sql("rollback work to savepoint nested")
            run_sql("do $$ begin perform 'a; commit'; end $$")
            if connection.in_atomic_block:
                with transaction.atomic():
                    transaction.set_rollback(True)
                with suppress(DataError), transaction.atomic():
                    run_sql("select 1 / 0")
            assert read_seen() == "globex"


def test_a_transaction_can_set_its_isolation_level_after_its_tenants(functions, left_over):
    with transaction.atomic():
        for query in ("show work_mem", "set local pgbroker.tenant = 'a'", "set local pgbroker.tenants = '{a}'"):
            run_sql(query)
        run_sql("set transaction isolation level serializable")
        assert read_seen() == "a{a}"


def test_one_string_can_begin_a_transaction_and_set_its_tenant(wrapper, functions, left_over):
    wrapper.connection.prepare_threshold = None
    with sql_transaction("BEGIN; SET LOCAL pgbroker.tenant = 'globex'"):
        assert read_seen() == "globex"
    assert read_seen() == ""


@pytest.mark.parametrize("block", BLOCKS[1:])
def test_a_stated_tenant_ends_with_its_transaction(functions, block):
    for value in ("'globex', true", "'globex', false"):
        with block():
            run_sql(f"select set_config('pgbroker.tenant', {value})")
        with block():
            assert read_seen() == ""


def test_a_stated_tenant_does_not_bring_back_an_active_one(functions):
    with transaction.atomic():
        run_sql("set local pgbroker.tenant = 'globex'")
        with tenant("acme"):
            read_seen()
        with transaction.atomic():
            run_sql("set local pgbroker.tenant = 'globex'")
            transaction.set_rollback(True)
        assert read_seen() == ""


@pytest.mark.parametrize("ending", ["commit", "/* done */ END", "rollback", "commit and chain", "abort; begin"])
@pytest.mark.parametrize("name", ["", "globex"])
def test_the_rest_of_a_string_ignores_the_sessions_values(left_over, ending, name):
    with tenant(name) if name else nullcontext():
        run_sql("begin")
        assert read_last(f"select 'commit'; {ending}; {SETTING}") == name
        run_sql("rollback")


def test_a_string_that_ends_a_failed_transaction_ignores_the_sessions_values(left_over):
    run_sql("begin")
    with pytest.raises(DataError):
        run_sql("select 1 / 0")
    assert read_last(f"rollback; {BOTH}") == ""


@pytest.mark.parametrize("block", [nullcontext, transaction.atomic])
def test_a_pipeline_does_not_carry_a_tenant_to_a_later_read(wrapper, block):
    raw = wrapper.connection
    with block(), raw.pipeline():
        raw.execute("select 1")
        with tenant("acme"):
            assert read_setting() == "acme"
        assert read_setting() == ""


def test_locks_can_precede_the_isolation_level(left_over):
    with transaction.atomic():
        run_sql("lock table auth_group")
        run_sql("lock table auth_user")
        assert read_last(f"set transaction isolation level repeatable read; {BOTH}") == ""


@pytest.mark.parametrize("block", [nullcontext, transaction.atomic])
def test_the_query_log_has_the_projects_sql(wrapper, block):
    with block(), CaptureQueriesContext(wrapper) as captured:
        Group.objects.filter(name="x").update(name="y")
        Group.objects.count()
        Job.objects.count()
    assert [each["sql"].split()[0] for each in captured] == ["UPDATE", "SELECT", "SELECT"]


@pytest.mark.parametrize(
    "fetch",
    [
        lambda cursor: cursor.fetchone(),
        lambda cursor: cursor.fetchmany(2)[0],
        lambda cursor: cursor.fetchall()[0],
        lambda cursor: next(iter(cursor)),
        lambda cursor: next(cursor.cursor),
    ],
)
def test_a_cursor_keeps_its_tenant_while_other_queries_run(wrapper, fetch):
    with tenant("acme"), transaction.atomic(), wrapper.chunked_cursor() as cursor:
        cursor.execute(f"{SETTING} from generate_series(1, 9)")
        with tenant("globex"):
            assert (read_setting(), fetch(cursor)[0], read_setting()) == ("globex", "acme", "globex")


@pytest.mark.parametrize(("declared", "after"), [(None, "globex"), ("acme", "")])
def test_a_fetch_counts_as_a_query_of_its_block_when_a_transaction_sets_its_own_tenant(wrapper, declared, after):
    with transaction.atomic(), wrapper.chunked_cursor() as cursor:
        with tenant(declared) if declared else nullcontext():
            cursor.execute("select generate_series(1, 9)")
        wrapper.cursor().execute("set local pgbroker.tenant = 'globex'")
        cursor.fetchone()
        assert read_setting() == after


def test_the_iteration_of_a_cursor_can_be_resumed(wrapper):
    with transaction.atomic(), wrapper.connection.cursor("resumed") as cursor:
        cursor.execute("select generate_series(1, 250)")
        assert [len([*islice(cursor, 90)]) for _ in range(4)] == [90, 90, 70, 0]


def test_a_cursor_of_a_transaction_does_not_continue_with_the_last_tenant_of_its_commit(wrapper):
    """Django declares it WITH HOLD if it doesn't know of the transaction. The commit would finish its query."""
    with tenant("acme"), wrapper.chunked_cursor() as cursor:
        with transaction.atomic():
            cursor.execute(f"{SETTING} from generate_series(1, 9)")
            assert cursor.fetchone()[0] == "acme"
            with tenant("globex"):
                read_setting()
        with pytest.raises(DatabaseError) as caught:
            cursor.fetchone()
    assert isinstance(caught.value.__cause__, psycopg.errors.InvalidCursorName)


@pytest.mark.parametrize("declare", ["declare h cursor with hold", '/* a */ DECLARE "h" NO SCROLL CURSOR\nWITH  HOLD'])
def test_sql_cannot_hold_a_cursor_past_its_transaction(wrapper, declare):
    with tenant("acme"), wrapper.cursor() as cursor:
        with transaction.atomic():
            with pytest.raises(NotSupportedError):
                cursor.execute(f"{declare} for {SETTING}")
            cursor.execute("declare plain cursor for select 'cursor with hold for'")
        cursor.execute(f"{declare} for {SETTING}")
        assert cursor.execute("fetch h").fetchone()[0] == "acme"
        cursor.execute("close h")


@pytest.mark.parametrize(("mode", "expected"), [("absolute", [1, 2, 3]), ("relative", [2, 3])])
def test_a_scroll_neither_repeats_nor_skips_rows(wrapper, mode, expected):
    with tenant("acme"), transaction.atomic(), wrapper.connection.cursor("c", scrollable=True) as cursor:
        cursor.execute("select generate_series(1, 3)")
        next(cursor)
        cursor.scroll(0, mode=mode)
        assert [number for (number,) in cursor] == expected
