"""Every way to run a query sees the active tenant, and no later query does."""

from contextlib import nullcontext, suppress
from functools import partial

import psycopg
import pytest
from django.db import DataError, connection, connections, transaction
from psycopg import sql

from django_pgbroker import tenant
from django_pgbroker.runtime import tenant_cursors
from tests.known_bugs.test_unsafe_names import HOSTILE
from tests.tenant_context.conftest import SETTING, read_setting

pytestmark = pytest.mark.oldest

OPTIONS = {
    "default": {},
    "server binding": {"server_side_binding": True, "prepare_threshold": 0},
    "pool": {"pool": {"min_size": 1, "max_size": 1}},
}


@pytest.fixture(params=OPTIONS)
def wrapper(request):
    original = connections["default"]
    options = {**original.settings_dict["OPTIONS"], **OPTIONS[request.param]}
    connections["default"] = own = type(original)({**original.settings_dict, "CONN_MAX_AGE": 0, "OPTIONS": options})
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

        def pipelined():
            with raw.pipeline():
                raw.execute("select 1")
                result = raw.execute(SETTING)
            return result.fetchone()[0]

        yield from (called, copied, many, named, pipelined)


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
        cursor.execute("begin")
        cursor.execute("set transaction isolation level serializable")
        assert cursor.execute("insert into numbers values (1), (2)").rowcount == 2
        cursor.execute("rollback")
        assert cursor.execute("select count(*) from numbers").fetchone() == (0,)


def test_nothing_is_sent_without_tenancy(wrapper, settings):
    settings.PGBROKER = {}
    with tenant("acme"):
        assert read_setting() == ""
