"""Error messages for database failures in commands."""

import psycopg
from django.db import Error

from django_pgbroker.domain.text import make_lines_printable

#: The errors that occur if ``migrate`` has not been run for this release.
_UNMIGRATED = (
    psycopg.errors.InvalidSchemaName,
    psycopg.errors.UndefinedTable,
    psycopg.errors.UndefinedColumn,
    psycopg.errors.UndefinedFunction,
)


def tell_refusal(alias: str, error: Error) -> str:
    """Return a message with the cause of a database error and a suggested fix."""
    message, migrate = write_lines(error), f"manage.py migrate --database {alias}"
    if isinstance(error.__cause__, _UNMIGRATED):
        return (
            f"Database {alias!r} is missing pgbroker tables or columns ({message.splitlines()[0]}). Run `{migrate}` "
            "first."
        )
    if isinstance(error.__cause__, psycopg.errors.InsufficientPrivilege):
        return (
            f"The login for database {alias!r} lacks a privilege ({message.splitlines()[0]}). Use a login with the "
            "operator role, or run `manage.py pgbroker_dbroles check`."
        )
    return (
        f"Could not query database {alias!r} ({message}). Check that it is running and that you have run `{migrate}`."
    )


def write_lines(error: Exception) -> str:
    """Return an exception's message with its line breaks, but without other control characters."""
    return make_lines_printable(str(error).strip())
