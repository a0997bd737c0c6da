"""With ``WORKER_IN_PROCESS``, a request waits for a connection if the limit is tight."""

from time import monotonic
from types import SimpleNamespace

import pytest
from django.core.handlers.wsgi import WSGIHandler
from django.core.signals import got_request_exception
from django.db import OperationalError, connection

from django_pgbroker.in_process import connections, servers
from django_pgbroker.runtime.db.connections import open_connection


@pytest.fixture
def set_limit(broker_database):
    """Connect as a role with a connection limit."""
    with open_connection("default", "test") as admin, pytest.MonkeyPatch.context() as patch:
        admin.execute("create role limited_site login")
        connection.close()
        patch.setitem(connection.settings_dict, "USER", "limited_site")
        yield lambda limit: admin.execute(f"alter role limited_site connection limit {limit}")
        connection.close()
        admin.execute("drop role limited_site")


@pytest.fixture
def start_server(set_limit, monkeypatch):
    """A connection becomes free while a request waits."""
    monkeypatch.setattr(connections, "time", SimpleNamespace(monotonic=monotonic, sleep=lambda _: set_limit(10)))
    monkeypatch.setattr(connections, "WAIT_SECONDS", 60)

    def start_server(limit):
        set_limit(limit)
        monkeypatch.setattr(servers._lifecycle, "connection_wait", wait := connections.ConnectionWait())
        wait.read_limit()
        set_limit(0)

    return start_server


def starts_connected():
    servers._on_request(WSGIHandler)
    return connection.connection is not None


def test_a_request_waits_under_a_low_limit(start_server):
    start_server(10)

    assert starts_connected()


def test_the_view_still_runs_if_no_connection_becomes_free(start_server, monkeypatch):
    start_server(10)
    monkeypatch.setattr(connections, "WAIT_SECONDS", 0)

    assert not starts_connected()


def test_under_a_high_limit_requests_wait_only_for_a_while_after_a_refusal(start_server, monkeypatch):
    start_server(90)
    assert not starts_connected()

    try:
        connection.ensure_connection()
    except OperationalError:
        got_request_exception.send(None, request=None)
    assert starts_connected()

    connection.close()
    monkeypatch.setattr(connections, "_TIGHT_SECONDS", 0)
    assert not starts_connected()
