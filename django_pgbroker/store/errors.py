"""Exceptions that wrap database errors. They subclass Django's, so ``except DatabaseError`` still catches them."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Self

import psycopg
from django.db import DatabaseError, DataError, InterfaceError, OperationalError
from django.db.transaction import TransactionManagementError

from django_pgbroker.domain.errors import PgbrokerError

#: Serialization failure, deadlock and lock not available. Retrying the transaction may succeed.
_CONFLICTS = frozenset({"40001", "40P01", "55P03"})
_LOCKED = "55P03"
#: Undefined table, function, type, schema or column, or a row that has more fields than its type.
_NOT_MIGRATED = frozenset({"42P01", "42883", "42704", "3F000", "42703", "42846"})
#: The current transaction is aborted.
_ABORTED = "25P02"


class BrokerDatabaseError(PgbrokerError, DatabaseError):
    """A query failed. You can still commit your transaction, unless it has made over 16 calls that enqueue.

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
    """The database cannot store a value."""

    code = "database_data_error"


class BrokerUnavailable(BrokerDatabaseError, OperationalError):
    """The database cannot be reached, or has no free connections."""

    code = "database_unavailable"


class EnqueueConflict(BrokerDatabaseError, OperationalError):
    """An enqueue or action conflicted with a concurrent transaction. Roll back and retry the whole transaction."""

    code = "enqueue_conflict"


def find_sqlstate(error: BaseException) -> str | None:
    """Return the SQLSTATE of a Django or psycopg error. Use it instead of the message, which may be translated."""
    for candidate in (error, error.__cause__):
        if state := getattr(candidate, "sqlstate", None):
            return str(state)
    return None


def find_constraint(error: BaseException) -> str | None:
    """Return the name of the constraint or index that caused a Django or psycopg error."""
    for candidate in (error, error.__cause__):
        if isinstance(candidate, psycopg.Error):
            return candidate.diag.constraint_name
    return None


def is_transient(error: BaseException) -> bool:
    """Return whether the error is a serialization failure or a deadlock, so that an immediate retry may succeed."""
    return find_sqlstate(error) in _CONFLICTS - {_LOCKED}


def is_lock_timeout(error: BaseException) -> bool:
    """Return whether waiting for a lock timed out."""
    return find_sqlstate(error) == _LOCKED


def is_not_migrated(error: BaseException) -> bool:
    """Return whether a pgbroker table, column, function or type is missing."""
    return find_sqlstate(error) in _NOT_MIGRATED


def is_read_only(error: BaseException) -> bool:
    """Return whether a read-only server, such as a standby after a failover, rejected a write."""
    return find_sqlstate(error) == "25006"


def wrap_database_error(error: DatabaseError | InterfaceError, purpose: str) -> BrokerDatabaseError:
    """Convert a Django database error. ``purpose`` completes the message "could not ..."."""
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
        latest = max(path.stem for path in (Path(__file__).parents[1] / "migrations").glob("[0-9]*.py*"))
        return BrokerDatabaseError.of(
            error,
            f'{text}\nIn a data migration, add ("django_pgbroker", "{latest}") to its dependencies. If another '
            "database has already applied that data migration, run `manage.py migrate django_pgbroker` first "
            "instead.\nAnywhere else, run `manage.py migrate` on this database.",
        )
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


@contextmanager
def wrapping_database_errors(purpose: str) -> Iterator[None]:
    """Apply ``wrap_database_error()`` to the errors of the block."""
    try:
        yield
    except BrokerDatabaseError:
        raise
    except (DatabaseError, InterfaceError) as error:
        raise wrap_database_error(error, purpose) from error
