"""The stored form of sensitive arguments: ``{"order_id": 7, "pgbroker.encrypted": {"card": "<Fernet token>"}}``.

A token is not stored under its argument's name, so a worker from an earlier release cannot mistake it for the value.
"""

from collections.abc import Collection, Mapping
from typing import Any, NamedTuple, Self

from django_pgbroker.domain.errors import InvalidPayload
from django_pgbroker.domain.payload import ENCRYPTED_KEY, TYPES_KEY
from django_pgbroker.domain.redaction import REDACTED
from django_pgbroker.domain.typed.decoding import split_types


class StoredArguments(NamedTuple):
    """The parts of stored arguments, each by argument name. In the preview of a payload file, tokens are ``None``."""

    values: dict[str, Any]
    types: dict[str, Any]
    tokens: dict[str, Any]

    @classmethod
    def split(cls, stored: Mapping[str, Any]) -> Self:
        rest = dict(stored)
        tokens = rest.pop(ENCRYPTED_KEY, {})
        values, types = split_types(rest)
        if not all(isinstance(part, dict) for part in (values, types or {}, tokens)):
            raise InvalidPayload("arguments", f"{ENCRYPTED_KEY!r} and {TYPES_KEY!r} must be JSON objects.")
        return cls(dict(values), dict(types or {}), dict(tokens))

    def join(self) -> dict[str, Any]:
        parts = {TYPES_KEY: self.types, ENCRYPTED_KEY: self.tokens}
        return self.values | {key: part for key, part in parts.items() if part}

    def put(self, name: str, value: Any, types: Any = None) -> None:
        """Set an argument to an unencrypted value."""
        self.values[name] = value
        self.tokens.pop(name, None)
        self.types.pop(name, None)
        if types is not None:
            self.types[name] = types


def list_sensitive(stored: Any, declared: Collection[str] = ()) -> list[str]:
    """Return the names of the stored arguments that are encrypted or are ``declared`` as sensitive."""
    if not isinstance(stored, Mapping):
        return []
    tokens, values = stored.get(ENCRYPTED_KEY), split_types(stored)[0]
    plain = (name for name in declared if isinstance(values, Mapping) and name in values)
    return sorted({*(tokens if isinstance(tokens, dict) else ()), *plain})


def redact_stored(stored: Any, declared: Collection[str] = ()) -> Any:
    """Return stored arguments with ``REDACTED`` for each sensitive value. Accepts any JSON."""
    if not (names := list_sensitive(stored, declared)):
        return stored
    try:
        parts = StoredArguments.split(stored)
    except InvalidPayload:
        parts = StoredArguments({}, {}, {})
    for name in names:
        parts.put(name, REDACTED)
    return parts.join()
