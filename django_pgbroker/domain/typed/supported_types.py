"""Convert the supported types to and from JSON: standard scalars, dataclasses, named tuples and pydantic models.

pydantic is never imported.
"""

import dataclasses
import json
import re
import sys
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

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
    """Return whether a class is a model of pydantic 2."""
    base = getattr(sys.modules.get("pydantic.main"), "BaseModel", None)
    return base is not None and hasattr(base, "model_dump_json") and base in kind.__mro__


def dump_model(model: Any, write: Callable[[Any, Any], Any] = lambda data, _: data) -> Any:
    """Return a pydantic model as plain JSON values. Sets are sorted, because their order differs between processes.

    Args:
        write: Receives the JSON and the original of each single value, and returns the JSON to use.
    """
    return _rewrite(json.loads(model.model_dump_json(by_alias=False, round_trip=True)), model, write)


def _rewrite(data: Any, value: Any, write: Callable[[Any, Any], Any]) -> Any:
    if getattr(type(value), "__pydantic_root_model__", False):
        value = value.root
    if not isinstance(data, dict | list):
        return write(data, value)
    if isinstance(data, dict) and not isinstance(value, Mapping):
        return {name: _rewrite(each, getattr(value, name, None), write) for name, each in data.items()}
    if not isinstance(value, Collection) or len(value) != len(data):  # The model has a serializer of its own.
        return data
    if isinstance(data, dict):
        pairs = zip(data.items(), value.values(), strict=True)  # type: ignore[attr-defined]
        return {name: _rewrite(each, part, write) for (name, each), part in pairs}
    items = [_rewrite(each, part, write) for each, part in zip(data, value, strict=True)]
    return sorted(items, key=json.dumps) if isinstance(value, set | frozenset) else items


def list_unset(model: Any) -> list[str]:
    """Return the paths of the fields that were left at their defaults, which ``exclude_unset`` depends on."""
    return [
        f"{path}{name}"
        for path, each in _walk_models(model, "")
        for name in type(each).model_fields
        if name not in each.model_fields_set
    ]


def load_model(kind: Any, data: Any, unset: Sequence[str] = ()) -> Any:
    """Validate the output of ``dump_model()``."""
    model = kind.model_validate_json(json.dumps(data), by_alias=False, by_name=True)
    for name in _find_ignored(data, dump_model(model)):
        raise ValueError(f"{kind.__qualname__} has no field {name!r}")
    if paths := set(unset):
        for path, each in _walk_models(model, ""):
            each.model_fields_set.difference_update([name for name in each.model_fields_set if path + name in paths])
    return model


def _find_ignored(given: Any, kept: Any) -> Iterator[str]:
    """Yield the fields that pydantic dropped. It ignores unknown fields, which would lose a renamed field's value."""
    if isinstance(given, dict) and isinstance(kept, dict):
        for name, value in given.items():
            yield from _find_ignored(value, kept[name]) if name in kept else [name]
    elif isinstance(given, list) and isinstance(kept, list):
        for pair in zip(given, kept, strict=False):
            yield from _find_ignored(*pair)


def _walk_models(value: Any, path: str) -> Iterator[tuple[str, Any]]:
    if is_pydantic(type(value)):
        yield path, value
        value = {name: getattr(value, name) for name in type(value).model_fields}
    if isinstance(value, dict | list | tuple):
        for key, part in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _walk_models(part, f"{path}{key}.")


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
