"""Restore a value from plain JSON and the description of its types."""

import json
from contextlib import suppress
from enum import EnumType
from typing import Any

from django_pgbroker.domain.errors import InvalidPayload, show_value
from django_pgbroker.domain.payload import TYPES_KEY, member_path
from django_pgbroker.domain.typed.annotations import KnownClasses, find_imported
from django_pgbroker.domain.typed.pydantic_models import load_fields, load_model
from django_pgbroker.domain.typed.supported_types import COLLECTIONS, SCALARS_BY_TAG, in_zone, is_pydantic, load_record


class Decoder:
    """With ``lenient``, a value that no longer fits its type is returned as a dict or a plain value."""

    def __init__(self, classes: KnownClasses, *, lenient: bool = False) -> None:
        self._classes = classes
        self._lenient = lenient

    def restore(self, data: Any, types: Any, path: str) -> Any:
        if types is None:
            return data
        try:
            match types:
                case ["class", _, ["fields", dict(fields), *_], *_]:
                    data = self.restore(data, {name: each for name, each in fields.items() if each != "pydantic"}, path)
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
            case str(), str() if types in SCALARS_BY_TAG:
                return SCALARS_BY_TAG[types].read(data)
            case dict(), dict():
                return {
                    key: self.restore(each, types[key], member_path(path, key)) if key in types else each
                    for key, each in data.items()
                }
            case ["list" | "tuple" | "set" | "frozenset" as tag, *inner], list():
                pairs = zip(data, inner if len(inner) > 1 else (inner or [None]) * len(data), strict=True)
                return COLLECTIONS[tag]([self.restore(*pair, f"{path}[{index}]") for index, pair in enumerate(pairs)])
            case ["dict", keys, members], dict():
                return {
                    self.restore(key, keys.get(key) if type(keys) is dict else keys, path): each
                    for key, each in self.restore(data, members, path).items()
                }
            case ["json", inner], str():
                return self.restore(json.loads(data), inner, path)
            case ["datetime" | "time" as tag, *zone], str():
                return in_zone(SCALARS_BY_TAG[tag].read(data), *zone)
            case ["choice", str(name), *_], _:
                return restore_subclass(name, data)
            case ["class" | "pydantic" as tag, str(name), *rest], _:
                return self._build_instance(self._find_class(name, path), data, tag, rest)
        raise InvalidPayload(path, f"{show_value(types)} in {TYPES_KEY!r} is not a type for a {type(data).__name__}.")

    def _build_instance(self, kind: type, data: Any, tag: str, details: list[Any]) -> Any:
        if not is_pydantic(kind):
            return kind(data) if isinstance(kind, EnumType) else load_record(kind, data)
        match tag, details:
            case "class", [["fields", dict(fields), *unset], *_]:
                return load_fields(kind, data, [name for name, each in fields.items() if each == "pydantic"], unset)
        return load_model(kind, data, details if tag == "pydantic" else ())

    def _find_class(self, name: str, path: str) -> type:
        if (kind := self._classes.find(name)) is not None:
            return kind
        if self._classes.allows_imported:
            raise InvalidPayload(path, f"The class {show_value(name)} is not imported. Import it with the handler.")
        raise InvalidPayload(
            path, f"The class {show_value(name)} is not in the handler's annotations, or has not been imported."
        )


def restore_subclass(name: str, value: Any) -> object:
    """Return an enum's member or a kind of string if its class is already imported, and otherwise the equal value."""
    kind: Any = find_imported(name)
    with suppress(TypeError, ValueError):
        return kind(value) if isinstance(kind, EnumType) else str.__new__(kind, str.__str__(value))
    return value
