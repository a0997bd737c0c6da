"""Make connections notice a server that has vanished without closing its sockets, as in a cloud failover.

These are libpq options. A server's kernel answers keepalives, so they don't limit how long a query runs.
"""

import socket
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import psycopg
from django.core.exceptions import ImproperlyConfigured
from django.db import connections
from django.db.backends.signals import connection_created
from psycopg import pq
from psycopg.conninfo import make_conninfo

from django_pgbroker.runtime.db.django_connections import drain_pool, extend_cursors, has_open_transaction
from django_pgbroker.runtime.django_internals import connection_pools
from django_pgbroker.store.gateway import run_directly

#: These detect a lost server after 15 seconds. A query on an idle connection starts that time again, so a slot can need
#: twice as long, and then ``connect_timeout`` to get past the lost host.
_DEFAULTS = {
    "keepalives": 1,
    "keepalives_idle": 5,
    "keepalives_interval": 2,
    "keepalives_count": 5,
    "tcp_user_timeout": 15_000,
    "connect_timeout": 10,
}

#: A smaller statement fits into the peer's receive buffer, even at four bytes for each character.
_LARGE_CHARACTERS = 16_000

_READY = (pq.TransactionStatus.IDLE, pq.TransactionStatus.INTRANS)


def find_missing_timeouts(settings_dict: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options to add to an alias's ``OPTIONS``. A service file or the environment can replace a default."""
    options, configured = settings_dict["OPTIONS"], resolve_options(settings_dict)
    return {name: configured.get(name, value) for name, value in _DEFAULTS.items() if name not in options}


def add_network_timeouts() -> None:
    """Add the timeouts to every PostgreSQL alias, for all threads and forks. Calling this again changes nothing.

    Connections from before, such as those of code that runs on import, are closed in this thread and in the pools.
    """
    connection_created.connect(_on_connect)
    for alias in connections:
        with suppress(ImproperlyConfigured):  # This alias can't connect, and the process may never use it.
            if connections.create_connection(alias).vendor == "postgresql":
                _add_to(connections[alias])


def _on_connect(connection: Any, **_: Any) -> None:
    if connection.vendor == "postgresql" and "tcp_user_timeout" in connection.settings_dict["OPTIONS"]:
        extend_cursors(connection, _BulkCursor)


def _add_to(wrapper: Any) -> None:
    settings_dict = connections.settings[wrapper.alias]
    missing = find_missing_timeouts(settings_dict)
    if _uses_only_unix_sockets(settings_dict):
        missing = {name: value for name, value in missing.items() if name == "connect_timeout"}
    if not missing:
        return
    # A new dictionary, because aliases can share one, and other threads can be reading it.
    settings_dict["OPTIONS"] = {**missing, **settings_dict["OPTIONS"]}
    if (pool := connection_pools(wrapper).get(wrapper.alias)) and isinstance(pool.kwargs, dict):
        pool.kwargs = {**missing, **pool.kwargs}
        drain_pool(pool)
    if wrapper.connection is not None and not has_open_transaction(wrapper):
        wrapper.close()


def _list_hosts(settings_dict: Mapping[str, Any]) -> list[str]:
    configured = resolve_options(settings_dict)
    hosts = configured.get("hostaddr") or configured.get("host")
    return hosts.split(",") if hosts else []


def _uses_only_unix_sockets(settings_dict: Mapping[str, Any]) -> bool:
    if hosts := _list_hosts(settings_dict):
        return all(host.startswith(("/", "@")) for host in hosts)
    return bool(settings_dict["ENGINE"].startswith("django."))  # Another backend may supply a host.


def resolve_options(settings_dict: Mapping[str, Any]) -> dict[str, str]:
    """Return an alias's hosts, and the options that libpq takes from its service file and the environment."""
    given = {name: settings_dict["OPTIONS"].get(name) for name in ("service", "host", "hostaddr")}
    given["host"] = settings_dict["HOST"] or given["host"]
    # libpq has no other way to read a service. It rejects this mode before it opens a socket.
    attempt = pq.PGconn.connect_start(make_conninfo(sslmode="none", **given).encode())
    try:
        return {each.keyword.decode(): each.val.decode(errors="replace") for each in attempt.info if each.val}
    finally:
        attempt.finish()


class _BulkCursor:
    """A mixin for psycopg's cursors that suspends ``tcp_user_timeout`` while they send much data.

    Linux also applies the timeout to a healthy peer that doesn't read, such as a busy server during a ``COPY``, or a
    pooler while a statement waits for a server.
    """

    def execute(self: Any, query: Any, params: Any = None, **options: Any) -> Any:
        if not _is_large(query, params):
            return super().execute(query, params, **options)  # type: ignore[misc]
        with _without_timeout(self.connection):
            return super().execute(query, params, **options)  # type: ignore[misc]

    def executemany(self: Any, *args: Any, **options: Any) -> Any:
        with _without_timeout(self.connection):
            return super().executemany(*args, **options)  # type: ignore[misc]

    @contextmanager
    def copy(self: Any, *args: Any, **options: Any) -> Iterator[Any]:
        with _without_timeout(self.connection), super().copy(*args, **options) as copy:  # type: ignore[misc]
            yield copy


def _is_large(query: Any, params: Any) -> bool:
    size = len(str(query))
    for value in params.values() if isinstance(params, Mapping) else params if isinstance(params, Sequence) else ():
        # psycopg's wrappers for JSON and binary data keep their value in obj.
        inner = value if isinstance(value, str) else getattr(value, "obj", value)
        size += len(inner if isinstance(inner, str | bytes | bytearray) else str(inner))
        if size > _LARGE_CHARACTERS:
            break
    return size > _LARGE_CHARACTERS


@contextmanager
def _without_timeout(connection: psycopg.Connection[Any]) -> Iterator[None]:
    """First make a round trip that still has the timeout, because data for a lost server would hang."""
    pgconn = connection.pgconn
    if pgconn.transaction_status in _READY and pgconn.pipeline_status == pq.PipelineStatus.OFF:
        run_directly(connection, "")
    previous = _replace_timeout(connection, 0)
    try:
        yield
    finally:
        _replace_timeout(connection, previous)


def _replace_timeout(connection: psycopg.Connection[Any], milliseconds: int) -> int:
    """Return the previous value. Other systems, Unix sockets and closed connections have none."""
    if option := getattr(socket, "TCP_USER_TIMEOUT", None):
        with suppress(OSError, psycopg.Error), socket.socket(fileno=socket.dup(connection.fileno())) as own:
            previous = own.getsockopt(socket.IPPROTO_TCP, option)
            own.setsockopt(socket.IPPROTO_TCP, option, milliseconds)
            return previous
    return 0
