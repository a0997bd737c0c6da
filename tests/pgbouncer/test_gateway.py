"""Test that the gateway leaves no session state behind PgBouncer and isn't affected by other clients' state."""

import psycopg
import pytest
from django.db import connection
from psycopg import errors

from django_pgbroker.runtime.db.connections import open_gateway
from tests.migrations.conftest import as_alias
from tests.pgbouncer.conftest import POOLED
from tests.pgbouncer.session_state import CLEAN, read_session_states

pytestmark = [pytest.mark.slow, pytest.mark.oldest]

OURS = {
    "transaction_isolation": "read committed",
    "TimeZone": "UTC",
    "statement_timeout": "30s",
    "lock_timeout": "5s",
    "idle_in_transaction_session_timeout": "15s",
    "enable_seqscan": "off",
    "enable_bitmapscan": "off",
    "enable_sort": "off",
    "jit": "off",
}


@pytest.fixture
def bouncer(start_bouncer):
    """A pool of one server connection, so that each client inherits the previous client's state."""
    return start_bouncer(1)


@pytest.fixture
def gateway(behind_pooler):
    opened = open_gateway("default", "test")
    yield opened
    opened.connection.close()


def show(gateway, name):
    return gateway.connection.execute("select current_setting(%s)", [name]).fetchone()[0]


def test_statements_leave_no_session_state(gateway, bouncer):
    assert gateway.fetch_one("is_installed") == (True,)
    with gateway.transaction():
        gateway.fetch("find_busiest_queue")
    with gateway.pipelined_transaction():
        answer = gateway.send("find_busiest_queue")
    assert answer.fetchall() == []
    assert list(read_session_states(bouncer).values()) == [CLEAN]


def test_flush_after_pipeline_does_not_pin_server_connection(gateway, bouncer, monkeypatch):
    """Always send the extra flush request that psycopg only sends occasionally."""
    let_go = gateway._release_server_connection

    def flush_and_release_server_connection():
        gateway.connection.pgconn.enter_pipeline_mode()
        gateway.connection.pgconn.send_flush_request()
        gateway.connection.pgconn.flush()
        gateway.connection.pgconn.exit_pipeline_mode()
        let_go()

    monkeypatch.setattr(gateway, "_release_server_connection", flush_and_release_server_connection)
    assert gateway.fetch_one("is_installed") == (True,)
    with bouncer.connect() as other:
        assert other.execute("select 1").fetchone() == (1,)


def test_other_clients_settings_do_not_affect_transactions(gateway, bouncer):
    with bouncer.connect() as other:
        for name, value in {
            "default_transaction_isolation": "serializable", "enable_seqscan": "on", "enable_sort": "on",
            "statement_timeout": "17s", "lock_timeout": "1ms", "timezone": "Asia/Tokyo", "search_path": "nowhere",
            "idle_in_transaction_session_timeout": "1h", "jit": "on",
        }.items():  # fmt: skip
            other.execute(f"set {name} = '{value}'")

        with gateway.transaction():
            assert {name: show(gateway, name) for name in OURS} == OURS
        with gateway.pipelined_transaction():
            answers = {name: gateway.connection.execute("select current_setting(%s)", [name]) for name in OURS}
        assert {name: answer.fetchone()[0] for name, answer in answers.items()} == OURS
        assert gateway.fetch_one("is_installed") == (True,)

        assert other.execute("show statement_timeout").fetchone() == ("17s",)
        other.execute("discard all")


def test_gateway_is_usable_after_error(gateway, bouncer):
    with pytest.raises(errors.UndefinedFunction), gateway.transaction():
        gateway.connection.execute("select no_such_function()")
    with pytest.raises(errors.DivisionByZero), gateway.pipelined_transaction():
        gateway.connection.execute("select 1 / 0")
    with pytest.raises(errors.InvalidTextRepresentation):
        gateway.fetch("find_job", {"id": "no number", "since": None})
    assert gateway.fetch_one("is_installed") == (True,)
    assert list(read_session_states(bouncer).values()) == [CLEAN]


def test_nested_transaction_is_a_savepoint(gateway):
    with gateway.transaction():
        gateway.connection.execute("insert into pgbroker.queue (name) values ('kept')")
        with pytest.raises(errors.UniqueViolation), gateway.transaction():
            gateway.connection.execute("insert into pgbroker.queue (name) values ('undone'), ('kept')")
        assert show(gateway, "enable_seqscan") == "off"
    with connection.cursor() as cursor:
        cursor.execute("select name from pgbroker.queue")
        assert cursor.fetchall() == [("kept",)]


def test_backend_process_id_is_unknown(gateway):
    with gateway.transaction():
        real = gateway.connection.execute("select pg_backend_pid()").fetchone()[0]
    assert gateway.connection.info.backend_pid != real, "PgBouncer invents one"
    assert gateway.process_id is None


def test_application_name_is_set(gateway):
    with gateway.transaction():
        assert show(gateway, "application_name") == "pgbroker test"


def test_role_is_assumed_per_transaction(behind_pooler):
    connection.settings_dict["OPTIONS"]["assume_role"] = "pg_monitor"
    gateway = open_gateway("default", "test")
    try:
        with gateway.transaction():
            assert show(gateway, "role") == "pg_monitor"
    finally:
        gateway.connection.close()
    assert list(read_session_states(behind_pooler).values()) == [CLEAN]


def test_startup_options_are_not_sent_to_pooler(behind_pooler, monkeypatch):
    monkeypatch.setenv("PGOPTIONS", "-c work_mem=6MB")
    connection.settings_dict["OPTIONS"]["options"] = "-c work_mem=5MB"
    gateway = open_gateway("default", "test")
    try:
        assert gateway.fetch_one("is_installed") == (True,)
    finally:
        gateway.connection.close()


def test_statement_and_pool_wait_time_out(behind_pooler):
    gateway = open_gateway("default", "test", statement_timeout="2s")
    try:
        with pytest.raises(errors.QueryCanceled), gateway.transaction():
            gateway.connection.execute("select pg_sleep(60)")
        with behind_pooler.connect() as other, other.transaction():
            other.execute("select 1")
            with pytest.raises(psycopg.OperationalError):
                gateway.fetch("is_installed")
            assert gateway.connection.closed
    finally:
        gateway.connection.close()


def test_direct_alias_keeps_session_settings(bouncer, settings):
    with as_alias(bouncer.database) as pooled:
        settings.PGBROKER = {**POOLED, "DATABASE": pooled, "LISTEN_DATABASE": "default"}
        assert_is_direct("default")


def assert_is_direct(alias):
    gateway = open_gateway(alias, "test")
    try:
        assert show(gateway, "enable_seqscan") == "off"
        assert gateway.process_id == gateway.connection.execute("select pg_backend_pid()").fetchone()[0]
    finally:
        gateway.connection.close()


def test_transaction_timeout_applies_on_postgresql_17_and_later(behind_pooler):
    gateway = open_gateway("default", "test", transaction_timeout="3s")
    try:
        if gateway.connection.info.server_version < 170_000:
            assert gateway.fetch_one("is_installed") == (True,), "the setting is not sent"
            return
        with pytest.raises(errors.TransactionTimeout), gateway.transaction():
            gateway.connection.execute("select pg_sleep(60)")
    finally:
        gateway.connection.close()
