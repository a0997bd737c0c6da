"""Choose the database alias for an operation, and open a gateway on the caller's connection to it."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar

from django.db import connections

from django_pgbroker.conf import current_database, get_settings, selected_database
from django_pgbroker.domain.errors import (
    ConfigurationError,
    GroupNotFound,
    InvalidOption,
    UnknownJobType,
    UnknownQueue,
    show_value,
)
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.validation import plain
from django_pgbroker.lazy import lazy_function
from django_pgbroker.runtime.db.django_connections import has_open_transaction
from django_pgbroker.runtime.db.interruptions import finish_interrupted_statement
from django_pgbroker.runtime.django_internals import are_tests_running, atomic_blocks, is_test_case_block
from django_pgbroker.store.gateway import CallerGateway, autocommit

#: Keys of a database's settings, and the connection options that can take their place.
_ADDRESS_KEYS = {"NAME": "dbname", "HOST": "host", "PORT": "port"}

_REQUEST_LOCK_TIMEOUT_MILLISECONDS = 3_000

_open_inline_gateway = lazy_function("django_pgbroker.inline.gateway.InlineGateway")
_follow_project_clock = lazy_function("django_pgbroker.testing.project_clock.follow_project_clock")
_ignores_inline: ContextVar[bool] = ContextVar("pgbroker_ignores_inline", default=False)


def open_caller_gateway(alias: str) -> CallerGateway:
    """Like ``open_table_gateway()``. With ``INLINE``, return a gateway to the jobs in memory instead."""
    if get_settings().inline and not _ignores_inline.get():
        gateway: CallerGateway = _open_inline_gateway(check_alias(alias))
        return gateway
    return open_table_gateway(alias)


@contextmanager
def ignoring_inline() -> Iterator[None]:
    """Use the job tables even with ``INLINE``, so that ``migrate`` leaves them ready for workers."""
    token = _ignores_inline.set(True)
    try:
        yield
    finally:
        _ignores_inline.reset(token)


def check_alias(alias: str) -> str:
    """Return the alias as a plain string, or raise ``ConfigurationError`` if it does not exist."""
    alias = plain(alias)
    if alias not in connections.settings:
        hint = suggest(alias, connections.settings)
        raise ConfigurationError(f"The database {show_value(alias)} is not defined in DATABASES. {hint}".rstrip())
    return alias


def open_table_gateway(alias: str) -> CallerGateway:
    """Return a gateway on Django's connection for ``alias``.

    Raises:
        ConfigurationError: The alias does not exist or is not PostgreSQL.
    """
    alias = plain(alias)
    if alias not in connections.settings:
        check_alias(alias)
    connection = connections[alias]
    if connection.vendor != "postgresql":
        raise ConfigurationError(
            f"The database {alias!r} uses {connection.vendor}. django_pgbroker requires PostgreSQL. For "
            "development without it, set PGBROKER['INLINE'] to True."
        )
    finish_interrupted_statement(connection)
    if are_tests_running():
        _follow_project_clock(connection)
    return CallerGateway(alias, connection)


def list_open_transactions() -> list[str]:
    """Return the queue databases on which the caller has a transaction, ``DATABASE`` first. This never connects."""
    return [alias for alias in get_settings().databases if _has_transaction(alias)]


def _has_transaction(alias: str) -> bool:
    """Return whether a transaction is open. That of a ``TestCase`` is ignored, so tests route jobs as in production."""
    connection = connections[alias]
    if connection.in_atomic_block:
        return not is_test_case_block(atomic_blocks(connection)[-1])
    if not connection.settings_dict["AUTOCOMMIT"]:
        return True
    return connection.connection is not None and has_open_transaction(connection)


def alias_for_tenant(tenant: str) -> str:
    """Return the alias for a tenant's run groups and signals: that of its own queue, if it has one."""
    return alias_for_queue(get_settings().tenant(tenant).queue, None)


def alias_for_queue(queue: str | None, using: str | None) -> str:
    """Return the alias for an operation on a queue. The caller's or the admin's choice comes first."""
    if using or selected_database.get() or not isinstance(queue, str):
        return using or current_database()
    return get_settings().database_of(queue)


def on_each_database[T](using: str | None, run: Callable[[str], T]) -> list[T]:
    """Call ``run`` for the selected database, or else for each one. An unknown name is only an error in all of them."""
    selected = using or selected_database.get()
    results, errors = [], []
    for alias in [selected] if selected else get_settings().databases:
        try:
            results.append(run(alias))
        except (UnknownJobType, UnknownQueue, GroupNotFound, InvalidOption) as error:
            errors.append(error)
    if not results:
        raise errors[0]
    return results


def alias_for_id(row_id: object, using: str | None) -> str:
    """Like ``alias_for_queue()``, for a job ID or a run group's ID or name."""
    if using or selected_database.get() or not isinstance(row_id, int):
        return using or current_database()
    return get_settings().database_of_id(row_id)


def committing(alias: str) -> AbstractContextManager[None]:
    """Commit the block's work even with ``AUTOCOMMIT = False``. For commands, which have no caller to commit it."""
    return autocommit(connections[alias])


@contextmanager
def limiting_lock_waits(alias: str | None = None) -> Iterator[None]:
    """Make an action in a web request fail with ``BrokerDatabaseError`` instead of waiting for a long transaction."""
    with open_caller_gateway(alias or current_database()).limiting_lock_waits(_REQUEST_LOCK_TIMEOUT_MILLISECONDS):
        yield


def is_same_database(alias: str, other: str) -> bool:
    """Return whether the settings of two aliases point to the same database."""
    if alias == other:
        return True
    return {alias, other} <= set(connections.settings) and _address_of(alias) == _address_of(other)


def _address_of(alias: str) -> tuple[str, ...]:
    config = connections[alias].settings_dict
    options = config["OPTIONS"]
    values = [config.get(key) or options.get(option) for key, option in _ADDRESS_KEYS.items()]
    return tuple(str(value or "") for value in (*values, options.get("hostaddr"), options.get("service")))
