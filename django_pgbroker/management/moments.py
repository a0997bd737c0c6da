"""Parse durations and times on the command line, such as ``90s``, ``2h`` and ``2026-11-30T08:00+01:00``."""

import re
from argparse import ArgumentTypeError
from datetime import datetime, timedelta

from django_pgbroker.domain.options import MAX_DELAY
from django_pgbroker.operations.clock import read_clock

_SPAN = re.compile(r"(\d{1,9})(s|min|m|h|d|w)")
_UNITS = {"s": 1, "m": 60, "min": 60, "h": 3_600, "d": 86_400, "w": 604_800}

SPAN_HELP = "such as 90s, 15min, 2h or 7d"
MOMENT_HELP = "a time (2026-11-30T08:00+01:00, 2026-11-30T07:00Z) or a duration (2h)"


def read_span(text: str) -> timedelta:
    """Parse an option that is a duration of up to 100 years."""
    found = _SPAN.fullmatch(text.strip())
    seconds = int(found[1]) * _UNITS[found[2]] if found else -1
    if not 0 <= seconds <= MAX_DELAY.total_seconds():
        raise ArgumentTypeError(
            f"{text!r} is not a valid duration. Use a number and a unit, {SPAN_HELP}, up to 100 years."
        )
    return timedelta(seconds=seconds)


def read_moment(text: str) -> datetime | timedelta:
    """Parse an option that is a time with a time zone, or a duration before or after now."""
    if _SPAN.fullmatch(text.strip()):
        return read_span(text)
    try:
        value = datetime.fromisoformat(text.strip())
    except ValueError:
        raise ArgumentTypeError(f"{text!r} is not a valid time or duration. Use {MOMENT_HELP}.") from None
    if value.utcoffset() is None:
        raise ArgumentTypeError(f"{text!r} has no time zone. Append Z for UTC, or an offset such as +01:00.")
    return value


def place_in_past(value: datetime | timedelta | None, database: str) -> datetime | None:
    """Convert a duration to that long ago, by the database's clock. Return a time or ``None`` unchanged."""
    return read_clock(database) - value if isinstance(value, timedelta) else value
