"""Convert the retry policy of a single job to and from the JSON in its headers."""

import json
from collections.abc import Mapping
from dataclasses import fields
from typing import Any

from django_pgbroker.domain.celery_hints import suggest_attempts
from django_pgbroker.domain.errors import ConfigurationError, InvalidOption, show_value
from django_pgbroker.domain.failures.backoff import Constant, Decorrelated, Delays, Exponential, Linear, RetryPolicy
from django_pgbroker.domain.failures.classification import dotted_error_name
from django_pgbroker.domain.failures.retry_by_error import ByError, Computed, read_policy
from django_pgbroker.domain.internal_headers import RETRY_HEADER

_KINDS: dict[str, type[Any]] = {
    "exponential": Exponential,
    "decorrelated": Decorrelated,
    "constant": Constant,
    "linear": Linear,
    "delays": Delays,
}
_NAMES = {kind: name for name, kind in _KINDS.items()}
_BY_ERROR = "by_error"
_MAX_DEPTH = 3


def as_json(policy: object, *, depth: int = 0) -> dict[str, Any]:
    """Return a built-in policy as JSON values. Raise ``InvalidOption`` for a function or a custom class."""
    if name := _NAMES.get(type(policy)):
        return {"kind": name, **{each.name: _as_value(getattr(policy, each.name)) for each in fields(policy)}}  # type: ignore[arg-type]
    if type(policy) is ByError and depth < _MAX_DEPTH:
        rules = [[dotted_error_name(name), as_json(each, depth=depth + 1)] for name, each in policy.policies.items()]
        return {"kind": _BY_ERROR, "rules": rules, "default": as_json(policy.default, depth=depth + 1)}
    shown = show_value(policy.function if isinstance(policy, Computed) else policy)
    raise InvalidOption(
        f"The retry policy of a single job is stored in the database, and {shown} cannot be stored. Use Exponential, "
        f"Decorrelated, Constant, Linear, Delays or a ByError of these, or pass the policy to @job."
        f"{suggest_attempts(policy)}"
    )


def _as_value(value: object) -> object:
    return list(value) if isinstance(value, tuple) else value


def from_json(stored: object, *, depth: int = 0) -> RetryPolicy:
    """Restore a policy from ``as_json()``, or raise ``ConfigurationError``."""
    if not isinstance(stored, Mapping) or depth > _MAX_DEPTH:
        raise ConfigurationError(f"The stored retry policy must be a JSON object, got {show_value(stored)}.")
    values = dict(stored)
    kind = values.pop("kind", None)
    try:
        if kind == _BY_ERROR:
            rules = {str(name): from_json(each, depth=depth + 1) for name, each in values["rules"]}
            return ByError(rules, from_json(values["default"], depth=depth + 1))  # type: ignore[arg-type]
        return _KINDS[kind](**values)  # type: ignore[no-any-return]
    except (KeyError, TypeError, ValueError) as error:
        raise ConfigurationError(f"The stored retry policy cannot be read ({type(error).__name__}).") from error


def write_retry(policy: object) -> dict[str, Any]:
    """Validate a job's ``retry`` option and return its stored form, or raise ``InvalidOption``."""
    try:
        return as_json(read_policy(policy))
    except ConfigurationError as error:
        raise InvalidOption(str(error)) from None


def find_stored_policy(headers: str | None) -> RetryPolicy | None:
    """Return the policy in a job's JSON headers, if any. Raise ``ConfigurationError`` if it can't be read."""
    if headers is None or RETRY_HEADER not in headers:
        return None
    try:
        loaded = json.loads(headers)
    except (ValueError, RecursionError) as error:
        raise ConfigurationError("The job's headers are not valid JSON.") from error
    stored = loaded.get(RETRY_HEADER) if isinstance(loaded, dict) else None
    return None if stored is None else from_json(stored)
