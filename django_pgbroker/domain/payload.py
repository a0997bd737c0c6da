"""Strict JSON encoding: a value either survives the round trip unchanged, or is rejected with its path.

``domain/typed`` extends this for arguments and results. The rules are in docs/reference/options.md.
"""

import json
import math
import re
from collections.abc import Callable, Mapping, Sequence
from decimal import Decimal
from enum import Enum
from json.encoder import encode_basestring
from types import MappingProxyType
from typing import Any, NoReturn

from django_pgbroker.domain.errors import InvalidPayload, PayloadTooLarge
from django_pgbroker.domain.redaction import redact
from django_pgbroker.domain.text import abridge, bounded_repr

DEFAULT_LIMIT_BYTES = 16 * 1024 * 1024
#: The default limit for headers, and for arguments that stay in the database although there is a file storage.
SMALL_LIMIT_BYTES = 65_536
#: The limit for arguments that are offloaded to a file storage.
MAX_PAYLOAD_BYTES = 100 * 1024 * 1024
MAX_DEPTH = 100
#: About 4,200 digits. Python refuses to parse more than 4,300.
MAX_INTEGER_BITS = 14_000

TYPES_KEY = "pgbroker.types"
VALUE_KEY = "pgbroker.value"
FILE_KEY = "pgbroker.file"
ENCRYPTED_KEY = "pgbroker.encrypted"
RESERVED_KEYS = frozenset({TYPES_KEY, VALUE_KEY, FILE_KEY, ENCRYPTED_KEY})

_MAX_PLAIN = 1 << 64
_MIN_PLAIN = -_MAX_PLAIN
_PLAIN_KEY = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,199}")
_STRING_OR_CONSTANT = re.compile(r'"(?:[^"\\]|\\.)*+"|NaN|-?Infinity')
_TRUNCATED = " … [truncated, {length} characters in all]"

_HINTS = {
    "tuple": "A tuple would arrive as a list. Use list(value).",
    "set": "A set is not JSON serializable. Use sorted(value).",
    "frozenset": "A frozenset is not JSON serializable. Use sorted(value).",
    "bytes": "Bytes are not JSON serializable. Use a string or base64.b64encode(value).decode().",
    "bytearray": "Bytes are not JSON serializable. Use a string or base64.b64encode(value).decode().",
    "memoryview": "Bytes are not JSON serializable. Use a string or base64.b64encode(value).decode().",
    "Decimal": "A Decimal is not JSON serializable. Use str(value) and parse it with Decimal().",
    "Fraction": "A Fraction is not JSON serializable. Use its numerator and denominator.",
    "complex": "A complex number is not JSON serializable. Use its real and imaginary parts.",
    "datetime": "A datetime is not JSON serializable. Use value.isoformat() and parse it with fromisoformat().",
    "date": "A date is not JSON serializable. Use value.isoformat() and parse it with date.fromisoformat().",
    "time": "A time is not JSON serializable. Use value.isoformat() and parse it with time.fromisoformat().",
    "timedelta": "A timedelta is not JSON serializable. Use value.total_seconds().",
    "UUID": "A UUID is not JSON serializable. Use str(value) and parse it with UUID().",
}


class JsonList(list[Any]):
    """Base class for list subclasses that may be stored as a plain list. Other subclasses are rejected."""


def encode_arguments(arguments: Mapping[str, object], limit: int = DEFAULT_LIMIT_BYTES) -> str:
    """Return a job's arguments as JSON text.

    Raises:
        InvalidPayload: A value is not strict JSON. The path starts with ``arguments``.
        PayloadTooLarge: The text exceeds ``limit`` bytes in UTF-8.
    """
    return encode_saved_value(arguments if type(arguments) is dict else dict(arguments), "arguments", limit)


def read_json(text: str) -> Any:
    """Parse JSON that a user entered, or raise ``ValueError``. A ``JSONDecodeError`` has the position."""

    def refuse_constant(name: str) -> NoReturn:
        position = next(each.start() for each in _STRING_OR_CONSTANT.finditer(text) if each[0] == name)
        raise json.JSONDecodeError(f"{name} is not allowed", text, position)

    try:
        return json.loads(text, parse_constant=refuse_constant)
    except json.JSONDecodeError:
        raise
    except ValueError:
        raise ValueError("An integer has too many digits") from None
    except RecursionError:
        raise ValueError(f"The value is nested more than {MAX_DEPTH} levels deep") from None


def sanitise_text(text: str, limit: int) -> str:
    """Return redacted text that PostgreSQL can store, with NUL and lone surrogates escaped.

    Text that exceeds ``limit`` characters is truncated and marked. ``limit`` must leave 50 characters for the mark.
    """
    text = redact(text)
    clean = text[: limit + 1].replace("\x00", r"\x00").encode("utf-8", "backslashreplace").decode("utf-8")
    if len(clean) <= limit:
        return clean
    mark = _TRUNCATED.format(length=max(len(text), len(clean)))
    return clean[: max(limit - len(mark), 0)] + mark[:limit]


def encode_saved_value(value: object, path: str, limit: int = DEFAULT_LIMIT_BYTES) -> str:
    """Like ``encode_arguments()``, for any value, such as a step's result or a cursor. ``path`` names it in errors.

    Both passes stop at the limit, so a huge value takes no longer than one of the maximum size.
    """
    if (text := encode_plain(value, limit)) is not None:
        return text
    encoder = Encoder(path, limit)
    encoder.add(value, path, ())
    return "".join(encoder.pieces)


def member_path(path: str, key: str) -> str:
    """Return the path of a dict's member, for errors."""
    return f"{path}.{key}" if _PLAIN_KEY.fullmatch(key) else f"{path}[{_show(key)}]"


def encode_plain(value: object, limit: int) -> str | None:
    """Return JSON text for the most common values, or ``None`` if the value needs an ``Encoder``."""
    text = _join_plain(value, MAX_DEPTH, limit)
    if text is not None and r"\u0000" not in text:
        if text.isascii():
            if len(text) <= limit:
                return text
        elif _is_unicode(text) and len(text.encode("utf-8")) <= limit:
            return text
    return None


def _join_plain(value: object, levels: int, room: int) -> str | None:
    """The fast path for strings, small integers, booleans and None in lists and dicts.

    Returns None at the first value of another type, or when it runs out of ``levels`` or of ``room`` in characters.
    """
    kind = type(value)
    if kind is str:
        return encode_basestring(value) if len(value) <= room else None  # type: ignore[arg-type]
    if kind is dict and levels:
        return _join_dict(value, levels - 1, room)  # type: ignore[arg-type]
    if kind is int:
        return str(value) if _MIN_PLAIN < value < _MAX_PLAIN else None  # type: ignore[operator]
    if kind is list and levels:
        return _join_list(value, levels - 1, room)  # type: ignore[arg-type]
    if kind is bool:
        return "true" if value else "false"
    return "null" if value is None else None


def _join_list(items: list[object], levels: int, room: int) -> str | None:
    parts = []
    for item in items:
        is_small = type(item) is int and _MIN_PLAIN < item < _MAX_PLAIN
        text = str(item) if is_small else _join_plain(item, levels, room)
        if text is None or (room := room - len(text) - 1) < 0:
            return None
        parts.append(text)
    return f"[{','.join(parts)}]"


def _join_dict(members: dict[object, object], levels: int, room: int) -> str | None:
    parts = []
    for key, member in members.items():
        if type(key) is not str or len(key) > room:
            return None
        if type(member) is str and len(member) <= room:
            text = f"{encode_basestring(key)}:{encode_basestring(member)}"
        elif type(member) is int and _MIN_PLAIN < member < _MAX_PLAIN:
            text = f"{encode_basestring(key)}:{member}"
        elif inner := _join_plain(member, levels, room):
            text = f"{encode_basestring(key)}:{inner}"
        else:
            return None
        room -= len(text)
        parts.append(text)
    return f"{{{','.join(parts)}}}"


def _is_unicode(text: str) -> bool:
    try:
        text.encode("utf-8")
    except UnicodeEncodeError:
        return False
    return True


class Encoder:
    """The slow path, which accepts every valid value and reports the path of an invalid one."""

    def __init__(self, root: str, limit: int) -> None:
        self.pieces: list[str] = []
        self._root = root
        self._limit = limit
        self._size = 0

    def add(self, value: Any, path: str, ancestors: tuple[int, ...]) -> Any:
        """Write a value. Return the types that ``add_other()`` reported in it, or ``None`` for plain JSON."""
        # Not isinstance(): a lazy object claims the class of the value that it wraps.
        kind = type(value)
        if encode := _SCALARS.get(kind):
            self._write(encode(value, path))
        elif _is_string(kind):
            self._write(_encode_text(value, path, self._limit))
        elif kind in (list, dict, MappingProxyType) or issubclass(kind, JsonList):
            add_parts = self._add_list if issubclass(kind, list) else self._add_dict
            return add_parts(value, path, self.enter(value, path, ancestors))
        else:
            return self.add_other(value, path, ancestors)
        return None

    def add_other(self, value: Any, path: str, ancestors: tuple[int, ...]) -> Any:
        """Reject a value that is not JSON. A subclass can write it and return its type instead."""
        raise InvalidPayload(path, _explain(value))

    def enter(self, value: object, path: str, ancestors: tuple[int, ...]) -> tuple[int, ...]:
        """Return the ancestors of a container's items."""
        if id(value) in ancestors:
            raise InvalidPayload(path, "The value contains itself. Remove the circular reference.")
        if len(ancestors) >= MAX_DEPTH:
            raise InvalidPayload(
                abridge(path, 200), f"The value is nested more than {MAX_DEPTH} levels deep. Flatten it."
            )
        return (*ancestors, id(value))

    def _add_list(self, items: Sequence[object], path: str, ancestors: tuple[int, ...]) -> list[Any] | None:
        types = []
        for index, item in enumerate(items):
            self._write("," if index else "[")
            types.append(self.add(item, f"{path}[{index}]", ancestors))
        self._write("]" if items else "[]")
        if not any(types):
            return None
        return ["list", types[0]] if types.count(types[0]) == len(types) else ["list", *types]

    def _add_dict(self, members: Mapping[str, object], path: str, ancestors: tuple[int, ...]) -> dict[str, Any] | None:
        types = {}
        for index, (key, member) in enumerate(members.items()):
            if not _is_string(type(key)):
                raise InvalidPayload(f"{path}[{_show(key)}]", "Dict keys must be strings. Use str(key).")
            inner = member_path(path, key)
            self._write(f"{',' if index else '{'}{_encode_text(key, inner, self._limit)}:")
            if found := self.add(member, inner, ancestors):
                types[key] = found
        self._write("}" if members else "{}")
        return types or None

    def _write(self, piece: str) -> None:
        self._size += len(piece) if piece.isascii() else len(piece.encode("utf-8"))
        if self._size > self._limit:
            raise PayloadTooLarge(
                self._root,
                f"The JSON is at least {self._size:,} bytes, which exceeds the limit of {self._limit:,}. Store the "
                "data elsewhere and pass a reference to it.",
            )
        self.pieces.append(piece)


def _is_string(kind: type) -> bool:
    return issubclass(kind, str) and not issubclass(kind, Enum)


def _encode_text(value: str, path: str, limit: int) -> str:
    """Encode at most ``limit`` characters. A truncated string exceeds the limit with its quotes, so is never stored."""
    text = str.__getitem__(value, slice(limit))
    if "\x00" in text:
        raise InvalidPayload(path, "PostgreSQL cannot store the NUL character. Remove it or encode the string.")
    if not _is_unicode(text):
        raise InvalidPayload(path, "The string contains a lone surrogate. Decode it with errors='replace'.")
    return encode_basestring(text)


def _encode_integer(value: int, path: str) -> str:
    if value.bit_length() > MAX_INTEGER_BITS:
        raise InvalidPayload(path, f"The integer has more than {MAX_INTEGER_BITS:,} bits. Use hex(value).")
    return str(value)


def _encode_float(value: float, path: str) -> str:
    if not math.isfinite(value):
        raise InvalidPayload(path, f"JSON cannot represent {value!r}. Use None or a string.")
    if value == 0 and math.copysign(1, value) < 0:
        raise InvalidPayload(path, "-0.0 would arrive as 0.0. Use 0.0.")
    text = repr(value)
    if "e" not in text:
        return text
    # jsonb doesn't keep exponents, so 1e+22 would be read back as an int.
    plain = format(Decimal(text), "f")
    return plain if "." in plain else plain + ".0"


def _explain(value: object) -> str:
    if isinstance(value, Enum):
        return f"Members of {type(value).__name__} would lose their type. Use value.value."
    for base in type(value).__mro__:
        if hint := _HINTS.get(base.__name__):
            return hint
        if base in (int, float, list, dict):
            return f"{type(value).__name__} would arrive as a plain {base.__name__}. Use {base.__name__}(value)."
    if hasattr(value, "_meta") and hasattr(value, "pk"):
        return (
            f"{type(value).__name__} instances are not JSON serializable. Pass the pk and load the instance in the "
            "handler."
        )
    if type(value).__name__ == "__proxy__":
        return "A lazy translation depends on the active language. Use str(value)."
    if hasattr(value, "__next__"):
        return "A generator or iterator is not JSON serializable. Use list(value)."
    name = f"{type(value).__module__}.{type(value).__qualname__}"
    return f"{name} is not JSON serializable. Convert it to a supported type, such as a dict or a str."


def _show(key: object) -> str:
    try:
        return bounded_repr(key)[:80].encode("ascii", "backslashreplace").decode()
    except ValueError:  # The integer has more digits than Python will format.
        return f"a {type(key).__name__}"


_SCALARS: dict[type, Callable[..., str]] = {
    int: _encode_integer,
    float: _encode_float,
    bool: lambda value, _: "true" if value else "false",
    type(None): lambda value, _: "null",
}
