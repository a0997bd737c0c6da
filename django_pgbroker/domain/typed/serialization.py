"""The stored form of a value: plain JSON, with its types and the order of its dicts under separate keys.

Arguments, results, steps, cursors and signals all go through ``take_apart()`` and ``decode()``.
"""

import json
from collections.abc import Collection, Mapping
from typing import Any, NamedTuple

from django_pgbroker.domain.errors import InvalidPayload
from django_pgbroker.domain.payload import (
    DEFAULT_LIMIT_BYTES,
    MAX_PAYLOAD_BYTES,
    ORDER_KEY,
    RESERVED_KEYS,
    TYPES_KEY,
    VALUE_KEY,
    count_bytes,
    dump_json,
)
from django_pgbroker.domain.typed.annotations import KnownClasses
from django_pgbroker.domain.typed.decoder import Decoder
from django_pgbroker.domain.typed.encoder import TypedEncoder
from django_pgbroker.domain.typed.order import apply_order, find_dict_order, find_order


class Parts(NamedTuple):
    """A value as plain JSON, that JSON's text, and its types, which are ``None`` if it has none."""

    data: Any
    text: str
    types: Any

    def join(self, order: Any = None) -> str:
        """Return the stored form as JSON text.

        The order of a dict goes among its types, because any other key of the arguments would be an argument.
        """
        data, text, types = self
        if types is None and order is None and not (type(data) is dict and TYPES_KEY in data):
            return text
        if type(data) is dict and type(types or {}) is dict and RESERVED_KEYS.isdisjoint(data):
            types = types if order is None else {**(types or {}), ORDER_KEY: order}
            return f'{text[:-1]},"{TYPES_KEY}":{dump_json(types)}}}'
        return f'{{"{VALUE_KEY}":{text},{self.describe(order)[1:]}'

    def describe(self, order: Any) -> str:
        """Return the JSON text of the types and the order."""
        return dump_json({TYPES_KEY: self.types} if order is None else {TYPES_KEY: self.types, ORDER_KEY: order})


def take_apart(value: object, root: str, limit: int = MAX_PAYLOAD_BYTES, classes: KnownClasses | None = None) -> Parts:
    """Check that a value will arrive as it is, and convert it.

    Args:
        root: The start of the path in errors.
        limit: The maximum size in bytes of the JSON and its types.
        classes: The classes that the reader will know. ``None`` allows any.

    Raises:
        InvalidPayload: A value would not arrive unchanged, or the text is too long.
    """
    encoder = TypedEncoder(root, limit, classes)
    data, types = encoder.convert(value)
    parts = Parts(data, dump_json(data), types)
    encoder.check_size(count_bytes(parts.join()))
    if encoder.has_records and classes is not None:
        # A constructor can run any code. Find out now, not on the worker, whether it accepts its own fields.
        restored = Decoder(classes).restore(json.loads(parts.text), types, root)
        if TypedEncoder(root, limit, classes).convert(restored) != (data, types):
            raise InvalidPayload(root, "A dataclass changes when it is rebuilt from its fields. Use a dict instead.")
    return parts


def encode(value: object, root: str, limit: int = MAX_PAYLOAD_BYTES, classes: KnownClasses | None = None) -> str:
    """Return a value's stored form as JSON text, without the order of its dicts, which only ``jsonb`` needs."""
    return take_apart(value, root, limit, classes).join()


def encode_result(value: object, limit: int = DEFAULT_LIMIT_BYTES, classes: KnownClasses | None = None) -> str:
    """Return the text to store for a handler's return value."""
    parts = take_apart(value, "result", limit, classes)
    return parts.join(find_order(parts.data))


def encode_separately(value: object, root: str, limit: int, classes: KnownClasses) -> tuple[str, str | None]:
    """Return the texts for a column of plain JSON, and for one with the types and the order, if there are any."""
    parts = take_apart(value, root, limit, classes)
    order = find_order(parts.data)
    return parts.text, None if parts.types is None and order is None else parts.describe(order)


def decode_separately(text: str, description: str | None, root: str, classes: KnownClasses) -> Any:
    """Undo ``encode_separately()``."""
    data = json.loads(text)
    return data if description is None else decode({**json.loads(description), VALUE_KEY: data}, root, classes)


def decode(stored: Any, root: str, classes: KnownClasses, *, lenient: bool = False) -> Any:
    """Return the value for parsed JSON, or raise ``InvalidPayload`` with a path that starts with ``root``.

    With ``lenient``, a value that no longer fits its type is returned as a dict or a plain value.
    """
    data, types = split_types(stored)
    return data if types is None else Decoder(classes, lenient=lenient).restore(data, types, root)


def split_types(stored: Any) -> tuple[Any, Any]:
    """Separate a stored value into its plain JSON, in order, and its types, which are ``None`` if it has none."""
    if type(stored) is not dict or TYPES_KEY not in stored:
        return stored, None
    data = dict(stored)
    types = data.pop(TYPES_KEY)
    if VALUE_KEY in data:
        return apply_order(data[VALUE_KEY], data.get(ORDER_KEY)), types
    if type(types) is not dict or ORDER_KEY not in types or ORDER_KEY in data:
        return data, types
    types = dict(types)
    own = {key: data.pop(key) for key in RESERVED_KEYS & data.keys()}
    return apply_order(data, types.pop(ORDER_KEY)) | own, types or None


def with_order(stored: Mapping[str, Any], keywords: Collection[str] = ()) -> dict[str, Any]:
    """Return stored arguments as they go into ``jsonb``. Among the arguments, only ``keywords`` keep their order."""
    stored = without_order(dict(stored))
    values = {name: value for name, value in stored.items() if name not in RESERVED_KEYS}
    order, types = find_dict_order(values, [name for name in keywords if name in values]), stored.get(TYPES_KEY, {})
    return {**stored, TYPES_KEY: {**types, ORDER_KEY: order}} if order and type(types) is dict else dict(stored)


def list_ordered(stored: Mapping[str, Any]) -> list[str]:
    """Return the ``keywords`` with which ``with_order()`` keeps the order that is recorded for the arguments."""
    match stored.get(TYPES_KEY):
        case dict(types) if type(order := types.get(ORDER_KEY)) is list and any(order[:1]):
            return list(without_order(dict(stored)))
    return []


def without_order(stored: Any) -> Any:
    """Return a stored value with its dicts in order, and without the record of that."""
    if type(stored) is not dict or TYPES_KEY not in stored:
        return stored
    if ORDER_KEY not in (stored if VALUE_KEY in stored or type(stored[TYPES_KEY]) is not dict else stored[TYPES_KEY]):
        return stored
    data, types = split_types(stored)
    if types is None and not (type(data) is dict and TYPES_KEY in data):
        return data
    return {VALUE_KEY: data, TYPES_KEY: types} if VALUE_KEY in stored else {**data, TYPES_KEY: types}


def drop_order(stored: Any) -> Any:
    """Like ``without_order()``, for arguments whose order is not needed. Their dicts are not rebuilt."""
    types = stored.get(TYPES_KEY) if type(stored) is dict and VALUE_KEY not in stored else None
    if type(types) is not dict or ORDER_KEY not in types:
        return stored
    values = {name: value for name, value in stored.items() if name != TYPES_KEY}
    types = {name: each for name, each in types.items() if name != ORDER_KEY}
    return {**values, TYPES_KEY: types} if types else values


def without_types(value: object) -> Any:
    """Return the plain JSON that is stored for a value."""
    return take_apart(value, "value").data
