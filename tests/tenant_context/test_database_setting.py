"""Every way to run a query sees the active tenant, and no later query does."""

from contextlib import nullcontext, suppress

import psycopg
import pytest
from django.db import DataError, connections, transaction
from psycopg import sql

from django_pgbroker import tenant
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


def test_statements_that_control_or_refuse_transactions_still_work(wrapper):
    with tenant("acme"), wrapper.cursor() as cursor:
        cursor.execute("create temporary table numbers (n int)")
        cursor.execute("/* nightly */ VACUUM numbers")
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
