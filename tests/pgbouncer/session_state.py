"""Read the session state that clients have left on a pool's server connections."""

from contextlib import ExitStack
from typing import Any, NamedTuple

from tests.pgbouncer.pgbouncer import PgBouncer

#: PgBouncer tracks these settings per client.
TRACKED = {"application_name", "client_encoding", "DateStyle", "standard_conforming_strings", "TimeZone"}


class SessionState(NamedTuple):
    """The session state left on one server connection."""

    settings: dict[str, str]
    role: str
    prepared: list[str]
    channels: list[str]
    advisory_locks: list[int]


#: The state of an unused server connection.
CLEAN = SessionState({}, "none", [], [], [])


def read_session_states(bouncer: PgBouncer) -> dict[int, SessionState]:
    """Return the state of every server connection by process ID. Each stays reserved until all have been read."""
    found = {}
    with ExitStack() as held:
        for _ in range(bouncer.pool_size):
            client = held.enter_context(bouncer.connect())
            held.enter_context(client.transaction())
            found[client.execute("select pg_backend_pid()").fetchall()[0][0]] = _read(client)
    return found


def _read(client: Any) -> SessionState:
    def column(query: str) -> list[Any]:
        return [row[0] for row in client.execute(query).fetchall()]

    settings = dict(client.execute("select name, setting from pg_settings where source = 'session'").fetchall())
    return SessionState(
        settings={name: value for name, value in settings.items() if name not in TRACKED},
        role=column("select current_setting('role')")[0],
        prepared=column("select statement from pg_prepared_statements"),
        channels=column("select pg_listening_channels()"),
        advisory_locks=column("select objid from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()"),
    )
