"""Define when two arguments are the same, for the keys of duplicates, limits and sequences.

The SQL fragment ``key_value`` applies the same rules to stored arguments.
"""

import json
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, Context, Decimal
from enum import Enum, EnumType, IntEnum
from functools import lru_cache
from json.encoder import encode_basestring_ascii
from types import NoneType, UnionType
from typing import Any, Literal, Union, is_typeddict

from django_pgbroker.domain.payload import TYPES_KEY, VALUE_KEY
from django_pgbroker.domain.typed.annotations import class_name, field_hints, needs_annotation, split
from django_pgbroker.domain.typed.conversion import item_hints, member_hints
from django_pgbroker.domain.typed.encoder import name_keys
from django_pgbroker.domain.typed.pydantic_models import dump_model
from django_pgbroker.domain.typed.serialization import without_types
from django_pgbroker.domain.typed.supported_types import dump_record, find_scalar, is_pydantic, is_record

_EXACT = Context(MAX_PREC, Emin=MIN_EMIN, Emax=MAX_EMAX, traps=[])
_JSON = json.JSONEncoder(sort_keys=True, separators=(",", ":"))
_field_hints: Callable[[type], dict[str, Any]] = lru_cache(maxsize=256)(field_hints)


class Distinguish(IntEnum):
    """Which values are treated as different although they have the same JSON."""

    #: None. Limits and sequences span job types with different annotations, and sharing a key only makes jobs wait.
    NOTHING = 0
    #: Instances of different dataclasses, named tuples, models and enums.
    CLASSES = 1
    #: Like ``CLASSES``, and a UUID, decimal or date also differs from its text, and a tuple from a list.
    ALL_TYPES = 2


def write_identity(value: Any) -> str:
    """Return the output of ``identify()`` as text that is the same in every process."""
    return _JSON.encode(value)


def write_flat_identity(values: Mapping[str, Any]) -> str:
    """A faster ``write_identity()`` for a dict of integers and strings."""
    members = [
        f"{encode_basestring_ascii(name)}:{value if type(value) is int else encode_basestring_ascii(value)}"
        for name, value in sorted(values.items())
    ]
    return f"{{{','.join(members)}}}"


def identify(value: Any, hint: Any = Any, distinguish: Distinguish = Distinguish.NOTHING) -> Any:
    """Return JSON that is the same for equal values, such as ``Decimal("1.0")`` and ``Decimal("1")``.

    A type is only named where the annotation ``hint`` allows other types too, so other values keep the keys that 0.2.0
    gave them.
    """
    kind = type(value)
    if value is None or kind in (str, int, bool):
        return value
    if kind is float:
        return int(value) if value.is_integer() else value
    allowed = _list_allowed(hint) if distinguish else []
    origin, parts = allowed[0] if len(allowed) == 1 else (Any, ())
    data, name = _take_apart(value, origin, parts, distinguish)
    if isinstance(value, Enum) and isinstance(value, str | int):  # It is equal to its value.
        is_ambiguous = sum(isinstance(each, EnumType) for each, _ in allowed) > 1
    elif needs_annotation(kind):
        is_ambiguous = origin is not kind
    else:
        is_ambiguous = origin in (Any, object) and distinguish is Distinguish.ALL_TYPES
    return {TYPES_KEY: name, VALUE_KEY: data} if name and is_ambiguous and distinguish else data


def allows_scalar(hint: Any) -> bool:
    """Return whether an annotation names a type such as ``Decimal``, whose equal values can have different texts."""
    return any(isinstance(origin, type) and find_scalar(origin) for origin, _ in _list_allowed(hint))


def _list_allowed(hint: Any) -> list[tuple[Any, tuple[Any, ...]]]:
    """Return the origin and arguments of each type that an annotation allows, except ``None``."""
    origin, parts = split(hint)
    if origin is Literal:
        parts = tuple(dict.fromkeys(map(type, parts)))
    elif origin not in (Union, UnionType):
        return [] if origin is NoneType else [(origin, parts)]
    return [each for part in parts for each in _list_allowed(part)]


def _take_apart(value: Any, origin: Any, parts: tuple[Any, ...], distinguish: Distinguish) -> tuple[Any, str | None]:
    """Return the JSON for a value, and the name of its type unless JSON has that type."""
    kind = type(value)

    def identify_part(part: Any, hint: Any) -> Any:
        return identify(part, hint, distinguish)

    if isinstance(value, Enum):
        return identify(value.value), class_name(kind)
    if is_pydantic(kind):
        return _identify_model(value), class_name(kind)
    if is_record(kind):
        fields = dump_record(value)
        data = {name: identify_part(each, _field_hints(kind).get(name, Any)) for name, each in fields.items()}
        return [*data.values()] if isinstance(value, tuple) else data, class_name(kind)
    if isinstance(value, Mapping):
        hints = member_hints(origin if is_typeddict(origin) else dict, parts, value, _field_hints)
        return _name_members({name: identify_part(value[name], hint) for name, hint in hints.items()})
    if isinstance(value, set | frozenset):
        return sorted(map(identify_part, value, item_hints(origin, parts, len(value))), key=write_identity), "set"
    if isinstance(value, list | tuple):
        items = list(map(identify_part, value, item_hints(origin, parts, len(value))))
        return items, "tuple" if isinstance(value, tuple) else None
    if scalar := find_scalar(kind):
        return _write_decimal(value) if isinstance(value, Decimal) else scalar.write(_in_utc(value)), scalar.tag
    return value, None


def _name_members(members: dict[Any, Any]) -> tuple[dict[str, Any], str | None]:
    if all(isinstance(name, str) for name in members):
        return members, None
    keys = [(identify(name), None if isinstance(name, str) else "typed") for name in members]
    return dict(zip(name_keys(keys), members.values(), strict=True)), "dict"


def _identify_model(model: Any) -> Any:
    try:
        return dump_model(model, _identify_field)
    except ValueError:  # pydantic has no JSON for a field, such as binary data.
        return without_types(model)


def _identify_field(data: Any, value: Any) -> Any:
    """Return the JSON for a single value in a pydantic model, which has dumped it as ``data``."""
    if isinstance(value, datetime) and value.utcoffset():
        return identify(value).replace("+00:00", "Z")
    return identify(value if isinstance(value, Decimal) else data)


def _write_decimal(value: Decimal) -> str:
    value = value.normalize(_EXACT) or Decimal(0)
    return format(value, "f") if abs(value.adjusted()) < 100 else str(value)


def _in_utc(value: Any) -> Any:
    is_local = isinstance(value, datetime) and value.utcoffset() and datetime.min.year < value.year < datetime.max.year
    return value.astimezone(UTC) if is_local else value
