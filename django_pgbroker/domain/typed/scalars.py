"""The standard library types that are stored as a JSON string."""

import re
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

_SECONDS = re.compile(r"(-?)(?:PT)?([\d.]+)S?")
_DURATION = re.compile(r"(-?)P(?=.)(?:(\d+)W)?(?:(\d+)D)?(?:T(?=.)(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)(?:\.(\d{1,6}))?S)?)?")


class Scalar(NamedTuple):
    """A type's tag in stored payloads, and its conversions to and from a string."""

    tag: str
    write: Callable[[Any], str]
    read: Callable[[str], Any]


def _write_duration(value: timedelta) -> str:
    seconds, rest = divmod(abs(value), timedelta(seconds=1))
    fraction = f".{rest.microseconds:06}".rstrip("0").rstrip(".")
    return f"{'-' if value.days < 0 else ''}PT{seconds}{fraction}S"


def _read_duration(text: str) -> timedelta:
    if short := _SECONDS.fullmatch(text):
        text = f"{short[1]}PT{short[2]}S"
    if not (found := _DURATION.fullmatch(text)):
        raise ValueError("Expected a number of seconds, or a duration such as P1DT2H30M")
    weeks, days, hours, minutes, seconds = (int(each or 0) for each in found.groups()[1:-1])
    microseconds = int((found[7] or "").ljust(6, "0"))
    value = timedelta(days, seconds, microseconds, minutes=minutes, hours=hours, weeks=weeks)
    return -value if found[1] else value


SCALARS: dict[type, Scalar] = {
    UUID: Scalar("uuid", UUID.__str__, UUID),
    Decimal: Scalar("decimal", Decimal.__str__, Decimal),
    datetime: Scalar("datetime", datetime.isoformat, datetime.fromisoformat),
    date: Scalar("date", date.isoformat, date.fromisoformat),
    time: Scalar("time", time.isoformat, time.fromisoformat),
    timedelta: Scalar("timedelta", _write_duration, _read_duration),
}
SCALARS_BY_TAG = {scalar.tag: scalar for scalar in SCALARS.values()}


def find_scalar(kind: type) -> Scalar | None:
    """Return the entry for a class or for its nearest base class."""
    return next((SCALARS[base] for base in kind.__mro__ if base in SCALARS), None)


def in_zone(value: datetime | time, name: str) -> datetime | time:
    """Replace a UTC offset with a named time zone. The point in time is kept even if the zone's rules have changed."""
    zone = ZoneInfo(name)
    local = value.replace(tzinfo=zone)
    return value.astimezone(zone) if isinstance(value, datetime) and local.utcoffset() != value.utcoffset() else local
