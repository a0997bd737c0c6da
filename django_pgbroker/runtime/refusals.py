"""Recognize the errors with which a database refuses work for now, so that nothing was written and waiting can help."""

from collections.abc import Iterator

import psycopg
from django.db import DEFAULT_DB_ALIAS, Error, connections

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.directives import Directive
from django_pgbroker.runtime.connections import is_out_of_connections
from django_pgbroker.runtime.network_timeouts import resolve_options
from django_pgbroker.store.errors import BrokerDatabaseError, find_sqlstate, is_read_only

_DISK_FULL = "53100"
_MAX_CAUSES = 10


def find_refusal(error: BaseException) -> BaseException | None:
    """Return the refusal that caused an error, if any. A handler's own directive takes precedence.

    A read-only or full server only counts for our own writes. A handler that writes to a replica has a bug.
    """
    for cause in _walk_causes(error):
        # Not isinstance(): an exception can override __class__.
        if issubclass(type(cause), BrokerDatabaseError) and any(map(is_write_refused, _walk_causes(cause))):
            return cause
        if issubclass(type(cause), Error) and (is_out_of_connections(cause) or find_refused_alias(cause)):
            return cause
    return None


def is_write_refused(error: BaseException) -> bool:
    return is_read_only(error) or find_sqlstate(error) == _DISK_FULL


def find_refused_alias(error: BaseException) -> str | None:
    """Return the alias of the project's main database or of a queue's, if Django failed to connect to that database.

    libpq reports no SQLSTATE for a failed login, but psycopg attaches the attempt to the error.
    """
    cause = error.__cause__
    if not isinstance(cause, psycopg.OperationalError) or cause.pgconn is None:
        return None
    name = cause.pgconn.db.decode(errors="replace")
    for alias in (*get_settings().databases, DEFAULT_DB_ALIAS):
        database = connections.settings[alias]
        if connections[alias].vendor == "postgresql" and name == (
            database["NAME"] or resolve_options(database).get("dbname")
        ):
            return alias
    return None


def _walk_causes(error: BaseException | None) -> Iterator[BaseException]:
    for _ in range(_MAX_CAUSES):
        if error is None or issubclass(type(error), Directive):
            break
        yield error
        error = error.__cause__
