"""Restore typed values from their stored form."""

import sys
from enum import EnumType
from typing import Any

from django_pgbroker.domain.errors import InvalidPayload, show_value
from django_pgbroker.domain.payload import TYPES_KEY, VALUE_KEY, member_path
from django_pgbroker.domain.typed.annotations import KnownClasses
from django_pgbroker.domain.typed.records import is_pydantic, load_model, load_record
from django_pgbroker.domain.typed.scalars import SCALARS_BY_TAG, in_zone


def split_types(stored: Any) -> tuple[Any, Any]:
    """Separate a stored value into its plain JSON and its types, which are ``None`` if it has none."""
    if type(stored) is not dict or TYPES_KEY not in stored:
        return stored, None
    data = dict(stored)
    types = data.pop(TYPES_KEY)
    return data.get(VALUE_KEY, data), types


def decode(stored: Any, root: str, classes: KnownClasses, *, lenient: bool = False) -> Any:
    """Return the value for parsed JSON, or raise ``InvalidPayload`` with a path that starts with ``root``.

    With ``lenient``, a value that no longer fits its type is returned as a dict or a plain value.
    """
    data, types = split_types(stored)
    return data if types is None else _Decoder(classes, lenient).restore(data, types, root)


class _Decoder:
    def __init__(self, classes: KnownClasses, lenient: bool) -> None:
        self._classes = classes
        self._lenient = lenient

    def restore(self, data: Any, types: Any, path: str) -> Any:
        if types is None:
            return data
        try:
            match types:
                case ["class" | "choice", _, inner]:
                    data = self.restore(data, inner, path)
            return self._build(data, types, path)
        except Exception as error:
            if self._lenient:
                return data
            is_class = isinstance(types, list) and types[:1] in (["class"], ["pydantic"])
            if isinstance(error, InvalidPayload):
                error._is_class_mismatch |= is_class
                raise
            invalid = InvalidPayload(path, f"Could not restore the value ({type(error).__name__}: {error}).")
            invalid._is_class_mismatch = is_class
            raise invalid from error

    def _build(self, data: Any, types: Any, path: str) -> Any:
        match types, data:
            case dict(), dict():
                return {key: self.restore(each, types.get(key), member_path(path, key)) for key, each in data.items()}
            case ["list" | "tuple" as tag, *inner], list():
                pairs = zip(data, inner if len(inner) > 1 else (inner or [None]) * len(data), strict=True)
                items = [self.restore(*pair, f"{path}[{index}]") for index, pair in enumerate(pairs)]
                return items if tag == "list" else tuple(items)
            case str(), str() if types in SCALARS_BY_TAG:
                return SCALARS_BY_TAG[types].read(data)
            case ["datetime" | "time" as tag, str(zone)], str():
                return in_zone(SCALARS_BY_TAG[tag].read(data), zone)
            case ["choice", str(name), *_], _:
                return _find_member(name, data)
            case ["class" | "pydantic" as tag, str(name), *rest], _:
                kind = self._find_class(name, path)
                if is_pydantic(kind):
                    return load_model(kind, data, rest if tag == "pydantic" else ())
                return kind(data) if isinstance(kind, EnumType) else load_record(kind, data)
        raise InvalidPayload(path, f"{show_value(types)} in {TYPES_KEY!r} is not a type for a {type(data).__name__}.")

    def _find_class(self, name: str, path: str) -> type:
        kind = self._classes.find(name)
        if kind is None:
            raise InvalidPayload(
                path, f"The class {show_value(name)} is not in the handler's annotations, or has not been imported."
            )
        return kind


def _find_member(name: str, value: object) -> object:
    """Return the member of an enum that is already imported. Otherwise return the value, which is equal to it."""
    module, _, qualified = name.partition(":")
    found: object = sys.modules.get(module)
    for part in qualified.split("."):
        found = getattr(found, "__dict__", {}).get(part)  # getattr() could trigger an import.
    try:
        return found(value) if issubclass(type(found), EnumType) else value  # type: ignore[operator]
    except ValueError:
        return value
