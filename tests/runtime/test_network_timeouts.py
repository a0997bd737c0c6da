"""Django's connections in a worker get the network timeouts, unless the project has set its own."""

import socket

import pytest
from django.db import DataError, connection, connections
from psycopg.types.json import Jsonb

from django_pgbroker.runtime.db.connections import open_connection
from django_pgbroker.runtime.db.network_timeouts import add_network_timeouts
from django_pgbroker.tenancy import all_tenants
from tests.fault_injection.proxy import Proxy
from tests.worker.handlers import declare, gate
from tests.worker.workers import run_until_empty, start
from tests.worker_processes.processes import database_of_this_run

__all__ = ["declare", "gate", "run_until_empty", "start"]

DEFAULTS = {"keepalives_idle": "5", "tcp_user_timeout": "15000", "connect_timeout": "10"}


def read_timeouts(raw):
    return {name: raw.info.get_parameters().get(name) for name in DEFAULTS}


def read_socket_option(raw, option):
    with socket.socket(fileno=socket.dup(raw.fileno())) as own:
        return own.getsockopt(socket.IPPROTO_TCP, option)


def timeouts_of(alias):
    connections[alias].ensure_connection()
    return read_timeouts(connections[alias].connection)


@pytest.fixture
def add_alias(broker_database, monkeypatch, django_db_blocker):
    """Return a function that adds the alias ``tcp``, which reaches the test database through a loopback port."""
    proxy = Proxy(database_of_this_run())
    monkeypatch.delenv("PGCONNECT_TIMEOUT", raising=False)

    def add_alias(**keys):
        connections.settings["tcp"] = {**connection.settings_dict, **proxy.database, "CONN_MAX_AGE": 0, **keys}
        return connections["tcp"]

    with django_db_blocker.unblock():
        yield add_alias
        connections["tcp"].close()
        getattr(connections["tcp"], "close_pool", lambda: None)()
    del connections["tcp"], connections.settings["tcp"]
    proxy.close()


@pytest.fixture
def service(tmp_path, monkeypatch):
    """Return a function that writes the service ``shop``."""
    monkeypatch.setenv("PGSERVICEFILE", str(tmp_path / "services"))
    return lambda *lines: (tmp_path / "services").write_text("\n".join(["[shop]", *lines, ""]))


def test_a_handler_gets_the_timeouts_on_any_alias(add_alias, declare, run_until_empty):
    add_alias()
    handle = declare("tests.timeouts")(lambda: timeouts_of("tcp")).enqueue()
    run_until_empty()
    assert handle.result() == DEFAULTS


@pytest.mark.parametrize("options", [{}, {"pool": {"min_size": 1, "max_size": 1}}], ids=["plain", "pool"])
def test_an_earlier_connection_is_replaced_once(add_alias, options):
    wrapper = add_alias(OPTIONS=options)
    wrapper.ensure_connection()

    add_network_timeouts()

    assert timeouts_of("tcp") == DEFAULTS
    raw = wrapper.connection
    assert read_socket_option(raw, socket.TCP_KEEPINTVL) == 2
    add_network_timeouts()
    assert wrapper.connection is raw


@pytest.mark.parametrize("source", ["options", "service", "PGSERVICE", "PGCONNECT_TIMEOUT"])
def test_the_projects_own_values_win(add_alias, service, monkeypatch, source):
    own = {"connect_timeout": "33"} | ({} if source == "PGCONNECT_TIMEOUT" else {"tcp_user_timeout": "0"})
    service(*map("=".join, own.items()))
    add_alias(OPTIONS={"options": own, "service": {"service": "shop"}}.get(source, {}))
    if source.isupper():
        monkeypatch.setenv(source, "shop" if source == "PGSERVICE" else "33")

    add_network_timeouts()

    assert timeouts_of("tcp") == DEFAULTS | own
    with open_connection("tcp", "test") as internal:
        assert read_timeouts(internal) == DEFAULTS | own


@pytest.mark.skipif(not hasattr(socket, "TCP_USER_TIMEOUT"), reason="Only Linux has this timeout.")
@pytest.mark.parametrize("has_tenancy", [False, True])
def test_a_busy_server_can_take_any_time_to_read_bulk_data(add_alias, settings, has_tenancy):
    settings.PGBROKER = {"TENANCY": has_tenancy}
    wrapper, seen = add_alias(), []
    add_network_timeouts()

    def look():
        seen.append(read_socket_option(wrapper.connection, socket.TCP_USER_TIMEOUT))
        return [1]

    with all_tenants(), wrapper.cursor() as cursor:
        cursor.execute("create temp table numbers (n int)")
        with cursor.copy("copy numbers from stdin") as copy:
            copy.write_row(look())
        look()
        with pytest.raises(DataError):
            cursor.executemany("insert into numbers values (%s / 0)", (look() for _ in range(1)))
        look()

    assert seen == [0, 15_000, 0, 15_000]


@pytest.mark.skipif(not hasattr(socket, "TCP_USER_TIMEOUT"), reason="Only Linux has this timeout.")
@pytest.mark.parametrize("wrap", [str, str.encode, lambda text: Jsonb([text]), lambda text: [text]])
def test_a_pooler_can_take_any_time_to_read_a_large_statement(add_alias, wrap):
    wrapper, seen = add_alias(), []
    add_network_timeouts()
    wrapper.ensure_connection()
    raw = wrapper.connection
    raw.add_notice_handler(lambda _: seen.append(read_socket_option(raw, socket.TCP_USER_TIMEOUT)))

    with wrapper.cursor() as cursor:
        for size in (500_000, 100):
            cursor.execute("do $$ begin raise notice 'running'; end $$; select %s", [wrap("x" * size)])

    assert seen == [0, 15_000]


@pytest.mark.parametrize(
    ("keys", "options"),
    [
        ({"HOST": "/run/postgresql"}, {"connect_timeout": 10}),
        ({"HOST": ""}, {"connect_timeout": 10}),
        ({"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}, {}),
    ],
    ids=["socket", "default_socket", "sqlite"],
)
def test_other_aliases_get_no_tcp_options(add_alias, monkeypatch, keys, options):
    monkeypatch.delenv("PGHOST", raising=False)
    wrapper = add_alias(OPTIONS={}, **keys)
    add_network_timeouts()
    assert wrapper.settings_dict["OPTIONS"] == options


def test_an_unusable_alias_stops_nothing(add_alias, monkeypatch):
    monkeypatch.setitem(connections.settings, "broken", {**connection.settings_dict, "ENGINE": "no.such.driver"})
    add_alias(OPTIONS={"service": "no_such_service"})
    add_network_timeouts()
