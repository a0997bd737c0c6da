"""Compare values with their annotations, and convert plain JSON to the annotated types."""

from collections.abc import Callable, Collection, Iterable, Mapping, MutableSequence, MutableSet, Sequence, Set
from datetime import datetime, tzinfo
from decimal import Decimal
from enum import EnumType
from functools import reduce
from types import NoneType, UnionType
from typing import Any, Literal, NamedTuple, TypeAliasType, Union, get_args, get_origin, is_typeddict

from django_pgbroker.domain.payload import TYPES_KEY, member_path, read_json
from django_pgbroker.domain.text import abridge, bounded_str
from django_pgbroker.domain.typed.annotations import MAPPINGS, field_hints, has_typed_keys, is_typed, split
from django_pgbroker.domain.typed.pydantic_models import load_model
from django_pgbroker.domain.typed.serialization import without_types
from django_pgbroker.domain.typed.supported_types import Scalar, find_scalar, is_pydantic, is_record

_SEQUENCES = (list, tuple, Sequence, MutableSequence, Collection, Iterable)
_SETS = (set, frozenset, Set, MutableSet)
_UNIONS = (Union, UnionType)

#: A float keeps this many digits of the number that was typed.
_EXACT_DIGITS = 15

#: The origin and the arguments of an annotation.
type _Shape = tuple[Any, tuple[Any, ...]]


class Entered(NamedTuple):
    """Marks JSON that a user entered. A datetime without an offset is in ``zone``, and ambiguity is an error.

    Attributes:
        in_depth: Also refuse a NaN or infinite decimal, a boolean for a number, and a single value for a collection.
    """

    zone: tzinfo | None
    in_depth: bool = False


class Mismatch(ValueError):
    """A value doesn't fit its annotation.

    Attributes:
        expected: The annotated type of the part that doesn't fit. Unlike the message, it never quotes a value.
        keys: The keys and indexes that lead to that part.
    """

    def __init__(self, message: str, expected: str, keys: tuple[str | int, ...] = ()) -> None:
        super().__init__(message)
        self.expected = expected
        self.keys = keys

    def locate(self, root: str) -> str:
        """Return the message, after a path such as ``lines[2].price`` if it is about a part of the value."""
        path = reduce(lambda to, key: f"{to}[{key}]" if isinstance(key, int) else member_path(to, key), self.keys, root)
        return f"{abridge(path, 200)}: {self}" if self.keys else str(self)


def matches(value: Any, hint: Any) -> bool:
    """Return whether a value has the annotated type. Annotations that payloads don't support match anything."""
    return type(value) is hint or _Converter(None).matches(value, hint)


def convert(value: Any, hint: Any, entered: Entered | None = None) -> Any:
    """Return a value as the annotated type. Raises ``Mismatch`` if that is impossible."""
    return _Converter(entered).convert(value, hint)


class _Converter:
    """Convert one value, with work that is proportional to its size.

    Each annotation is evaluated once, and each list or dict is compared with each annotation once. Otherwise, nested
    unions would take exponential time. The caches hold the objects whose IDs are their keys, so that no ID is reused.
    """

    def __init__(self, entered: Entered | None) -> None:
        self._entered = entered
        self._in_depth = entered is not None and entered.in_depth
        self._shapes: dict[object, tuple[Any, _Shape]] = {}
        self._fields: dict[type, dict[str, Any]] = {}
        self._enum_values: dict[type, tuple[list[Any], list[Any]]] = {}
        self._matched: dict[tuple[int, int], tuple[Any, bool]] = {}
        self._converted: dict[tuple[int, int], tuple[Any, Any]] = {}

    def matches(self, value: Any, hint: Any) -> bool:
        if type(value) is hint:
            return True
        shape = self._split(hint)
        if not isinstance(value, list | tuple | Mapping):
            return self._compare(value, *shape)
        if (key := (id(value), id(shape))) not in self._matched:
            self._matched[key] = value, self._compare(value, *shape)
        return self._matched[key][1]

    def convert(self, value: Any, hint: Any) -> Any:
        if self.matches(value, hint):
            return value
        shape = self._split(hint)
        build = self._choose if shape[0] in (*_UNIONS, Literal) else self._build
        if not isinstance(value, list | tuple | Mapping):
            return build(value, hint)
        if (key := (id(value), id(shape))) not in self._converted:
            try:
                self._converted[key] = value, build(value, hint)
            except Mismatch as error:
                self._converted[key] = value, error
        if isinstance(outcome := self._converted[key][1], Mismatch):
            raise outcome
        return outcome

    def _split(self, hint: Any) -> _Shape:
        if id(hint) not in self._shapes:
            # Expanding a recursive generic alias creates a new object for the same annotation at every level.
            origin = get_origin(hint)
            key = (origin, *map(id, get_args(hint))) if isinstance(origin, TypeAliasType) else id(hint)
            self._shapes[id(hint)] = hint, self._shapes.setdefault(key, (hint, split(hint)))[1]
        return self._shapes[id(hint)][1]

    def _field_hints(self, kind: type) -> dict[str, Any]:
        if kind not in self._fields:
            self._fields[kind] = field_hints(kind)
        return self._fields[kind]

    def _list_parts(self, value: Any, origin: Any, parts: tuple[Any, ...]) -> Iterable[tuple[Any, Any]]:
        """Return each key or index of a container with its annotation."""
        if isinstance(value, Mapping):
            return member_hints(origin, parts, value, self._field_hints).items()
        return zip(range(len(value)), item_hints(origin, parts, len(value)), strict=False)

    # Loops instead of any() and all() leave enough stack for the deepest valid value.
    def _compare(self, value: Any, origin: Any, parts: tuple[Any, ...]) -> bool:  # noqa: PLR0911
        if origin in _UNIONS:
            for part in parts:  # noqa: SIM110
                if self.matches(value, part):
                    return True
            return False
        if origin is Literal:
            return any(type(value) is type(part) and value == part for part in parts)
        if origin in _SETS:
            return isinstance(value, origin) and all(self.matches(each, parts[0] if parts else Any) for each in value)
        is_sequence, is_mapping = origin in _SEQUENCES, origin in MAPPINGS or is_typeddict(origin)
        if (is_sequence and isinstance(value, list | tuple)) or (is_mapping and isinstance(value, Mapping)):
            for key, each in self._list_parts(value, origin, parts):
                if not self.matches(value[key], each):
                    return False
            if has_typed_keys(origin, parts):
                return all(self.matches(key, parts[0]) for key in value)
            return is_mapping or isinstance(value, origin)
        if origin in (str, int, float, bool, NoneType, list, dict) or (isinstance(origin, type) and is_typed(origin)):
            is_flag_for_number = self._in_depth and type(value) is bool and origin in (int, float)
            return isinstance(value, int | float if origin is float else origin) and not is_flag_for_number
        if self._in_depth and value is not None and (is_sequence or is_mapping):
            return is_sequence and isinstance(value, origin)
        return True

    def _choose(self, value: Any, hint: Any) -> Any:
        origin, parts = self._split(hint)
        found, errors = [], []
        for part in dict.fromkeys(map(type, parts)) if origin is Literal else parts:
            try:
                converted = self.convert(value, part)
            except Mismatch as error:
                errors += [] if part is NoneType else [error]
                continue
            if self.matches(converted, hint):
                if not (self._entered and isinstance(value, Mapping)):
                    return converted
                found.append(converted)
        if len(found) == 1:
            return found[0]
        if found:
            names = " and ".join(type(each).__name__ for each in found)
            raise Mismatch(f"The value fits {names}, so name its class under {TYPES_KEY!r}", self._describe(hint))
        if origin is not Literal and (len(errors) == 1 or any(error.keys for error in errors)):
            raise max(errors, key=lambda error: len(error.keys))
        raise self._refuse(value, hint)

    def _build(self, value: Any, hint: Any) -> Any:
        origin, parts = self._split(hint)
        is_sequence = origin in (*_SEQUENCES, *_SETS) and isinstance(value, list | tuple)
        is_mapping = isinstance(value, Mapping) and (origin in MAPPINGS or is_typeddict(origin) or is_record(origin))
        members = {}
        for key, each in self._list_parts(value, origin, parts) if is_sequence or is_mapping else ():
            try:
                members[key] = self.convert(value[key], each)
            except Mismatch as error:
                raise Mismatch(str(error), error.expected, (key, *error.keys)) from None
        if is_mapping and has_typed_keys(origin, parts):
            return self._convert_keys(members, parts[0])
        try:
            if is_sequence:
                kind = origin if origin in (tuple, frozenset) else set if origin in _SETS else list
                return kind(members.values())
            if is_mapping:
                return origin(**members) if is_record(origin) else members
            if is_pydantic(origin):
                return load_model(origin, without_types(value))
            if isinstance(origin, EnumType):
                return self._find_member(origin, value)
            if (scalar := find_scalar(origin)) and type(value) in (str, int, float):
                return _read_scalar(scalar, value, self._entered)
        except (ArithmeticError, TypeError, ValueError) as error:
            expected = self._describe(hint)
            raise Mismatch(f"Not a valid {expected}: {abridge(bounded_str(error), 300)}", expected) from error
        raise self._refuse(value, hint)

    def _convert_keys(self, members: dict[Any, Any], hint: Any) -> dict[Any, Any]:
        """A key is a string in JSON. For a type such as ``int``, that string is JSON itself."""
        converted = {}
        for key, member in members.items():
            try:
                found = self.convert(key, hint)
            except Mismatch as error:
                try:
                    found = self.convert(read_json(key), hint)
                except (TypeError, ValueError):
                    raise Mismatch(f"Invalid key. {error}", error.expected, (key,)) from None
            if found in converted:
                raise Mismatch("An earlier key has the same value", self._describe(hint), (key,))
            converted[found] = member
        return converted

    def _find_member(self, kind: Any, value: Any) -> Any:
        if kind not in self._enum_values:
            self._enum_values[kind] = list(kind), list(map(without_types, kind))
        members, values = self._enum_values[kind]
        return members[values.index(value)] if value in values else kind(value)

    def _refuse(self, value: Any, hint: Any) -> Mismatch:
        expected = self._describe(hint)
        return Mismatch(f"Expected {expected}, got {'None' if value is None else type(value).__name__}", expected)

    def _describe(self, hint: Any) -> str:
        origin, parts = self._split(hint)
        if origin in _UNIONS:
            return " or ".join(map(self._describe, parts))
        if origin is Literal:
            return " or ".join(map(repr, parts))
        return "None" if origin is NoneType else str(getattr(origin, "__name__", origin))


def _read_scalar(scalar: Scalar, value: str | float, entered: Entered | None) -> Any:
    try:
        found = scalar.read(str(value))
    except OverflowError:
        raise ValueError("The value is out of range") from None
    except ArithmeticError:
        raise ValueError("Expected a decimal number, such as 19.90") from None
    if entered and isinstance(found, datetime) and found.tzinfo is None:
        return found.replace(tzinfo=entered.zone)
    if entered and entered.in_depth and isinstance(found, Decimal) and not found.is_finite():
        raise ValueError("A number can't be NaN or infinite")
    if entered and isinstance(found, Decimal) and type(value) is float and float(f"{value:.{_EXACT_DIGITS}g}") != value:
        raise ValueError("This number may have been rounded, so put it in quotes")
    return found


def item_hints(origin: Any, parts: tuple[Any, ...], length: int) -> list[Any]:
    if origin is tuple and ... not in parts:
        return [*parts, *[Any] * length]
    return [parts[0] if parts else Any] * length


def member_hints(
    origin: Any, parts: tuple[Any, ...], keys: Iterable[str], find_hints: Callable[[type], dict[str, Any]]
) -> dict[str, Any]:
    if origin in MAPPINGS:
        return dict.fromkeys(keys, parts[-1] if parts else Any)
    hints = find_hints(origin)
    return {key: hints.get(key, Any) for key in keys}
