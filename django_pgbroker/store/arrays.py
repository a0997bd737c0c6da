"""Format array parameters as PostgreSQL literals, so that their type doesn't depend on the values."""

from collections.abc import Iterable
from datetime import UTC, datetime


def array_of_numbers(values: Iterable[object]) -> str:
    """Return a literal such as ``{1,2.5,NULL}``."""
    return "{" + ",".join(["NULL" if value is None else str(value) for value in values]) + "}"


def array_of_integers(values: Iterable[int]) -> str:
    """Return a literal such as ``{1,2,3}``. The values can be members of an ``IntEnum``."""
    return "{" + ",".join(map(int.__repr__, values)) + "}"


def array_of_booleans(values: Iterable[bool]) -> str:
    return "{" + ",".join(["t" if value else "f" for value in values]) + "}"


def array_of_texts(values: Iterable[str | None]) -> str:
    """Return a literal such as ``{"a","b",NULL}``."""
    return "{" + ",".join([_quote(value) for value in values]) + "}"


def array_of_datetimes(values: Iterable[datetime | None]) -> str:
    """Return a literal such as ``{"2026-11-30T06:00:00+00:00",NULL}``. The values must be aware."""
    return array_of_texts(None if value is None else value.astimezone(UTC).isoformat() for value in values)


def _quote(text: str | None) -> str:
    if text is None:
        return "NULL"
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
