"""Match ``KEY=VALUE`` against arguments.

This finds everything that the admin's search finds, but in Python: the value, which may be a decrypted one, must not
reach PostgreSQL and its logs.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.job_search import CONSTANTS, NUMBER, argument_paths
from django_pgbroker.domain.typed.serialization import split_types

ERASED = "[erased]"
MAX_MATCH_LENGTH = 10_000


class Match:
    """An argument and its value, such as ``user_id=42`` or ``customer.email=ada@example.com``."""

    def __init__(self, text: str) -> None:
        if len(text) > MAX_MATCH_LENGTH:
            raise InvalidOption(f"A match can have at most {MAX_MATCH_LENGTH:,} characters. Match a shorter argument.")
        key, _, value = text.partition("=")
        if len(value) > 1 and value[0] == value[-1] and value[0] in "\"'":
            value = value[1:-1]
        if not (re.fullmatch(r"\S+", key) and key.isprintable() and value.strip()) or value[0] in "= ":
            raise InvalidOption("A match must have the form KEY=VALUE, such as user_id=42.")
        self.key = key
        self._value = value
        self._paths = argument_paths(key)
        #: The top-level arguments that can contain the value.
        self.names = {path[0] for path in self._paths}
        self._typed = [
            (parse, parsed)
            for parse in (_parse_number, UUID, _parse_datetime)
            if (parsed := _try(parse, value)) is not None
        ]
        spellings = {value, *(str(parsed) for _, parsed in self._typed)}
        self._whole_word = re.compile(rf"(?<![^\W_])(?:{'|'.join(map(re.escape, spellings))})(?![^\W_])", re.IGNORECASE)

    def is_in(self, arguments: Any) -> bool:
        """Return whether unencrypted, stored arguments have the value under the key."""
        values = split_types(arguments)[0]
        return any(self._equals(found) for path in self._paths for found in _follow(values, path))

    def has_other_value(self, arguments: Any) -> bool:
        """Return whether the arguments have the key, but only with other values."""
        values = split_types(arguments)[0]
        found = [each for path in self._paths for each in _follow(values, path) if each is not None]
        return bool(found) and not any(map(self._equals, found))

    def may_be_in(self, unnamed: Any) -> bool:
        """Return whether one of these values would match if it had the key's name."""
        return any(self._equals(found) for path in self._paths for found in _follow(unnamed, path[1:]))

    def is_mentioned(self, value: Any) -> bool:
        """Return whether text, or any value in a JSON document, contains the value as a whole word."""
        if isinstance(value, dict | list):
            return any(map(self.is_mentioned, value.values() if isinstance(value, dict) else value))
        return value is not None and self._whole_word.search(str(value)) is not None

    def remove_from(self, text: str) -> str:
        return self._whole_word.sub(ERASED, text)

    def _equals(self, found: Any) -> bool:
        if found is None or isinstance(found, bool):
            return CONSTANTS[str(found).lower()] == CONSTANTS.get(self._value.lower())
        if isinstance(found, bytes):
            found = found.decode(errors="replace")
        text = format(Decimal(repr(found)), "f") if isinstance(found, float) else str(found)
        return text == self._value or any(_try(parse, text) == parsed for parse, parsed in self._typed)


def _follow(value: Any, path: Sequence[str]) -> Iterator[Any]:
    if isinstance(value, list):
        for item in value:
            yield from _follow(item, path)
    elif not path:
        yield value
    elif isinstance(value, dict) and path[0] in value:
        yield from _follow(value[path[0]], path[1:])


def _parse_number(text: str) -> Decimal | None:
    return Decimal(text) if NUMBER.fullmatch(text) else None


def _parse_datetime(text: str) -> datetime | None:
    return datetime.fromisoformat(text) if ":" in text else None


def _try(parse: Callable[[str], object], text: str) -> object:
    try:
        return parse(text)
    except ValueError:
        return None
