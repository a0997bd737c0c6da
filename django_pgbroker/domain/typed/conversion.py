"""Compare values with their annotations, and convert plain JSON to the annotated types."""

from collections.abc import Collection, Iterable, Mapping, MutableMapping, MutableSequence, Sequence
from contextlib import suppress
from datetime import datetime, tzinfo
from decimal import Decimal
from enum import Enum
from types import NoneType, UnionType
from typing import Any, Literal, NamedTuple, Union, is_typeddict

from django_pgbroker.domain.payload import TYPES_KEY
from django_pgbroker.domain.typed.annotations import field_hints, is_typed, split
from django_pgbroker.domain.typed.serialization import without_types
from django_pgbroker.domain.typed.supported_types import Scalar, find_scalar, is_pydantic, is_record, load_model

_SEQUENCES = (list, tuple, Sequence, MutableSequence, Collection, Iterable)
_MAPPINGS = (dict, Mapping, MutableMapping)

#: A float keeps this many digits of the number that was typed.
_EXACT_DIGITS = 15


class Entered(NamedTuple):
    """Marks JSON that a user entered. A datetime without an offset is in ``zone``, and ambiguity is an error."""

    zone: tzinfo | None


def matches(value: Any, hint: Any) -> bool:
    """Return whether a value has the annotated type. Annotations that payloads don't support match anything."""
    if type(value) is hint:
        return True
    origin, parts = split(hint)
    if origin in (Union, UnionType):
        return any(matches(value, part) for part in parts)
    if origin is Literal:
        return any(type(value) is type(part) and value == part for part in parts)
    if origin in _SEQUENCES and isinstance(value, list | tuple):
        return isinstance(value, origin) and all(map(matches, value, item_hints(origin, parts, len(value))))
    if (origin in _MAPPINGS or is_typeddict(origin)) and isinstance(value, Mapping):
        return all(matches(value[key], each) for key, each in member_hints(origin, parts, value).items())
    if origin in (str, int, float, bool, NoneType, list, dict) or (isinstance(origin, type) and is_typed(origin)):
        return isinstance(value, int | float if origin is float else origin)
    return True


def convert(value: Any, hint: Any, entered: Entered | None = None) -> Any:
    """Return a value as the annotated type. Raises ``ValueError`` if that is impossible."""
    if matches(value, hint):
        return value
    origin, parts = split(hint)
    if origin in (Union, UnionType, Literal):
        found = []
        for part in parts:
            with suppress(ValueError):
                if matches(converted := convert(value, type(part) if origin is Literal else part, entered), hint):
                    if not (entered and isinstance(value, Mapping)):
                        return converted
                    found.append(converted)
        if len(found) > 1:
            names = " and ".join(type(each).__name__ for each in found)
            raise ValueError(f"The value fits {names}, so name its class under {TYPES_KEY!r}")
        if not found:
            raise ValueError(f"Expected {hint}")
        return found[0]
    try:
        return _build(value, origin, parts, entered)
    except (ArithmeticError, TypeError) as error:
        raise ValueError(f"Not a valid {origin.__name__}: {error}") from error


def _build(value: Any, origin: Any, parts: tuple[Any, ...], entered: Entered | None) -> Any:
    if origin in _SEQUENCES and isinstance(value, list | tuple):
        items = [convert(*pair, entered) for pair in zip(value, item_hints(origin, parts, len(value)), strict=False)]
        return tuple(items) if origin is tuple else items
    if (origin in _MAPPINGS or is_typeddict(origin) or is_record(origin)) and isinstance(value, Mapping):
        members = {key: convert(value[key], each, entered) for key, each in member_hints(origin, parts, value).items()}
        return origin(**members) if is_record(origin) else members
    if is_pydantic(origin):
        return load_model(origin, without_types(value))
    if issubclass(origin, Enum):
        return origin(next((member for member in origin if without_types(member) == value), value))
    if (scalar := find_scalar(origin)) and type(value) in (str, int, float):
        return _read_scalar(scalar, value, entered)
    raise TypeError(f"got {type(value).__name__}")


def _read_scalar(scalar: Scalar, value: str | float, entered: Entered | None) -> Any:
    try:
        found = scalar.read(str(value))
    except ArithmeticError:
        raise ValueError("Expected a decimal number, such as 19.90") from None
    if entered and isinstance(found, datetime) and found.tzinfo is None:
        return found.replace(tzinfo=entered.zone)
    if entered and isinstance(found, Decimal) and type(value) is float and float(f"{value:.{_EXACT_DIGITS}g}") != value:
        raise ValueError("This number may have been rounded, so put it in quotes")
    return found


def item_hints(origin: Any, parts: tuple[Any, ...], length: int) -> list[Any]:
    if origin is tuple and ... not in parts:
        return [*parts, *[Any] * length]
    return [parts[0] if parts else Any] * length


def member_hints(origin: Any, parts: tuple[Any, ...], keys: Iterable[str]) -> dict[str, Any]:
    if origin in _MAPPINGS:
        return dict.fromkeys(keys, parts[-1] if parts else Any)
    hints = field_hints(origin)
    return {key: hints.get(key, Any) for key in keys}
