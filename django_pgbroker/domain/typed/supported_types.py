"""Convert the supported types to and from JSON: standard scalars, dataclasses and named tuples."""

import copy
import dataclasses
import re
import sys
from base64 import b64decode, b64encode
from collections.abc import Callable, Mapping
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

from django_pgbroker.domain.errors import InvalidPayload

#: The types that are stored as an array, by their tags.
COLLECTIONS: dict[str, Any] = {"list": list, "tuple": tuple, "set": set, "frozenset": frozenset}

_SECONDS = re.compile(r"(-?)(?:PT)?([\d.]+)S?")
_DURATION = re.compile(r"(-?)P(?=.)(?:(\d+)W)?(?:(\d+)D)?(?:T(?=.)(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)(?:\.(\d{1,6}))?S)?)?")


def is_record(kind: type) -> bool:
    """Return whether a class is a dataclass or a named tuple."""
    return dataclasses.is_dataclass(kind) or (issubclass(kind, tuple) and hasattr(kind, "_fields"))


def dump_record(value: Any) -> dict[str, Any]:
    """Return the fields of a dataclass or a named tuple."""
    if isinstance(value, tuple):
        return dict(value._asdict())  # type: ignore[attr-defined]
    return {each.name: getattr(value, each.name) for each in dataclasses.fields(value) if hasattr(value, each.name)}


def find_lost_attribute(value: Any, fields: Mapping[str, Any]) -> str | None:
    """Return an attribute that is no field, and that neither the constructor nor a cached property would restore."""
    kind = type(value)
    names: list[str] = [
        name
        for name in getattr(value, "__dict__", ())
        if not (name in fields or name.startswith("__") or hasattr(getattr(kind, name, None), "__get__"))
    ]
    restored = load_record(kind, copy.deepcopy(fields)) if names else None
    for name in names:
        sent = getattr(value, name)
        is_data = type(sent) in (type(None), bool, int, float, str, dict, *COLLECTIONS.values(), *SCALARS)
        if not hasattr(restored, name) or (is_data and getattr(restored, name) != sent):
            return name
    return None


def load_record(kind: Any, values: Mapping[str, Any]) -> Any:
    """Call the class, then restore the stored values, so that a conversion in ``__post_init__()`` applies only once."""
    if issubclass(kind, tuple):
        return kind(**values)
    computed = {each.name for each in dataclasses.fields(kind) if not each.init}
    record = kind(**{name: value for name, value in values.items() if name not in computed})
    for name, value in values.items():
        object.__setattr__(record, name, value)
    return record


def is_pydantic(kind: type) -> bool:
    """Return whether a class is a model of pydantic 2, without importing it."""
    base = getattr(sys.modules.get("pydantic.main"), "BaseModel", None)
    return base is not None and hasattr(base, "model_dump_json") and base in kind.__mro__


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


def _write_bytes(value: bytes) -> str:
    return b64encode(value).decode()


SCALARS: dict[type, Scalar] = {
    UUID: Scalar("uuid", UUID.__str__, UUID),
    Decimal: Scalar("decimal", Decimal.__str__, Decimal),
    datetime: Scalar("datetime", datetime.isoformat, datetime.fromisoformat),
    date: Scalar("date", date.isoformat, date.fromisoformat),
    time: Scalar("time", time.isoformat, time.fromisoformat),
    timedelta: Scalar("timedelta", _write_duration, _read_duration),
    bytes: Scalar("bytes", _write_bytes, lambda text: b64decode(text, validate=True)),
    bytearray: Scalar("bytearray", _write_bytes, lambda text: bytearray(b64decode(text, validate=True))),
}
SCALARS_BY_TAG = {scalar.tag: scalar for scalar in SCALARS.values()}


def find_scalar(kind: type) -> Scalar | None:
    """Return the entry for a class or for its nearest base class."""
    return next((SCALARS[base] for base in kind.__mro__ if base in SCALARS), None)


def equals_its_base(scalar: Scalar, value: Any) -> bool:
    """Return whether a subclass's instance arrives as an equal value. Those of pandas can have nanoseconds."""
    restored = scalar.read(scalar.write(value))
    if isinstance(restored, datetime | time):  # In a repeated hour, times in different zones are never equal.
        restored = restored.replace(tzinfo=value.tzinfo, fold=value.fold)
    return bool(value == restored)


def describe_scalar(scalar: Scalar, value: Any) -> str | list[Any]:
    """Return a scalar's stored type, with the parts of a time that its ISO 8601 text lacks."""
    if scalar.tag not in ("datetime", "time"):
        return scalar.tag
    zone, name = _describe_zone(value.tzinfo)
    fold = value.fold if value.fold and value.replace(fold=0).utcoffset() == value.utcoffset() else 0
    if fold or name is not None:
        return [scalar.tag, zone, fold, name]
    return [scalar.tag, zone] if zone else scalar.tag


def _describe_zone(zone: tzinfo | None) -> tuple[str | None, str | None]:
    """Return the key of a zone with rules, or the name that a fixed offset was given."""
    if zone is None or zone is UTC:
        return None, None
    if key := getattr(zone, "key", None) or getattr(zone, "zone", None):  # The second is the name in pytz.
        return ZoneInfo(key).key, None
    if (offset := zone.utcoffset(None)) is None:
        raise InvalidPayload(
            "", f"The rules of a {type(zone).__name__} time zone would be lost. Use value.astimezone(ZoneInfo(name))."
        )
    name = zone.tzname(None)
    return None, name if type(zone) is timezone and name != timezone(offset).tzname(None) else None


def in_zone(value: datetime | time, zone: str | None, fold: int = 0, name: str | None = None) -> datetime | time:
    """Undo ``describe_scalar()``. The point in time is kept even if the zone's rules have changed."""
    offset = value.utcoffset()
    if zone is None:
        is_named = name is not None and offset is not None
        return value.replace(fold=fold, tzinfo=timezone(offset, name) if is_named else value.tzinfo)  # type: ignore[arg-type]
    for each in (fold, 1):
        if (local := value.replace(tzinfo=ZoneInfo(zone), fold=each)).utcoffset() == offset:
            return local
    return value.astimezone(ZoneInfo(zone)) if isinstance(value, datetime) else local.replace(fold=fold)
