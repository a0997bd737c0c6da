"""Evaluate type annotations and find the classes in them."""

import inspect
import sys
import typing
from collections import abc
from collections.abc import Callable, Iterable, Iterator, Mapping
from enum import Enum
from functools import lru_cache
from types import GenericAlias, SimpleNamespace, UnionType
from typing import (
    Annotated,
    Any,
    Literal,
    NewType,
    TypeAliasType,
    TypeVar,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)

from django_pgbroker.domain.typed.supported_types import COLLECTIONS, SCALARS, find_scalar, is_pydantic, is_record

if sys.version_info >= (3, 14):
    from annotationlib import Format

MAPPINGS = (dict, Mapping, abc.MutableMapping)

#: These are understood even if they are imported only under ``TYPE_CHECKING``.
_STANDARD_NAMES = {
    **{name: vars(typing)[name] for name in ("Annotated", "Any", "Literal", "Optional", "Union")},
    **{name: getattr(abc, name) for name in abc.__all__ if name != "ByteString"},
    **{kind.__name__: kind for kind in SCALARS},
}


class _Unresolved:
    """Stands for a name that is not defined at run time. It matches any value, and keeps the types in its brackets."""

    __class_getitem__ = classmethod(GenericAlias)  # type: ignore[var-annotated]


def evaluate(annotations: Mapping[str, Any], owner: Any) -> dict[str, Any]:
    """Resolve the forward references in the annotations of a function or class. An invalid one becomes ``Any``."""
    module = sys.modules.get(getattr(owner, "__module__", ""))
    names = _STANDARD_NAMES | getattr(owner, "__globals__", vars(module) if module else {})
    nested = {name: each for name, each in getattr(owner, "__dict__", {}).items() if isinstance(each, type)}
    return {name: _evaluate_one(annotation, names, nested) for name, annotation in annotations.items()}


def _evaluate_one(annotation: Any, names: dict[str, Any], nested: dict[str, Any]) -> Any:
    try:
        hint = get_type_hints(SimpleNamespace(__annotations__={"hint": annotation}), names, nested)["hint"]
    except NameError as error:
        if error.name is None or error.name in names:
            return Any
        return _evaluate_one(annotation, names | {error.name: _Unresolved}, nested)
    except Exception:
        return Any
    return Any if hint is _Unresolved else hint


def field_hints(kind: type) -> dict[str, Any]:
    """Return the annotations of a class and its bases."""
    hints: dict[str, Any] = {}
    for base in reversed(kind.__mro__):
        if sys.version_info >= (3, 14):
            hints |= evaluate(inspect.get_annotations(base, format=Format.FORWARDREF), base)
        else:
            hints |= evaluate(inspect.get_annotations(base), base)
    return hints


def split(hint: Any) -> tuple[Any, tuple[Any, ...]]:
    """Return the origin and the arguments of an annotation, looking through aliases and ``NewType``."""
    origin, parts = get_origin(hint) or hint, get_args(hint)
    if origin is Annotated:
        return split(parts[0])
    if isinstance(origin, NewType):
        return split(origin.__supertype__)
    try:
        if isinstance(origin, TypeVar):
            return split(origin.__bound__ or Any)
        if isinstance(origin, TypeAliasType):
            return split(origin.__value__[parts] if parts else origin.__value__)
    except Exception:  # Both are evaluated lazily.
        return Any, ()
    return origin, parts


def needs_annotation(kind: type) -> bool:
    """Return whether values of a class are stored under its name, so that the reader has to know the class."""
    return issubclass(kind, Enum) or is_record(kind) or is_pydantic(kind)


def is_typed(kind: type) -> bool:
    """Return whether a class is supported, but is not a JSON type."""
    is_collection = kind is not list and kind in (*COLLECTIONS.values(), abc.Set, abc.MutableSet)
    return is_collection or find_scalar(kind) is not None or needs_annotation(kind)


def has_typed_keys(origin: Any, parts: tuple[Any, ...]) -> bool:
    """Return whether an annotation is a mapping whose keys can't be plain strings."""
    if origin not in MAPPINGS or not parts or parts[0] is str:
        return False
    kinds = {kind for kind, _ in _walk(parts[:1])} - {UnionType}
    return kinds.isdisjoint({str, Any, object}) and any(kind in (int, float, bool) or is_typed(kind) for kind in kinds)


def has_types(hint: Any) -> bool:
    """Return whether an annotation contains anything that JSON lacks."""
    return any(is_typed(kind) or has_typed_keys(kind, parts) for kind, parts in _walk([hint]))


def _walk(hints: Iterable[Any]) -> Iterator[tuple[type, tuple[Any, ...]]]:
    """Yield the classes in annotations, in their fields and among their loaded subclasses, with their arguments."""
    pending = list(hints)
    seen: list[Any] = []  # Not every annotation is hashable.
    while pending:
        hint = pending.pop()
        if hint in seen:
            continue
        seen.append(hint)
        origin, parts = split(hint)
        pending += map(type, parts) if origin is Literal else parts
        if isinstance(origin, type):
            yield origin, parts
            if is_record(origin) or is_typeddict(origin):
                pending += field_hints(origin).values()
            elif is_pydantic(origin):
                pending += [each.annotation for each in origin.model_fields.values()]  # type: ignore[attr-defined]
            if needs_annotation(origin):
                pending += type.__subclasses__(origin)


def class_name(kind: type) -> str:
    """Return the name that a payload stores for a class."""
    return f"{kind.__module__}:{kind.__qualname__}"


def find_imported(name: str) -> type | None:
    """Return the class with a stored name, if its module is already imported."""
    module, _, qualified = name.partition(":")
    found: Any = sys.modules.get(module)
    for part in qualified.split("."):
        found = getattr(found, "__dict__", {}).get(part)  # getattr() could trigger an import.
    return found if issubclass(type(found), type) else None


class KnownClasses:
    """The classes that a payload may name: those in the annotations that ``hints`` returns. Nothing is imported.

    Args:
        allows_imported: Also allow any class that is already imported, for values that a job itself has saved.
    """

    def __init__(self, hints: Callable[[], Iterable[Any]], *, allows_imported: bool = False) -> None:
        self._hints = hints
        self.allows_imported = allows_imported
        self._cached = lru_cache(maxsize=256)(self._search)

    def find(self, name: str) -> type | None:
        """Return the class with a stored name. It may have moved to another module since."""
        # An import can add a subclass, so it invalidates the cache.
        return self._cached(name, len(sys.modules))

    def _search(self, name: str, _modules: int) -> type | None:
        if self.allows_imported and (imported := find_imported(name)) and needs_annotation(imported):
            return imported
        moved = {}
        for kind in filter(needs_annotation, (kind for kind, _ in _walk(self._hints()))):
            if class_name(kind) == name:
                return kind
            if kind.__qualname__ == name.partition(":")[2]:
                moved[kind.__module__] = kind
        return moved.popitem()[1] if len(moved) == 1 else None
