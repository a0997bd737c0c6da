"""Match exceptions by class or dotted path, and decide with ``retry_on`` and ``no_retry_on`` which are retried."""

import sys
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from django_pgbroker.domain.errors import ConfigurationError, show_value
from django_pgbroker.domain.validation import plain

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
    return name_class(kind) == name or find_loaded(name) is kind


def find_loaded(name: str) -> object:
    """Return the object at a dotted path, or ``None``, without importing anything."""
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


def dotted_error_name(name: ErrorName) -> str:
    """Return the dotted path for a class or a dotted path."""
    return name if isinstance(name, str) else name_class(name)


class ErrorRules(NamedTuple):
    """The ``retry_on`` and ``no_retry_on`` options from one source, which ``place`` names, such as ``the job type``."""

    place: str
    retry_on: tuple[ErrorName, ...] = ()
    no_retry_on: tuple[ErrorName, ...] = ()


def read_error_rules(place: str, retry_on: object, no_retry_on: object, prefix: str = "") -> ErrorRules:
    """Validate ``retry_on`` and ``no_retry_on``, or raise a ``ConfigurationError`` that starts with ``prefix``."""
    rules = ErrorRules(
        place, read_error_names(f"{prefix}retry_on", retry_on), read_error_names(f"{prefix}no_retry_on", no_retry_on)
    )
    for name in rules.retry_on:
        if any(_is_same(name, other) for other in rules.no_retry_on):
            raise ConfigurationError(
                f"{prefix}{dotted_error_name(name)} is in both retry_on and no_retry_on. Remove it from one of them."
            )
    return rules


def _is_same(name: ErrorName, other: ErrorName) -> bool:
    if isinstance(name, str) and isinstance(other, str):
        return name == other
    if isinstance(name, str):
        name, other = other, name
    return is_named(name, other)  # type: ignore[arg-type]


def explain_no_retry(error: BaseException, places: Sequence[ErrorRules]) -> str | None:
    """Return the reason not to retry this error, or ``None`` if it is retried.

    The most specific class that any of the rules lists decides. If several list it, the first in ``places`` wins. An
    error that is not listed is retried only if there is no ``retry_on``.
    """
    if not any(place.retry_on or place.no_retry_on for place in places):
        return None
    classes = list_classes(error)
    class_name = _short_name(classes[0])
    for kind in classes:
        for place in places:
            if any(is_named(kind, name) for name in place.retry_on):
                return None
            if any(is_named(kind, name) for name in place.no_retry_on):
                subject = (
                    f"{class_name} is"
                    if kind is classes[0]
                    else f"{class_name} is a subclass of {_short_name(kind)}, which is"
                )
                return f"not retried: {subject} in no_retry_on of {place.place}"
    for place in places:
        if place.retry_on:
            return f"not retried: {class_name} is not in retry_on of {place.place}"
    return None


def _short_name(kind: type) -> str:
    return name_class(kind).removeprefix("builtins.").rpartition(".")[2]
