"""How commands report failure: exit statuses, and messages for database errors."""

from enum import IntEnum

import psycopg
from django.db import Error

from django_pgbroker.domain.text import make_lines_printable


class ExitCode(IntEnum):
    """A command's exit status. Scripts rely on these numbers, so they never change."""

    #: Everything was done, or handed to a background job.
    DONE = 0
    #: A value is invalid, or the database is unreachable.
    ERROR = 1
    #: argparse rejected the command line.
    USAGE = 2
    #: Some objects were changed and others were refused.
    PARTIAL = 3
    #: The user given with ``--as`` lacks permission, or the action was not confirmed.
    NOT_PERMITTED = 4
    #: Nothing matched, or everything was refused.
    NOTHING = 5


EXIT_CODES_HELP = """exit status:
  0  Success.
  1  Error, such as an invalid value or an unreachable database.
  2  Invalid command line.
  3  Partial success. Each refused object is reported.
  4  Permission denied, or not confirmed.
  5  Nothing changed: nothing matched, or everything was refused.
"""

#: The shell's status for a closed pipe: 128 + SIGPIPE.
BROKEN_PIPE = 141

#: The shell's status for Ctrl-C: 128 + SIGINT.
INTERRUPTED = 130


#: The errors that occur if ``migrate`` has not been run for this release.
_UNMIGRATED = (
    psycopg.errors.InvalidSchemaName,
    psycopg.errors.UndefinedTable,
    psycopg.errors.UndefinedColumn,
    psycopg.errors.UndefinedFunction,
)


def describe_database_error(alias: str, error: Error) -> str:
    """Return a message with the cause of a database error and a suggested fix."""
    message, migrate = printable_message(error), f"manage.py migrate --database {alias}"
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


def printable_message(error: Exception) -> str:
    """Return an exception's message with its line breaks, but without other control characters."""
    return make_lines_printable(str(error).strip())
