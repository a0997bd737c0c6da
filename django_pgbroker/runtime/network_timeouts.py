"""Make connections notice a server that has vanished without closing its sockets, as in a cloud failover.

These are libpq options. A server's kernel answers keepalives, so they don't limit how long a query runs.
"""

import socket
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

import psycopg
from django.core.exceptions import ImproperlyConfigured
from django.db import connections
from django.db.backends.signals import connection_created
from psycopg import pq
from psycopg.conninfo import make_conninfo

from django_pgbroker.runtime.django_connections import drain_pool, extend_cursors, has_open_transaction
from django_pgbroker.runtime.django_internals import connection_pools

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


def find_missing_timeouts(settings_dict: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options to add to an alias's ``OPTIONS``. A service file or the environment can replace a default."""
    options, configured = settings_dict["OPTIONS"], _resolve(settings_dict)
    return {name: configured.get(name, value) for name, value in _DEFAULTS.items() if name not in options}


def add_network_timeouts() -> None:
    """Add the timeouts to every PostgreSQL alias, for all threads and forks. Calling this again changes nothing.

    Connections from before, such as those of code that runs on import, are closed in this thread and in the pools.
    """
    connection_created.connect(_on_connect)
    for alias in connections:
        with suppress(ImproperlyConfigured):  # This alias can't connect, and the process may never use it.
            if connections[alias].vendor == "postgresql":
                _add_to(connections[alias])


def _on_connect(connection: Any, **_: Any) -> None:
    if connection.vendor == "postgresql" and "tcp_user_timeout" in connection.settings_dict["OPTIONS"]:
        extend_cursors(connection, _BulkCursor)


def _add_to(wrapper: Any) -> None:
    settings_dict = connections.settings[wrapper.alias]
    if _uses_only_unix_sockets(settings_dict) or not (missing := find_missing_timeouts(settings_dict)):
        return
    # A new dictionary, because aliases can share one, and other threads can be reading it.
    settings_dict["OPTIONS"] = {**missing, **settings_dict["OPTIONS"]}
    if (pool := connection_pools(wrapper).get(wrapper.alias)) and isinstance(pool.kwargs, dict):
        pool.kwargs = {**missing, **pool.kwargs}
        drain_pool(pool)
    if wrapper.connection is not None and not has_open_transaction(wrapper):
        wrapper.close()


def _uses_only_unix_sockets(settings_dict: Mapping[str, Any]) -> bool:
    configured = _resolve(settings_dict)
    if hosts := configured.get("hostaddr") or configured.get("host"):
        return all(host.startswith(("/", "@")) for host in hosts.split(","))
    return bool(settings_dict["ENGINE"].startswith("django."))  # Another backend may supply a host.


def _resolve(settings_dict: Mapping[str, Any]) -> dict[str, str]:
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
    """A mixin for psycopg's cursors that suspends ``tcp_user_timeout`` during ``executemany()`` and ``copy()``.

    These keep sending while the server works. Linux would also apply the timeout to a healthy server that is too busy
    to read. The server reads any other statement completely before it runs it.
    """

    def executemany(self: Any, *args: Any, **options: Any) -> Any:
        with _without_timeout(self.connection):
            return super().executemany(*args, **options)  # type: ignore[misc]

    @contextmanager
    def copy(self: Any, *args: Any, **options: Any) -> Iterator[Any]:
        with _without_timeout(self.connection), super().copy(*args, **options) as copy:  # type: ignore[misc]
            yield copy


@contextmanager
def _without_timeout(connection: psycopg.Connection[Any]) -> Iterator[None]:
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
