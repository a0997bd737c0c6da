"""Name classes of errors, as classes or as dotted names, and tell which name fits. For policies and classification."""

import sys
from collections.abc import Iterable
from typing import Any

from django_pgbroker.domain.errors import ConfigurationError, show_value
from django_pgbroker.domain.plain import plain

type ErrorName = type[BaseException] | str

MAX_NAMES = 100

_MAX_NAME_LENGTH = 200
_MRO = type.__dict__["__mro__"]


def list_classes(error: BaseException) -> tuple[type, ...]:
    """Return the MRO of an exception's class, bypassing any metaclass override."""
    return _MRO.__get__(type(error))  # type: ignore[no-any-return]


def name_class(kind: type) -> str:
    """Return the dotted path of a class. Never raises, but the text is not sanitised."""
    try:
        return f"{kind.__module__}.{kind.__qualname__}"
    except BaseException:
        return "<a class without a name>"


def is_named(kind: type, name: ErrorName) -> bool:
    """Return whether ``name`` refers to exactly this class.

    A dotted path is never imported. It matches the class's own path or a re-export in a loaded module, so
    ``"requests.Timeout"`` matches the class that is defined in ``requests.exceptions``.
    """
    if not isinstance(name, str):
        return name is kind
    return name_class(kind) == name or _find_loaded(name) is kind


def _find_loaded(name: str) -> object:
    parts = name.split(".")
    for length in range(len(parts) - 1, 0, -1):
        found: Any = sys.modules.get(".".join(parts[:length]))
        if found is not None:
            return _walk(found, parts[length:])
    return None


def _walk(found: object, attributes: list[str]) -> object:
    try:
        for attribute in attributes:
            # getattr() could trigger a lazy import.
            found = vars(found)[attribute]
    except (KeyError, TypeError):
        return None
    return found


def read_error_name(place: str, value: object) -> ErrorName:
    """Validate an exception class or its dotted path. ``place`` names the option in the ``ConfigurationError``."""
    value = plain(value)
    if isinstance(value, type) and issubclass(value, BaseException):
        return value
    if isinstance(value, str) and len(value) <= _MAX_NAME_LENGTH:
        parts = value.split(".")
        if len(parts) > 1 and all(part.isidentifier() for part in parts):
            return value
    raise ConfigurationError(
        f"{place} must contain exception classes or dotted paths such as 'builtins.ValueError', got "
        f"{show_value(value)}."
    )


def read_error_names(place: str, value: object) -> tuple[ErrorName, ...]:
    """Validate a list of exception classes or dotted paths. A single one needs no list."""
    given: Iterable[object] = value if isinstance(value, list | tuple | set | frozenset) else (value,)
    names = tuple(read_error_name(place, each) for each in given)
    if len(names) > MAX_NAMES:
        raise ConfigurationError(
            f"{place} has {len(names):,} exception classes, but the limit is {MAX_NAMES}. Use a common base class."
        )
    return names


def spell_error_name(name: ErrorName) -> str:
    """Return the dotted path for a class or a dotted path."""
    return name if isinstance(name, str) else name_class(name)
