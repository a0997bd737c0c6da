"""Open the internal connections of workers, maintenance and the listener, using Django's database settings."""

import re
from functools import partial
from types import SimpleNamespace
from typing import Any

import psycopg
from django.core.exceptions import ImproperlyConfigured
from django.db import OperationalError, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg import sql
from psycopg.types.numeric import Int8Dumper

from django_pgbroker.conf import get_settings
from django_pgbroker.runtime.db.bounded_connection import BoundedConnection
from django_pgbroker.runtime.db.network_timeouts import find_missing_timeouts
from django_pgbroker.runtime.db.pooled_gateway import PooledGateway, ProxiedGateway, pooler_of
from django_pgbroker.runtime.db.poolers import Pooler, detect_pooler, detect_pooler_of, is_direct
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.sessions import FROZEN_SECONDS
from django_pgbroker.store.statement import ON_PRIMARY

#: A connection that is only needed for jobs is closed after this idle time. Reconnecting takes milliseconds.
IDLE_SECONDS = 30.0

#: The same, for one that a slot has opened in advance, and that no job has used.
UNUSED_SECONDS = 1.0

#: The default size of psycopg's pool.
POOL_SIZE = 4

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


def open_gateway(alias: str, role: str, **session_settings: str) -> Gateway:
    """Open an internal connection with autocommit and timeouts. Close it with ``gateway.connection.close()``.

    It only gets session settings and prepared statements if it is known to have its session to itself. Otherwise this
    returns a ``PooledGateway``.

    ``OperationalError`` is also raised if the server doesn't respond within ``statement_timeout`` plus a grace period.

    Args:
        alias: A key of ``settings.DATABASES``. In tests, the test database is used.
        role: The connection's purpose, shown in ``pg_stat_activity`` as ``pgbroker <role>``.
        session_settings: PostgreSQL settings that override the defaults.
    """
    return _open(alias, role, session_settings, tests_mode=True)


def open_stateless_gateway(alias: str, role: str, **session_settings: str) -> Gateway:
    """Like ``open_gateway()``, but don't spend a second connection on testing a pooler's mode."""
    return _open(alias, role, session_settings, tests_mode=False)


def open_session_gateway(alias: str, role: str, **session_settings: str) -> Gateway:
    """Like ``open_gateway()``, but use ``LISTEN_DATABASE`` if the alias has no session of its own to offer."""
    settings = get_settings()
    direct = settings.listening_alias(alias) or alias
    if direct != alias and not settings.is_pooled(alias):
        gateway = open_gateway(alias, role, **session_settings)
        if not pooler_of(gateway).shares_sessions:
            return gateway
        gateway.connection.close()
    return open_gateway(direct, role, **session_settings)


def open_connection(alias: str, role: str, **session_settings: str) -> psycopg.Connection[tuple[Any, ...]]:
    """Return the connection of ``open_gateway()``. If it shares sessions, its own statements get no settings."""
    return open_gateway(alias, role, **session_settings).connection


def find_pooler(alias: str, connection: psycopg.Connection[Any]) -> Pooler:
    """Return what is between an open connection of an alias and its server, whatever ``TRANSACTION_POOLER`` says."""
    return detect_pooler_of(connection, partial(open_probe, alias))


def _open(alias: str, role: str, overrides: dict[str, str], *, tests_mode: bool) -> Gateway:
    wrapper, declared = connections[alias], get_settings().declared_pooler(alias)
    connection = _connect(wrapper, role)
    try:
        if declared:
            pooler = Pooler.TRANSACTION
        elif declared is None and tests_mode:
            pooler = detect_pooler(connection, partial(open_probe, alias))
        elif is_direct(connection):
            pooler = Pooler.NONE
        else:
            pooler = Pooler.UNKNOWN if declared is None else Pooler.SESSION
        return make_gateway(connection, alias, pooler, overrides)
    except BaseException:
        connection.close()
        raise


def open_probe(alias: str) -> BoundedConnection:
    """Open a connection for the test of a pooler's mode."""
    return _connect(connections[alias], "probe")


def make_gateway(connection: BoundedConnection, alias: str, pooler: Pooler, overrides: dict[str, str]) -> Gateway:
    """Set up a connection that has no session state yet."""
    settings = _compose_settings(connection, connections[alias], overrides, is_local=pooler.shares_sessions)
    _set_up(connection, settings)
    if pooler.shares_sessions:
        return PooledGateway(connection, settings, alias, pooler)
    connection.prepare_threshold = 0
    return Gateway(connection, alias) if pooler is Pooler.NONE else ProxiedGateway(connection, alias)


def require_primary(connection: psycopg.Connection[tuple[Any, ...]]) -> None:
    """Raise ``ReadOnlySqlTransaction`` if the server is read-only, without waiting for a write to fail."""
    query = f"{ON_PRIMARY}select current_setting('transaction_read_only')"
    if connection.execute(query, prepare=False).fetchone() == ("on",):
        raise psycopg.errors.ReadOnlySqlTransaction("The server is read-only.")


def _connect(wrapper: BaseDatabaseWrapper, role: str) -> BoundedConnection:
    """Let the alias's backend connect, because it may supply the credentials, and take over the connection."""
    options = {**find_missing_timeouts(wrapper.settings_dict), **wrapper.settings_dict["OPTIONS"]}
    options["application_name"] = f"pgbroker {role}"[:_NAME_LIMIT]
    pool = options.pop("pool", None)
    # The names of statements that the backend prepares would clash with ours.
    options.pop("prepare_threshold", None)
    if get_settings().is_pooled(wrapper.alias):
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
    connection.prepare_threshold = None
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
    *_, seconds = connection.execute(settings + limit, prepare=False).fetchall()[0]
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
