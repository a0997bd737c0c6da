"""Test that rows for new queue, tenant and job type names are created outside the caller's transaction."""

import socket
import threading
import time
from contextlib import contextmanager, suppress

import pytest
from django.db import OperationalError, connection, connections, transaction

from django_pgbroker import EnqueueConflict, enqueue, job
from django_pgbroker.runtime.db import second_connections
from django_pgbroker.runtime.db.connections import open_connection
from django_pgbroker.runtime.names import declare_names
from tests.messages import mentioning
from tests.row_level_security.roles import run_sql


@job("tests.new_names.work")
def work() -> None: ...


class Rollback(Exception):
    """Raised to roll back an atomic block."""


@pytest.fixture
def other(broker_database):
    connection.ensure_connection()
    with open_connection("default", "other") as own:
        yield own


@contextmanager
def no_more_connections():
    """Point new connections at a socket that never responds, like a full pooler. Open connections keep working."""
    address = {key: connection.settings_dict[key] for key in ("HOST", "PORT")}
    with socket.create_server(("127.0.0.1", 0)) as silent:
        connection.settings_dict.update(HOST="127.0.0.1", PORT=silent.getsockname()[1])
        try:
            yield
        finally:
            connection.settings_dict.update(address)


def names(own, table):
    return {row[0] for row in own.execute(f"select name from pgbroker.{table}").fetchall()}


def test_new_name_rows_survive_callers_rollback(other):
    with suppress(Rollback), transaction.atomic():
        work.using(queue="fresh", tenant="acme").enqueue()
        raise Rollback

    assert "fresh" in names(other, "queue")
    assert "acme" in names(other, "tenant")
    assert "tests.new_names.work" in names(other, "job_type")
    assert other.execute("select count(*) from pgbroker.job").fetchone() == (0,)


def test_in_autocommit_no_second_connection_is_needed(other):
    with no_more_connections():
        handle = work.using(queue="fresh").enqueue()

    assert handle.status().label == "pending"
    assert "fresh" in names(other, "queue")


def test_open_transaction_using_new_name_does_not_block_others(other):
    with transaction.atomic():
        work.using(queue="fresh").enqueue()
        other.execute("set lock_timeout = '100ms'")
        other.execute("insert into pgbroker.queue (name) values ('fresh') on conflict do nothing")

    assert "fresh" in names(other, "queue")


def test_a_new_queue_gets_its_ageing_from_the_settings(other, settings):
    settings.PGBROKER = {"AGEING_SECONDS": 7, "QUEUES": {"default": {}, "slow": {"ageing_seconds": 900}}}

    work.using(queue="slow").enqueue()
    with transaction.atomic():
        work.enqueue()

    ageing = dict(other.execute("select name, ageing_seconds from pgbroker.queue").fetchall())
    assert ageing["slow"] == 900


def test_repeatable_read_raises_conflict_and_retry_succeeds(other):
    def enqueue_in_snapshot():
        with transaction.atomic():
            with connection.cursor() as cursor:
                cursor.execute("set transaction isolation level repeatable read")
                cursor.execute("select count(*) from pgbroker.queue")
            return work.using(queue="fresh").enqueue()

    with pytest.raises(EnqueueConflict, match=mentioning("fresh")):
        enqueue_in_snapshot()
    handle = enqueue_in_snapshot()

    assert other.execute("select id from pgbroker.job").fetchall() == [(handle.id,)]


def test_name_locked_by_open_transaction_raises_conflict_after_timeout(other, monkeypatch):
    monkeypatch.setattr("django_pgbroker.store.names.LOCK_TIMEOUT_MILLISECONDS", 50)

    with other.transaction(force_rollback=True):
        other.execute("insert into pgbroker.queue (name) values ('held')")
        with transaction.atomic(), pytest.raises(EnqueueConflict, match=mentioning("held")) as raised:
            work.using(queue="held").enqueue()

    assert raised.value.sqlstate == "55P03"
    assert isinstance(raised.value, OperationalError)


def test_without_a_second_connection_a_name_belongs_to_the_transaction(other, monkeypatch):
    monkeypatch.setattr(second_connections, "WAIT_SECONDS", 0.1)
    monkeypatch.setattr(second_connections, "_LOGIN_SECONDS", 0)
    monkeypatch.setattr("django_pgbroker.runtime.names._WAIT_SECONDS", 0)

    for queue in ("kept", "undone"):
        with transaction.atomic(), no_more_connections():
            work.using(queue=queue).enqueue()
            with monkeypatch.context() as patch:  # It doesn't wait again.
                patch.delattr("django_pgbroker.runtime.names.call_on_second_connection")
                work.using(tenant=queue).enqueue()
            assert run_sql("show lock_timeout") == [("0",)]
            transaction.set_rollback(queue == "undone")

    assert names(other, "queue") & {"kept", "undone"} == {"kept"}
    assert other.execute("select count(*) from pgbroker.job").fetchone() == (2,)


@pytest.mark.parametrize(("login_seconds", "name_seconds"), [(60, 0), (0, 60)], ids=["slow login", "short shortage"])
def test_a_name_waits_for_a_late_connection(other, monkeypatch, login_seconds, name_seconds):
    backend = type(connections["default"])
    connect = backend.get_new_connection
    monkeypatch.setattr(second_connections, "_LOGIN_SECONDS", login_seconds)
    monkeypatch.setattr("django_pgbroker.runtime.names._WAIT_SECONDS", name_seconds)
    monkeypatch.setattr(
        backend, "get_new_connection", lambda *args: time.sleep(second_connections.WAIT_SECONDS + 0.2) or connect(*args)
    )

    with transaction.atomic():
        work.using(queue="fresh").enqueue()
        assert "fresh" in names(other, "queue")


def test_without_a_second_connection_a_locked_name_leaves_the_transaction_usable(other, monkeypatch):
    monkeypatch.setattr(second_connections, "WAIT_SECONDS", 0.1)
    monkeypatch.setattr(second_connections, "_LOGIN_SECONDS", 0)
    monkeypatch.setattr("django_pgbroker.runtime.names._WAIT_SECONDS", 0)
    monkeypatch.setattr("django_pgbroker.store.names._LONG_LOCK_TIMEOUT_MILLISECONDS", 50)

    with other.transaction(force_rollback=True), transaction.atomic():
        other.execute("insert into pgbroker.queue (name) values ('held')")
        with no_more_connections(), pytest.raises(EnqueueConflict, match=mentioning("QUEUES")):
            work.using(queue="held").enqueue()
        work.enqueue()

    assert other.execute("select count(*) from pgbroker.job").fetchone() == (1,)


def test_declared_names_have_rows_before_the_first_job(other, settings):
    settings.PGBROKER = {"QUEUES": {"default": {}, "slow": {"ageing_seconds": 900}}, "ROUTES": {"a.*": "slow"}}

    declare_names("default")
    declare_names("default")

    assert {"default", "slow"} <= names(other, "queue")
    assert "tests.new_names.work" in names(other, "job_type")
    assert "default" in names(other, "tenant")


def test_concurrent_first_uses_all_succeed(other):
    barrier = threading.Barrier(4)
    handles = []

    def use():
        barrier.wait(60)
        try:
            with transaction.atomic():
                handles.append(enqueue("tests.new_names.work", queue="fresh"))
        finally:
            connection.close()

    threads = [threading.Thread(target=use) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(30)

    assert len({handle.id for handle in handles}) == 4
    assert other.execute("select count(*) from pgbroker.queue where name = 'fresh'").fetchone() == (1,)
