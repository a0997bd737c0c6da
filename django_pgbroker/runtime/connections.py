"""Open the internal connections of workers, maintenance and the listener, using Django's database settings."""

import re
from types import SimpleNamespace
from typing import Any

import psycopg
from django.core.exceptions import ImproperlyConfigured
from django.db import OperationalError, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg import sql
from psycopg.types.numeric import Int8Dumper

from django_pgbroker.conf import get_settings
from django_pgbroker.runtime.bounded_connection import BoundedConnection
from django_pgbroker.runtime.network_timeouts import find_missing_timeouts
from django_pgbroker.runtime.pooled_gateway import PooledGateway
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.sessions import FROZEN_SECONDS

#: A connection that is only needed for jobs is closed after this idle time. Reconnecting takes milliseconds.
IDLE_SECONDS = 30.0

#: PostgreSQL keeps 63 bytes of an application name.
_NAME_LIMIT = 63

#: How long to wait beyond ``statement_timeout`` before assuming that the server will never respond.
_GRACE_SECONDS = 5.0

#: ``transaction_timeout`` is new in PostgreSQL 17. Earlier versions never end a frozen client's pipelined transaction.
_TRANSACTION_TIMEOUT_SINCE = 170_000

#: The planner settings prevent a scan of the job table when its statistics were collected while it was empty. Generic
#: plans are forced because PostgreSQL would otherwise plan each claim again. Memoizing only adds cost, because
#: nearly every lookup is for a different job or key.
_SESSION_SETTINGS = {
    "default_transaction_isolation": "read committed",
    "timezone": "UTC",
    "intervalstyle": "postgres",
    "statement_timeout": "30s",
    "lock_timeout": "5s",
    "idle_in_transaction_session_timeout": f"{FROZEN_SECONDS:g}s",
    "enable_seqscan": "off",
    "enable_bitmapscan": "off",
    "enable_sort": "off",
    "enable_memoize": "off",
    "jit": "off",
    "plan_cache_mode": "force_generic_plan",
    "pgbroker.tenants": "*",
}

#: The SQLSTATEs for a prepared statement that already exists or is missing, which indicate a shared session.
_PREPARED_STATEMENT_ERRORS = ("42P05", "26000")

#: The messages of PostgreSQL, PgBouncer and psycopg_pool.
_NO_CONNECTIONS = re.compile(
    "too many (connections|clients)|remaining connection slots are reserved|no more connections allowed"
    "|couldn't get a connection after",
    re.IGNORECASE,
)


def open_connection(alias: str, role: str, **session_settings: str) -> psycopg.Connection[tuple[Any, ...]]:
    """Open an internal connection with autocommit, prepared statements and timeouts.

    ``OperationalError`` is also raised if the server doesn't respond within ``statement_timeout`` plus a grace period.

    Args:
        alias: A key of ``settings.DATABASES``. In tests, the test database is used.
        role: The connection's purpose, shown in ``pg_stat_activity`` as ``pgbroker <role>``.
        session_settings: PostgreSQL settings that override the defaults.
    """
    wrapper = connections[alias]
    connection = _connect(wrapper, role, is_pooled=False)
    _set_up(connection, _compose_settings(connection, wrapper, session_settings, is_local=False))
    return connection


def open_gateway(alias: str, role: str, **session_settings: str) -> Gateway:
    """Like ``open_connection()``, but return a gateway that also works through a pooler.

    Close it with ``gateway.connection.close()``.
    """
    if not get_settings().is_pooled(alias):
        return Gateway(open_connection(alias, role, **session_settings), alias)
    wrapper = connections[alias]
    connection = _connect(wrapper, role, is_pooled=True)
    settings = _compose_settings(connection, wrapper, session_settings, is_local=True)
    _set_up(connection, settings)
    return PooledGateway(connection, settings, alias)


def require_primary(connection: psycopg.Connection[tuple[Any, ...]]) -> None:
    """Raise ``ReadOnlySqlTransaction`` if the server is read-only, without waiting for a write to fail."""
    if connection.execute("show transaction_read_only", prepare=False).fetchone() == ("on",):
        raise psycopg.errors.ReadOnlySqlTransaction("The server is read-only.")


def _connect(wrapper: BaseDatabaseWrapper, role: str, *, is_pooled: bool) -> BoundedConnection:
    """Let the alias's backend connect, because it may supply the credentials, and take over the connection."""
    options = {**find_missing_timeouts(wrapper.settings_dict), **wrapper.settings_dict["OPTIONS"]}
    options["application_name"] = f"pgbroker {role}"[:_NAME_LIMIT]
    pool = options.pop("pool", None)
    # The names of statements that the backend prepares would clash with ours.
    options.pop("prepare_threshold", None)
    if is_pooled:
        # A pooler refuses startup options. The empty string also overrides PGOPTIONS.
        options["options"] = ""
    backend: Any = type(wrapper)({**wrapper.settings_dict, "OPTIONS": options}, wrapper.alias)
    if isinstance(pool, dict) and "connection_class" in pool:
        backend.Database = SimpleNamespace(**{**vars(psycopg), "connect": pool["connection_class"].connect})
    try:
        opened = backend.get_new_connection(backend.get_connection_params())
    except (psycopg.Error, ImproperlyConfigured):
        raise
    except Exception as error:
        # A credential service that is down is an outage like any other.
        raise psycopg.OperationalError(f"The database backend could not connect: {error!r}") from error
    connection = BoundedConnection.take_over(opened)
    connection.prepare_threshold = None if is_pooled else 0
    connection.adapters.register_dumper(int, Int8Dumper)
    return connection


def _compose_settings(
    connection: BoundedConnection, wrapper: BaseDatabaseWrapper, overrides: dict[str, str], *, is_local: bool
) -> sql.Composed:
    """Return a statement that applies the settings to the session, or with ``is_local`` to the transaction."""
    assumed_role = wrapper.settings_dict.get("OPTIONS", {}).get("assume_role")
    values = {**({"role": assumed_role} if assumed_role else {}), **_SESSION_SETTINGS, **overrides}
    if connection.info.server_version < _TRANSACTION_TIMEOUT_SINCE:
        values.pop("transaction_timeout", None)
    assignments = sql.SQL(", ").join(
        sql.SQL("set_config({}, {}, {})").format(sql.Literal(key), sql.Literal(value), sql.Literal(is_local))
        for key, value in values.items()
    )
    return sql.SQL("select {}").format(assignments)


def _set_up(connection: BoundedConnection, settings: sql.Composed) -> None:
    """Apply the settings, and derive the client-side timeout from ``statement_timeout``."""
    limit = sql.SQL(", extract(epoch from current_setting('statement_timeout')::interval)::float8")
    try:
        *_, seconds = connection.execute(settings + limit, prepare=False).fetchall()[0]
    except BaseException:
        connection.close()
        raise
    connection.silence_seconds = seconds + min(seconds, _GRACE_SECONDS) if seconds else None


def is_out_of_connections(error: BaseException) -> bool:
    """Return whether the server, a pooler or Django's pool had no connection left.

    libpq reports no SQLSTATE for a failed connection attempt, so this depends on the English message.
    """
    return isinstance(error, psycopg.OperationalError | OperationalError) and bool(_NO_CONNECTIONS.search(str(error)))


def describe_error(error: Exception) -> str:
    """Return an error's message, with a hint if the likely cause is a pooler."""
    text = str(error).strip()
    if getattr(error, "sqlstate", None) in _PREPARED_STATEMENT_ERRORS:
        text += (
            " (The database appears to be behind a pooler in transaction mode. Set PGBROKER['TRANSACTION_POOLER'] "
            "to True, or connect directly.)"
        )
    return text
