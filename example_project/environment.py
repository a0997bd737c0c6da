"""Read and validate the DATABASE_URL and PORT environment variables for settings.py."""

from typing import Any

import environ
from django.core.exceptions import ImproperlyConfigured

SCHEMES = ("postgres", "postgresql", "psql", "pgsql")
EXAMPLE = "postgres://user@host/database"
HIGHEST_PORT = 65_535


def read_database(env: environ.Env) -> dict[str, Any]:
    """Return the ``DATABASES`` entry for DATABASE_URL. Errors omit the URL, because it may contain a password.

    Raises:
        ImproperlyConfigured: The value is not the URL of a PostgreSQL database.
    """
    scheme, found, _ = env("DATABASE_URL").partition("://")
    if not found:
        raise _bad_url("it has no scheme")
    if scheme not in SCHEMES:
        raise _bad_url(f"its scheme is not one of {', '.join(SCHEMES)}")
    try:
        entry: dict[str, Any] = env.db("DATABASE_URL")
    except ValueError as error:
        raise _bad_url(f"it cannot be parsed ({error})") from error
    if not entry["NAME"]:
        raise _bad_url("it has no database name")
    return entry


def _bad_url(reason: str) -> ImproperlyConfigured:
    return ImproperlyConfigured(
        f"DATABASE_URL is invalid: {reason}. Use the form {EXAMPLE}, or unset it to use the bundled PostgreSQL."
    )


def read_port(env: environ.Env, default: int) -> int:
    """Return the port for the demo's web server from PORT. 0 means any free port.

    Raises:
        ImproperlyConfigured: The value is not a valid port.
    """
    given: str = env("PORT", default=str(default)).strip() or str(default)
    # int() alone would also accept values such as 8_000.
    if not (given.isascii() and given.isdigit()) or int(given[:10]) > HIGHEST_PORT:
        raise ImproperlyConfigured(
            f"PORT must be an integer between 0 (any free port) and {HIGHEST_PORT}, got {given[:40]!r}. "
            "Set it to a port such as 8001, or unset it."
        )
    return int(given)
