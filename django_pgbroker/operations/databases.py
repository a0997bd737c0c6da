"""Reach the broker's tables by the alias that a caller names. Used by every operation."""

from django.db import connections

from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.names import suggest
from django_pgbroker.store.gateway import CallerGateway


def open_caller_gateway(alias: str) -> CallerGateway:
    """A gateway on the caller's connection.

    Args:
        alias: a key of ``settings.DATABASES``.

    Raises:
        ConfigurationError: there is no such alias, or it is not PostgreSQL.
    """
    if alias not in connections.settings:
        raise ConfigurationError(
            f"The database {alias!r} is not defined in DATABASES. {suggest(alias, connections.settings)}".rstrip()
        )
    connection = connections[alias]
    if connection.vendor != "postgresql":
        raise ConfigurationError(
            f"The database {alias!r} uses {connection.vendor}. django_pgbroker requires PostgreSQL."
        )
    return CallerGateway(alias, connection)


def is_same_database(alias: str, other: str) -> bool:
    """Whether two aliases lead to one database, as their settings say; an unknown alias leads nowhere."""
    if alias == other:
        return True
    return {alias, other} <= set(connections.settings) and _place_of(alias) == _place_of(other)


def _place_of(alias: str) -> tuple[str, ...]:
    given = connections[alias].settings_dict
    return tuple(str(given.get(name) or "") for name in ("NAME", "HOST", "PORT"))
