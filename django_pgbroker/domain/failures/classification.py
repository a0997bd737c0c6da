"""Decide by its class whether an error is worth another attempt, as ``@job`` and the settings say. Used by verdicts."""

from collections.abc import Sequence
from typing import NamedTuple

from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.failures.error_classes import (
    ErrorName,
    is_named,
    list_classes,
    name_class,
    read_error_names,
    spell_error_name,
)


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
                f"{prefix}{spell_error_name(name)} is in both retry_on and no_retry_on. Remove it from one of them."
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
    own = _short(classes[0])
    for kind in classes:
        for place in places:
            if any(is_named(kind, name) for name in place.retry_on):
                return None
            if any(is_named(kind, name) for name in place.no_retry_on):
                what = f"{own} is" if kind is classes[0] else f"{own} is a subclass of {_short(kind)}, which is"
                return f"not retried: {what} in no_retry_on of {place.place}"
    for place in places:
        if place.retry_on:
            return f"not retried: {own} is not in retry_on of {place.place}"
    return None


def _short(kind: type) -> str:
    return name_class(kind).removeprefix("builtins.").rpartition(".")[2]
