"""Compare values with their annotations, and convert plain JSON to the annotated types."""

from collections.abc import Collection, Iterable, Mapping, MutableMapping, MutableSequence, Sequence
from contextlib import suppress
from enum import Enum
from types import NoneType, UnionType
from typing import Any, Literal, Union, is_typeddict

from django_pgbroker.domain.typed.annotations import field_hints, is_typed, split
from django_pgbroker.domain.typed.encoding import without_types
from django_pgbroker.domain.typed.records import is_pydantic, is_record, load_model
from django_pgbroker.domain.typed.scalars import find_scalar

_SEQUENCES = (list, tuple, Sequence, MutableSequence, Collection, Iterable)
_MAPPINGS = (dict, Mapping, MutableMapping)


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
        return isinstance(value, origin) and all(map(matches, value, _item_hints(origin, parts, len(value))))
    if (origin in _MAPPINGS or is_typeddict(origin)) and isinstance(value, Mapping):
        return all(matches(value[key], each) for key, each in _member_hints(origin, parts, value).items())
    if origin in (str, int, float, bool, NoneType, list, dict) or (isinstance(origin, type) and is_typed(origin)):
        return isinstance(value, int | float if origin is float else origin)
    return True


def convert(value: Any, hint: Any) -> Any:
    """Return a value as the annotated type. Raises ``ValueError`` if that is impossible."""
    if matches(value, hint):
        return value
    origin, parts = split(hint)
    if origin in (Union, UnionType, Literal):
        for part in parts:
            with suppress(ValueError):
                if matches(converted := convert(value, type(part) if origin is Literal else part), hint):
                    return converted
        raise ValueError(f"Expected {hint}")
    try:
        return _build(value, origin, parts)
    except (ArithmeticError, TypeError) as error:
        raise ValueError(f"Not a valid {origin.__name__}: {error}") from error


def _build(value: Any, origin: Any, parts: tuple[Any, ...]) -> Any:
    if origin in _SEQUENCES and isinstance(value, list | tuple):
        items = map(convert, value, _item_hints(origin, parts, len(value)))
        return tuple(items) if origin is tuple else list(items)
    if (origin in _MAPPINGS or is_typeddict(origin) or is_record(origin)) and isinstance(value, Mapping):
        members = {key: convert(value[key], each) for key, each in _member_hints(origin, parts, value).items()}
        return origin(**members) if is_record(origin) else members
    if is_pydantic(origin):
        return load_model(origin, without_types(value))
    if issubclass(origin, Enum):
        return origin(next((member for member in origin if without_types(member) == value), value))
    if (scalar := find_scalar(origin)) and type(value) in (str, int, float):
        return scalar.read(str(value))
    raise TypeError(f"got {type(value).__name__}")


def _item_hints(origin: Any, parts: tuple[Any, ...], length: int) -> list[Any]:
    if origin is tuple and ... not in parts:
        return [*parts, *[Any] * length]
    return [parts[0] if parts else Any] * length


def _member_hints(origin: Any, parts: tuple[Any, ...], keys: Iterable[str]) -> dict[str, Any]:
    if origin in _MAPPINGS:
        return dict.fromkeys(keys, parts[-1] if parts else Any)
    hints = field_hints(origin)
    return {key: hints.get(key, Any) for key in keys}
