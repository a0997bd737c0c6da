"""Find out whether a connection has a server session to itself, or shares sessions through a pooler.

PostgreSQL announces its process ID at connect. A pooler announces an ID of its own, but not its mode. So a second
connection tests the mode, and only a proof counts as session mode.
"""

from collections.abc import Callable
from contextlib import closing, suppress
from enum import StrEnum
from secrets import token_hex
from typing import Any

import psycopg

from django_pgbroker.runtime.db.bounded_connection import BoundedConnection
from django_pgbroker.store.gateway import run_directly
from django_pgbroker.store.statement import ON_PRIMARY

#: In a busy pool, the same server can answer a few times by chance.
_ROUNDS = 5

#: How long the second connection waits for a server. A full pool in session mode has none, so a repeated test is brief.
_WAIT_SECONDS = 3.0
_REPEAT_WAIT_SECONDS = 0.25

_NOTIFICATION_SECONDS = 1.0
_UNLISTEN_ATTEMPTS = 100


class Pooler(StrEnum):
    """What is between a connection and the server."""

    NONE = "none"
    SESSION = "session"
    TRANSACTION = "transaction"
    UNKNOWN = "unknown"

    @property
    def shares_sessions(self) -> bool:
        """Whether session state could reach other clients."""
        return self in (Pooler.TRANSACTION, Pooler.UNKNOWN)

    @property
    def description(self) -> str:
        return {
            Pooler.NONE: "Connected directly, without a pooler.",
            Pooler.SESSION: "Connected through a pooler in session mode.",
            Pooler.TRANSACTION: "Connected through a pooler in transaction mode, so settings are transaction-local.",
            Pooler.UNKNOWN: "Connected through a pooler whose mode is unknown, so settings are transaction-local.",
        }[self]


#: The result of this process's latest test of each pool.
_found: dict[tuple[str, ...], Pooler] = {}


def is_direct(connection: psycopg.Connection[Any]) -> bool:
    """Return whether the server itself accepted the connection. This starts no transaction."""
    return read_process_id(connection) == connection.info.backend_pid


def detect_pooler_of(connection: psycopg.Connection[Any], connect: Callable[[], BoundedConnection]) -> Pooler:
    """Return the pooler of a connection that can't be used for a test. Each pool is tested once, on new connections."""
    if is_direct(connection):
        return Pooler.NONE
    if (pool := _identify_pool(connection)) not in _found:
        with suppress(psycopg.Error), closing(connect()) as tested:
            tested.silence_seconds = _WAIT_SECONDS
            detect_pooler(tested, connect)
    return _found.setdefault(pool, Pooler.UNKNOWN)


def detect_pooler(connection: BoundedConnection, connect: Callable[[], BoundedConnection]) -> Pooler:
    """Test a new connection. ``connect`` opens a second one to the same address, if that is needed.

    Session mode is tested every time, because the pooler may have been restarted in another mode.
    """
    process_id = read_process_id(connection)
    if process_id == connection.info.backend_pid:
        return Pooler.NONE
    pool = _identify_pool(connection)
    if (pooler := _found.get(pool)) is Pooler.TRANSACTION:
        return pooler
    was_session = pooler is Pooler.SESSION
    try:
        with closing(connect()) as other:
            other.silence_seconds = _REPEAT_WAIT_SECONDS if was_session else _WAIT_SECONDS
            is_shared = _changes_server(connection, other, process_id)
            pooler = Pooler.TRANSACTION if is_shared else _test_notification(connection, other)
    except psycopg.Error:  # The pool is full, or the server is a standby, which can't listen.
        is_unchanged = read_process_id(connection) == process_id
        pooler = Pooler.SESSION if was_session and is_unchanged else Pooler.UNKNOWN
    _found[pool] = pooler
    return pooler


def wait_for_server(connection: BoundedConnection) -> None:
    """Raise ``OperationalError`` if a full pool gives a new connection no server."""
    connection.silence_seconds = _WAIT_SECONDS
    read_process_id(connection)


def _changes_server(connection: BoundedConnection, other: BoundedConnection, process_id: int) -> bool:
    """A pooler that rotates its servers changes the first ID. One that reuses the latest gives it to ``other``."""
    return any(
        {read_process_id(connection), read_process_id(connection)} != {process_id}
        or read_process_id(other) == process_id
        for _ in range(_ROUNDS)
    )


def _test_notification(connection: BoundedConnection, other: BoundedConnection) -> Pooler:
    """Only a connection that keeps its server receives a notification while it is idle.

    Process IDs can't prove that, because a load balancer may have sent the two connections to different poolers.
    """
    channel = f"pgbroker_probe_{token_hex(8)}"
    late: list[psycopg.Notify] = []
    on_late = late.append
    connection.add_notify_handler(on_late)
    process_id = read_process_id(connection, f"listen {channel}; ")
    try:
        other.execute(f"notify {channel}", prepare=False)
        if connection.has_input(_NOTIFICATION_SECONDS):
            connection.pgconn.consume_input()
            if connection.pgconn.notifies():
                return Pooler.SESSION
    finally:
        with suppress(psycopg.Error):
            for _ in range(_UNLISTEN_ATTEMPTS):
                if read_process_id(connection, f"unlisten {channel}; ") == process_id:
                    break
        connection.remove_notify_handler(on_late)
    return Pooler.UNKNOWN if late else Pooler.TRANSACTION


def read_process_id(connection: psycopg.Connection[Any], before: str = ON_PRIMARY) -> int:
    """Return the ID of the server process that runs the next query, which starts with ``before``."""
    return int(run_directly(connection, f"{before}select pg_backend_pid()").get_value(0, 0) or 0)


def _identify_pool(connection: psycopg.Connection[Any]) -> tuple[str, ...]:
    """PgBouncer can have a mode for each database and each user."""
    info = connection.info
    return (info.host, str(info.port), info.dbname, info.user)
