"""Without TRANSACTION_POOLER, a pooler and its mode are recognized before anything is set in a session."""

import threading
from contextlib import ExitStack, closing
from functools import partial
from queue import SimpleQueue
from unittest.mock import Mock

import pytest
from django.db import connection, connections, transaction

from django_pgbroker import ConfigurationError, JobState
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import Execution
from django_pgbroker.operations.doctor.finding import CheckContext, Level
from django_pgbroker.operations.doctor.sessions import check_pooler
from django_pgbroker.operations.reindex import reindex
from django_pgbroker.runtime.db import listener, poolers
from django_pgbroker.runtime.db.bounded_connection import BoundedConnection
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.runtime.db.pooled_gateway import pooler_of
from django_pgbroker.runtime.db.poolers import Pooler, detect_pooler
from django_pgbroker.runtime.db.shared_sessions import is_shared
from tests.maintenance.waiting import wait_until
from tests.migrations.conftest import as_alias
from tests.pgbouncer.conftest import routed_through
from tests.pgbouncer.session_state import CLEAN, read_session_states
from tests.row_level_security.roles import run_sql
from tests.worker.handlers import gate
from tests.worker.workers import QUICK, run_until_empty, start

__all__ = ["gate", "run_until_empty", "start"]

pytestmark = [pytest.mark.slow, pytest.mark.oldest]


@pytest.fixture(autouse=True)
def _patient(monkeypatch):
    """A busy machine must not look like a full pool."""
    for name in ("_WAIT_SECONDS", "_REPEAT_WAIT_SECONDS", "_NOTIFICATION_SECONDS"):
        monkeypatch.setattr(poolers, name, 60)


def find_pooler():
    gateway = open_gateway("default", "test")
    with closing(gateway.connection):
        assert gateway.fetch_one("is_installed") == (True,)
        return pooler_of(gateway)


def assert_clean(bouncer):
    assert list(read_session_states(bouncer).values()) == [CLEAN] * bouncer.pool_size


@pytest.mark.parametrize("rotates", [False, True])
@pytest.mark.parametrize("pool_size", [1, 2, 3])
def test_transaction_mode_gets_no_session_state(start_bouncer, pool_size, rotates):
    bouncer = start_bouncer(pool_size, rotates=rotates)
    assert_clean(bouncer)  # This also opens every server connection.
    with routed_through(bouncer):
        assert find_pooler() is Pooler.TRANSACTION
        assert is_shared(connections["default"])
    assert_clean(bouncer)


def test_a_busy_pool_never_passes_for_session_mode(bouncer):
    done = threading.Event()

    def keep_busy():
        with bouncer.connect() as client:
            while not done.is_set():
                client.execute("select 1")

    with ExitStack() as cleanup, routed_through(bouncer):
        for thread in [threading.Thread(target=keep_busy) for _ in range(3)]:
            thread.start()
            cleanup.callback(thread.join)
        cleanup.callback(done.set)
        for _ in range(10):
            poolers._found.clear()
            assert find_pooler().shares_sessions
    assert_clean(bouncer)


def test_two_poolers_behind_one_address_do_not_pass_for_session_mode(start_bouncer, monkeypatch):
    monkeypatch.setattr(poolers, "_NOTIFICATION_SECONDS", 0.1)
    first, second = start_bouncer(1), start_bouncer(1)

    def connect(bouncer):
        return BoundedConnection.take_over(bouncer.connect())

    with closing(connect(first)) as tested:
        assert detect_pooler(tested, partial(connect, second)).shares_sessions
    assert_clean(first)


def test_session_mode_keeps_notifications_and_session_locks(start_bouncer):
    received = SimpleQueue()
    with routed_through(start_bouncer(6, mode="session")):
        assert not is_shared(connections["default"])
        ears = listener.Listener("default", "test")
        ears.listen(listener.CHANNEL, received.put)
        try:
            assert received.get(timeout=60) is None
            run_sql(f"notify {listener.CHANNEL}, 'mail'")
            assert received.get(timeout=60) == "mail"
        finally:
            ears.stop()
            ears.thread.join(60)
        reindex("default", print)


def test_a_full_pool_is_in_doubt_until_it_has_room(start_bouncer, monkeypatch):
    bouncer = start_bouncer(2, mode="session")
    monkeypatch.setattr(poolers, "_WAIT_SECONDS", 0.1)
    monkeypatch.setattr(poolers, "_REPEAT_WAIT_SECONDS", 0.1)
    monkeypatch.setattr(listener, "_PROBE_SECONDS", 0.1)
    with routed_through(bouncer):
        ears = listener.Listener("default", "test")
        try:
            with bouncer.connect() as other:
                other.execute("select 1")
                ears.listen(listener.CHANNEL, lambda _: None)
                wait_until(lambda: ears.is_pooled, "it only polls")
            wait_until(lambda: not ears.is_pooled, "it listens")
            assert find_pooler() is Pooler.SESSION  # The pool is full again.
        finally:
            ears.stop()
            ears.thread.join(60)


def test_a_listener_keeps_its_place_in_a_full_pool(start_bouncer, monkeypatch):
    bouncer = start_bouncer(1, mode="session")
    monkeypatch.setattr(poolers, "_WAIT_SECONDS", 0.1)
    monkeypatch.setattr(listener, "_PROBE_SECONDS", 0.1)
    monkeypatch.setattr(listener, "open_probe", probes := Mock(wraps=listener.open_probe))
    with routed_through(bouncer):
        ears = listener.Listener("default", "test")
        try:
            ears.listen(listener.CHANNEL, lambda _: None)
            wait_until(lambda: ears.is_pooled, "it only polls")
            with closing(bouncer.connect()) as waiting:
                waiting.pgconn.send_query(b"select 1")
                probes.reset_mock()
                wait_until(lambda: probes.call_count > 2, "it has tested the pooler again")
                with ears.borrow() as gateway:
                    assert gateway.fetch_one("is_installed") == (True,)
        finally:
            ears.stop()
            ears.thread.join(60)


def test_djangos_connections_wait_for_a_full_pool_only_once(start_bouncer, monkeypatch):
    monkeypatch.setattr(poolers, "_WAIT_SECONDS", 0.1)
    with routed_through(start_bouncer(1, mode="session")):
        assert is_shared(connections["default"])
        connection.close()
        monkeypatch.setattr(poolers, "detect_pooler", None)
        assert is_shared(connections["default"])


def test_a_pooler_that_restarts_in_transaction_mode_is_noticed(start_bouncer):
    bouncer = start_bouncer(3, mode="session")
    with routed_through(bouncer):
        assert not is_shared(connections["default"])
        bouncer.kill()
        bouncer.configuration.write_text(bouncer.configuration.read_text().replace("= session", "= transaction"))
        bouncer.start()
        assert find_pooler() is Pooler.TRANSACTION
    assert_clean(bouncer)


@pytest.mark.parametrize("declared", [None, True])
def test_a_jobs_timeouts_apply_without_reaching_the_session(
    start_bouncer, declare, run_until_empty, settings, declared
):
    settings.PGBROKER = {**QUICK, "TRANSACTION_POOLER": declared}

    def read_limit():
        with transaction.atomic():
            return run_sql("show lock_timeout") + run_sql("select current_setting('lock_timeout')")

    bouncer = start_bouncer(2)
    with routed_through(bouncer):
        limited = [
            declare(f"tests.{each}", lock_timeout=7, atomic=each)(read_limit).enqueue() for each in (False, True)
        ]
        plain = declare("tests.plain")(read_limit).enqueue()
        slow = declare("tests.slow", statement_timeout=0.1, max_attempts=1)(lambda: run_sql("select pg_sleep(60)"))
        slow = slow.enqueue()
        run_until_empty(concurrency=1)
    assert [each.result() for each in (*limited, plain)] == [[("7s",)] * 2, [("7s",)] * 2, [("0",)] * 2]
    assert (slow.status(), Execution.objects.get(job_id=slow.id).outcome) == (JobState.DEAD, Outcome.TIMED_OUT)
    assert_clean(bouncer)


def test_reindexing_needs_the_direct_alias(bouncer, settings):
    with as_alias(bouncer.direct) as direct, routed_through(bouncer):
        with pytest.raises(ConfigurationError, match="LISTEN_DATABASE"):
            reindex("default", print)
        settings.PGBROKER = {"LISTEN_DATABASE": direct}
        reindex("default", print)
    assert_clean(bouncer)


@pytest.mark.parametrize(
    ("mode", "declared", "disables_cursors", "expected"),
    [
        ("session", None, False, (Level.OK, "session")),
        ("session", True, False, (Level.OK, "transaction")),
        ("transaction", None, True, (Level.OK, "transaction")),
        ("transaction", None, False, (Level.WARNING, "transaction")),
        ("transaction", False, True, (Level.ALARM, "transaction")),
    ],
)
def test_the_doctor_reports_the_pooler(start_bouncer, settings, *, mode, declared, disables_cursors, expected):
    settings.PGBROKER = {"TRANSACTION_POOLER": declared}
    with routed_through(start_bouncer(3, mode=mode)):
        connection.settings_dict["DISABLE_SERVER_SIDE_CURSORS"] = disables_cursors
        gateway = open_gateway("default", "doctor")
        with closing(gateway.connection):
            finding = check_pooler(CheckContext("default", gateway))
    assert (finding.level, finding.figures["pooler"]) == expected
