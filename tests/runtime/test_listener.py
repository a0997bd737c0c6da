"""Test the listener that receives wake-up notifications, including reconnecting (B046, B060)."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from queue import Empty, SimpleQueue

import pytest
from django.db.backends.postgresql.base import DatabaseWrapper

from django_pgbroker.runtime.db.listener import CHANNEL, Listener
from tests.maintenance.connections import rows
from tests.maintenance.waiting import wait_until

__all__ = ["rows"]

BACKEND = (
    "select pid from pg_stat_activity "
    "where datname = current_database() and application_name = 'pgbroker listener ears'"
)


@pytest.fixture
def received():
    return SimpleQueue()


@contextmanager
def listening(received) -> Iterator[Listener]:
    listener = Listener("default", "ears")
    listener.listen(CHANNEL, received.put)
    try:
        yield listener
    finally:
        listener.stop()
        listener.thread.join(60)
        assert not listener.thread.is_alive()


def events(caplog):
    return [record.event for record in caplog.records if hasattr(record, "event")]


def notify(rows, queue):
    rows.run("select pg_notify(%s, %s)", CHANNEL, queue)


def test_listener_wakes_all_queues_on_connect_then_notified_queues(rows, received):
    with listening(received):
        assert received.get(timeout=60) is None
        for queue in ("mail", "default", "mail"):
            notify(rows, queue)
        assert [received.get(timeout=60) for _ in range(3)] == ["mail", "default", "mail"]


def test_other_channels_are_ignored(rows, received):
    with listening(received):
        received.get(timeout=60)
        rows.run("select pg_notify('elsewhere', 'x')")
        notify(rows, "mail")
        assert received.get(timeout=60) == "mail"


def test_listener_reconnects_and_wakes_all_queues(rows, received, caplog):
    with caplog.at_level(logging.INFO, "django_pgbroker"), listening(received):
        received.get(timeout=60)
        for queue in ("first", "second"):
            rows.run(f"select pg_terminate_backend(pid, 5000) from ({BACKEND}) as victim")
            assert received.get(timeout=60) is None
            notify(rows, queue)
            assert received.get(timeout=60) == queue
    assert events(caplog) == ["listener.lost", "listener.back"] * 2


def test_reconnect_backs_off_and_logs_once(rows, received, caplog, monkeypatch):
    with caplog.at_level(logging.INFO, "django_pgbroker"), listening(received) as listener:
        received.get(timeout=60)
        waits = []
        next_seconds = listener._backoff.next_seconds
        monkeypatch.setattr(listener._backoff, "next_seconds", lambda: waits.append(next_seconds()) or waits[-1])
        params = DatabaseWrapper.get_connection_params
        with monkeypatch.context() as patch:
            patch.setattr(
                DatabaseWrapper, "get_connection_params", lambda wrapper: {**params(wrapper), "dbname": "no_such"}
            )
            rows.run(f"select pg_terminate_backend(pid, 5000) from ({BACKEND}) as victim")
            wait_until(lambda: len(waits) >= 5, "several tries")
        assert received.get(timeout=60) is None
    assert events(caplog) == ["listener.lost", "listener.back"]
    assert waits[-1] >= 0.8, "no busy loop"


def test_listener_survives_non_database_error(rows, received, monkeypatch, caplog):
    """For example, settings might fetch the password from a service that is down."""
    failures = []
    params = DatabaseWrapper.get_connection_params

    def fail_twice(wrapper):
        if len(failures) < 2:
            failures.append(1)
            raise RuntimeError("the vault is away")
        return params(wrapper)

    monkeypatch.setattr(DatabaseWrapper, "get_connection_params", fail_twice)
    with listening(received):
        assert received.get(timeout=60) is None
    assert len(failures) == 2
    assert "the vault is away" in caplog.text


def test_stop_ends_thread_and_closes_connection(rows, received):
    with listening(received):
        received.get(timeout=60)
        assert rows.one(BACKEND)
    wait_until(lambda: rows.one(BACKEND) is None, "its backend is gone")
    with pytest.raises(Empty):
        received.get_nowait()


def test_stop_works_during_reconnect_backoff(received, monkeypatch):
    def fail(_wrapper):
        raise RuntimeError("the vault is away")

    monkeypatch.setattr(DatabaseWrapper, "get_connection_params", fail)
    for _ in range(100):
        with listening(received) as listener:
            wait_until(lambda listener=listener: listener._is_lost, "its first try failed")
    listener.stop()
