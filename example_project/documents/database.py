"""Check and migrate the demo's database, with one-line error messages."""

import os

from django.core.management import call_command
from django.db import Error, connection


class DatabaseUnusable(Exception):
    """The database cannot be used. The message explains why and what to do."""


class DatabaseStopped(DatabaseUnusable):
    """The database stopped while the demo was running."""

    def __init__(self) -> None:
        super().__init__("The database was stopped. Start the demo again.")


def migrate() -> None:
    """Connect and run the migrations.

    Raises:
        DatabaseUnusable: The connection or a migration failed.
    """
    try:
        connection.ensure_connection()
    except Error as error:
        raise DatabaseUnusable(_explain("connect to", error)) from error
    try:
        call_command("migrate", verbosity=0, interactive=False)
    except Error as error:
        raise DatabaseUnusable(_explain("migrate", error)) from error


def is_database_reachable() -> bool:
    """Return whether the database is reachable, reconnecting if the connection was lost."""
    try:
        if not connection.is_usable():
            connection.close()
            connection.ensure_connection()
    except Error:
        return False
    return True


def _explain(what: str, error: Error) -> str:
    reason = " ".join(str(error).split())
    if not os.environ.get("DATABASE_URL") and not os.environ.get("DATABASE_URL_FILE"):
        return f"Cannot {what} the database: {reason}"
    return (
        f"Cannot {what} the database in DATABASE_URL: {reason}. Check its role, host, port and database name, "
        "or unset it to use the bundled PostgreSQL."
    )
