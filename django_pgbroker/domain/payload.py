"""Strict JSON encoding: a value either survives the round trip unchanged, or is rejected with its path.

``domain/typed`` extends this to the values of jobs. The rules are in docs/reference/options.md.
"""

import json
import math
import re
from collections.abc import Mapping, Sequence
from decimal import Decimal
from enum import Enum
from itertools import batched, chain, filterfalse, repeat
from json.encoder import encode_basestring
from types import MappingProxyType
from typing import Any, NoReturn

from django_pgbroker.domain.errors import InvalidPayload, PayloadTooLarge, ResultNotStored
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
ORDER_KEY = "pgbroker.order"
RESERVED_KEYS = frozenset({TYPES_KEY, VALUE_KEY, FILE_KEY, ENCRYPTED_KEY, ORDER_KEY})

#: A value as plain JSON, and its types, which are ``None`` if it was plain JSON already.
type Converted = tuple[Any, Any]
#: The IDs of the containers around a value.
type Ancestors = tuple[int, ...]

_FEW_ITEMS = 8
_SHORT_TEXT = 1_000
_CONSTANTS = {None: "null", True: "true", False: "false"}
_LARGE_PART_BYTES = 200
_PLAIN_SCALARS = frozenset({str, int, float, bool, type(None)})
_ONLY_STRINGS = frozenset({str})
_JSON = json.JSONEncoder(ensure_ascii=False, check_circular=False, separators=(",", ":"))
_EXPONENT = re.compile(r"e[+-]\d+(?:[,\]}]|\Z)")
_STRING_OR_EXPONENT = re.compile(r'"(?:[^"\\]++|\\.)*+"|(?<![\d.])([\d.]++e[+-]\d+)')
_SURROGATE = re.compile("[\ud800-\udfff]")
_PLAIN_KEY = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,199}")
_STRING_OR_CONSTANT = re.compile(r'"(?:[^"\\]|\\.)*+"|NaN|-?Infinity')
_TRUNCATED = " … [truncated, {length} characters in all]"

_HINTS = {
    "tuple": "A tuple would arrive as a list. Use list(value).",
    "set": "A set is not JSON serializable. Use sorted(value).",
    "frozenset": "A frozenset is not JSON serializable. Use sorted(value).",
    "bytes": "Bytes are not JSON serializable. Use a string or base64.b64encode(value).decode().",
    "bytearray": "Bytes are not JSON serializable. Use a string or base64.b64encode(value).decode().",
    "memoryview": "A memoryview cannot be stored. Use bytes(value).",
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
    """Like ``encode_arguments()``, for any value that is read as plain JSON. ``path`` names it in errors."""
    encoder = Encoder(path, limit)
    text = dump_json(encoder.convert(value)[0])
    encoder.check_size(count_bytes(text))
    return text


def encode_flat(members: Mapping[str, object], limit: int) -> str | None:
    """Return the JSON text of a few IDs, flags and short strings, or ``None`` if the dict needs an ``Encoder``."""
    if len(members) > _FEW_ITEMS:
        return None
    parts = []
    for key, member in members.items():
        if type(member) is str and len(member) < _SHORT_TEXT and member.isprintable():
            text = encode_basestring(member)
        elif type(member) is int and member.bit_length() < _SHORT_TEXT:
            text = str(member)
        elif member is None or type(member) is bool:
            text = _CONSTANTS[member]
        else:
            return None
        if type(key) is not str or not key.isidentifier():
            return None
        parts.append(f'"{key}":{text}')
    text = f"{{{','.join(parts)}}}"
    return text if count_bytes(text) <= limit else None


def dump_json(data: Any) -> str:
    """Return compact JSON text that ``jsonb`` gives back with the same numbers. It would make ``1e+22`` an integer."""
    text = _JSON.encode(data)
    return _STRING_OR_EXPONENT.sub(_expand_exponent, text) if _EXPONENT.search(text) else text


def _expand_exponent(found: re.Match[str]) -> str:
    if found[1] is None:
        return found[0]
    plain = format(Decimal(found[1]), "f")
    return plain if "." in plain else plain + ".0"


def _count_growth(text: str) -> int:
    """Return the number of characters that ``_expand_exponent()`` adds to a float, without expanding it."""
    digits, _, exponent = text.partition("e")
    if (power := int(exponent)) > 0:
        return power + 3 + (text[0] == "-") - len(text)
    return -power - len(exponent) - ("." in digits)


def count_bytes(text: str) -> int:
    return len(text) if text.isascii() else len(text.encode())


def member_path(path: str, key: object) -> str:
    """Return the path of a dict's member, for errors."""
    return f"{path}.{key}" if isinstance(key, str) and _PLAIN_KEY.fullmatch(key) else f"{path}[{_show(key)}]"


class Encoder:
    """Check that a value is plain JSON. A subclass can convert other values, and describe their types.

    It counts a lower bound of the size as it goes, so a huge value takes no longer than one of the maximum size. The
    path of an error is built as the exception passes through the containers.
    """

    def __init__(self, root: str, limit: int) -> None:
        self._root = root
        self._limit = limit
        self._size = 0
        #: By ID and depth: a part, which keeps its ID taken, with its conversion and size.
        self._parts: dict[tuple[int, int], tuple[object, Converted, int]] = {}

    def convert(self, value: object) -> Converted:
        try:
            return self.add(value, ())
        except (PayloadTooLarge, ResultNotStored):
            raise
        except InvalidPayload as error:
            raise InvalidPayload(abridge(self._root + error.path, 1_000), error.hint) from error.__cause__
        except Exception as error:  # The value's own methods can raise. A job that returned it must not run again.
            hint = f"Reading the value raised {type(error).__name__}. Use a dict instead."
            raise InvalidPayload(self._root, hint) from error

    def check_size(self, size: int) -> None:
        if size > self._limit:
            raise PayloadTooLarge(
                self._root,
                f"The JSON is at least {size:,} bytes, which exceeds the limit of {self._limit:,}. Store the data "
                "elsewhere and pass a reference to it.",
            )

    def count(self, size: int) -> None:
        """Add to the size. A container has counted the first character of each of its items."""
        self._size += size
        if self._size > self._limit:
            self.check_size(self._size)

    def add(self, value: Any, ancestors: Ancestors) -> Converted:
        # Not isinstance(): a lazy object claims the class of the value that it wraps.
        kind = type(value)
        if kind is str:
            self._add_text(value)
        elif kind is int:
            if (bits := value.bit_length()) > MAX_INTEGER_BITS:
                raise InvalidPayload("", f"The integer has more than {MAX_INTEGER_BITS:,} bits. Use hex(value).")
            self._size += bits >> 3
        elif kind is float:
            self._add_float(value)
        elif kind is not bool and value is not None:
            return self._add_once(value, ancestors)
        return value, None

    def _add_once(self, value: Any, ancestors: Ancestors) -> Converted:
        """Remember the larger parts. Otherwise, a few lists that each hold the previous one twice would take long."""
        if self._parts and (known := self._parts.get((id(value), len(ancestors)))):
            self.count(known[2])
            return known[1]
        kind, before = type(value), self._size
        if kind is dict or kind is MappingProxyType:
            converted = self.add_members(value, self.enter(value, ancestors))
        elif kind is list:
            converted = self.add_items(value, self.enter(value, ancestors))
        else:
            converted = self.add_other(value, ancestors)
        if self._size - before > _LARGE_PART_BYTES:
            self._parts[id(value), len(ancestors)] = value, converted, self._size - before
        return converted

    def add_other(self, value: Any, ancestors: Ancestors) -> Converted:
        kind = type(value)
        if issubclass(kind, JsonList):
            return self.add_items(list(value), self.enter(value, ancestors))
        if issubclass(kind, str) and not issubclass(kind, Enum):
            return self.add(str.__str__(value), ancestors)
        raise InvalidPayload("", _explain(value))

    def add_other_keys(self, members: Mapping[Any, Any], ancestors: Ancestors) -> Converted:
        """Convert a dict that has a key other than a plain string."""
        for key in members:
            if not issubclass(type(key), str) or issubclass(type(key), Enum):
                raise InvalidPayload(f"[{_show(key)}]", "Dict keys must be strings. Use str(key).")
        return self.add_members({str.__str__(key): member for key, member in members.items()}, ancestors)

    def enter(self, value: object, ancestors: Ancestors) -> Ancestors:
        """Return the ancestors of a container's items."""
        if id(value) in ancestors:
            raise InvalidPayload("", "The value contains itself. Remove the circular reference.")
        if len(ancestors) >= MAX_DEPTH:
            raise InvalidPayload("", f"The value is nested more than {MAX_DEPTH} levels deep. Flatten it.")
        return (*ancestors, id(value))

    def add_items(self, items: Sequence[Any], ancestors: Ancestors) -> Converted:
        self.count(2 * len(items))
        if len(items) > _FEW_ITEMS and (converted := self.add_all_at_once(items, ancestors)):
            return converted
        data: list[Any] = []
        types = []
        try:
            for item in items:
                plain, found = self.add(item, ancestors)
                data.append(plain)
                types.append(found)
        except PayloadTooLarge:
            raise
        except InvalidPayload as error:
            error.path = f"[{len(data)}]{error.path}"
            raise
        self.count(0 if items else 1)
        return data, ["list", *merge_equal(types)] if any(types) else None

    def add_members(self, members: Mapping[Any, Any], ancestors: Ancestors) -> Converted:
        if not _ONLY_STRINGS.issuperset(map(type, members)):
            return self.add_other_keys(members, ancestors)
        self._size += max(5 * len(members) - 1, 0)
        self._add_text("".join(members))
        data, types = {}, {}
        try:
            for key, member in members.items():
                data[key], found = self.add(member, ancestors)
                if found:
                    types[key] = found
        except PayloadTooLarge:
            raise
        except InvalidPayload as error:
            error.path = member_path("", key) + error.path
            raise
        return data, types or None

    def add_all_at_once(self, items: Sequence[Any], ancestors: Ancestors) -> Converted | None:
        """Accept plain scalars, or dicts of them, without a call for each. Return ``None`` for other items."""
        size, kinds = self._size, set(map(type, items))
        if kinds != {dict}:
            if self._add_scalars(items, kinds):
                return list(items), None
        elif len(ancestors) < MAX_DEPTH:
            self.count(5 * sum(map(len, items)))
            keys, values = list(chain.from_iterable(items)), list(chain.from_iterable(map(dict.values, items)))
            if (
                _ONLY_STRINGS.issuperset(map(type, keys))
                and self._add_texts(keys, 0)
                and self._add_scalars(values, set(map(type, values)))
            ):
                return list(map(dict, items)), None
        self._size = size
        return None

    def _add_scalars(self, values: Sequence[Any], kinds: set[type]) -> bool:
        """Count the values and return true, unless one of them needs ``add()`` to convert or refuse it."""
        if not kinds <= _PLAIN_SCALARS:
            return False
        for kind in kinds & {str, int, float}:
            alike: Any = values if len(kinds) == 1 else [each for each in values if type(each) is kind]
            if kind is int:
                if max(map(int.bit_length, alike)) > MAX_INTEGER_BITS:
                    return False
                self.count(max(sum(map(int.bit_length, alike)) * 3 // 10 - len(alike), 0))
            elif not (self._add_texts(alike, 1) if kind is str else self._add_floats(alike)):
                return False
        return True

    def _add_texts(self, texts: Sequence[str], quotes: int) -> bool:
        self.count(sum(map(len, texts)) + quotes * len(texts))
        joined = "".join(texts)
        return "\x00" not in joined and (joined.isascii() or not _SURROGATE.search(joined))

    def _add_floats(self, values: Sequence[float]) -> bool:
        if not all(map(math.isfinite, values)) or -1 in map(math.copysign, repeat(1), filterfalse(None, values)):
            return False
        # Writing floats is slow, so they are only measured if they could exceed the limit.
        extremes = (choose(map(abs, filter(None, values)), default=1) for choose in (min, max))
        longest = 22 + max(abs(math.log10(each)) for each in extremes)
        if 6 * self._size + longest * len(values) < self._limit:
            self.count(2 * len(values))
            return True
        for batch in batched(values, 10_000):
            texts = list(map(repr, batch))
            self.count(sum(map(len, texts)) - len(texts) + sum(_count_growth(each) for each in texts if "e" in each))
        return True

    def _add_text(self, text: str) -> None:
        self.count(len(text) + 1)
        if "\x00" in text:
            raise InvalidPayload("", "PostgreSQL cannot store the NUL character. Remove it or encode the string.")
        if not text.isascii() and _SURROGATE.search(text):
            raise InvalidPayload("", "The string contains a lone surrogate. Decode it with errors='replace'.")

    def _add_float(self, value: float) -> None:
        if not math.isfinite(value):
            raise InvalidPayload("", f"JSON cannot represent {value!r}. Use None or a string.")
        if value == 0 and math.copysign(1, value) < 0:
            raise InvalidPayload("", "-0.0 would arrive as 0.0. Use 0.0.")
        self.count(abs(math.frexp(value)[1]) >> 2)  # It is written without an exponent.


def merge_equal(parts: list[Any]) -> list[Any]:
    """Return one description for all items if theirs are equal, and otherwise one for each."""
    return parts[:1] if parts and parts.count(parts[0]) == len(parts) else parts


def _explain(value: object) -> str:
    if isinstance(value, Enum):
        return f"Members of {type(value).__name__} would lose their type. Use value.value."
    for base in type(value).__mro__:
        if hint := _HINTS.get(base.__name__):
            return hint
        if base in (int, float, list, dict):
            return f"{type(value).__name__} would arrive as a plain {base.__name__}. Use {base.__name__}(value)."
    if hasattr(type(value), "values_list"):
        return "A queryset cannot be stored. Use a list of its primary keys, or list(value.values())."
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
