"""Errors of the broker that are database errors too: ``except django.db.DatabaseError`` of the caller still works."""

from typing import Self

import psycopg
from django.db import DatabaseError, DataError, InterfaceError, OperationalError
from django.db.transaction import TransactionManagementError

from django_pgbroker.domain.errors import PgbrokerError

#: serialisation failure, deadlock, lock not available: the same transaction may well succeed when it is run again
_CONFLICTS = frozenset({"40001", "40P01", "55P03"})
_LOCKED = "55P03"
#: undefined table, undefined function, undefined type, no such schema
_NOT_MIGRATED = frozenset({"42P01", "42883", "42704", "3F000"})
#: in failed SQL transaction
_ABORTED = "25P02"


class BrokerDatabaseError(PgbrokerError, DatabaseError):
    """A query failed. Other writes in your transaction are not affected.

    Attributes:
        sqlstate (str | None): PostgreSQL's error code, or `None` if the server did not respond.
    """

    code = "database_error"
    sqlstate: str | None = None

    @classmethod
    def of(cls, error: Exception, text: str) -> Self:
        """Wrap a database error, keeping its SQLSTATE."""
        wrapped = cls(text)
        wrapped.sqlstate = find_sqlstate(error)
        return wrapped


class BrokerDataError(BrokerDatabaseError, DataError):
    """A value that the database cannot hold."""

    code = "database_data_error"


class BrokerUnavailable(BrokerDatabaseError, OperationalError):
    """The database cannot be reached, or has no connection to spare."""

    code = "database_unavailable"


class EnqueueConflict(BrokerDatabaseError, OperationalError):
    """The job was not enqueued because of a concurrent transaction. Roll back and retry the whole transaction."""

    code = "enqueue_conflict"


def find_sqlstate(error: BaseException) -> str | None:
    """The server's code behind a Django or psycopg error; decisions rest on it, never on the message's language."""
    for candidate in (error, error.__cause__):
        if state := getattr(candidate, "sqlstate", None):
            return str(state)
    return None


def find_constraint(error: BaseException) -> str | None:
    """The name of the constraint or index that a Django or psycopg error is about."""
    for candidate in (error, error.__cause__):
        if isinstance(candidate, psycopg.Error):
            return candidate.diag.constraint_name
    return None


def is_passing(error: BaseException) -> bool:
    """Whether a concurrent transaction was in the way that is over now: the same may well succeed at once."""
    return find_sqlstate(error) in _CONFLICTS - {_LOCKED}


def is_locked_out(error: BaseException) -> bool:
    """Whether another transaction holds what was needed, and was waited for as long as the limit says."""
    return find_sqlstate(error) == _LOCKED


def is_not_migrated(error: BaseException) -> bool:
    """Whether a table, function or type of the schema is missing."""
    return find_sqlstate(error) in _NOT_MIGRATED


def is_read_only(error: BaseException) -> bool:
    """Whether a write was refused by a read-only server, such as a standby after a failover."""
    return find_sqlstate(error) == "25006"


def wrap_database_error(error: DatabaseError | InterfaceError, purpose: str) -> BrokerDatabaseError:
    """The broker's error for one of Django's.

    Args:
        error: as caught.
        purpose: what was attempted, as the object of "could not".
    """
    if isinstance(error, BrokerDatabaseError):
        return error
    text = f"could not {purpose}: {error}".rstrip()
    sqlstate = find_sqlstate(error)
    if sqlstate == _LOCKED:
        return EnqueueConflict.of(
            error, f"{text}\nAnother transaction holds a required lock. Roll back and retry the transaction."
        )
    if sqlstate in _CONFLICTS:
        return EnqueueConflict.of(error, f"{text}\nRoll back and retry the transaction.")
    if is_not_migrated(error):
        return BrokerDatabaseError.of(error, f"{text}\nRun `manage.py migrate` on this database.")
    if sqlstate == _ABORTED or isinstance(error, TransactionManagementError):
        return BrokerDatabaseError.of(
            error,
            (
                f"{text}\nAn earlier query in this transaction failed. Roll back and retry the transaction. To "
                "continue after an expected error, wrap that query in its own atomic block."
            ),
        )
    if isinstance(error, DataError):
        return BrokerDataError.of(error, text)
    if isinstance(error, OperationalError | InterfaceError):
        return BrokerUnavailable.of(error, text)
    return BrokerDatabaseError.of(error, text)
