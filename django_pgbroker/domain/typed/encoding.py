"""Store typed values as plain JSON, with their types under a separate key."""

import json
from collections.abc import Mapping
from enum import Enum
from typing import Any

from django_pgbroker.domain.errors import InvalidPayload
from django_pgbroker.domain.payload import (
    DEFAULT_LIMIT_BYTES,
    MAX_PAYLOAD_BYTES,
    RESERVED_KEYS,
    TYPES_KEY,
    VALUE_KEY,
    Encoder,
    encode_plain,
)
from django_pgbroker.domain.typed.annotations import KnownClasses, class_name, needs_annotation
from django_pgbroker.domain.typed.decoding import decode, split_types
from django_pgbroker.domain.typed.records import dump_model, dump_record, is_pydantic, list_unset, load_model
from django_pgbroker.domain.typed.scalars import SCALARS, find_scalar


def encode(value: object, root: str, limit: int = MAX_PAYLOAD_BYTES, classes: KnownClasses | None = None) -> str:
    """Return the stored form of arguments or a result as JSON text.

    Args:
        root: The start of the path in errors.
        limit: The maximum size in bytes.
        classes: The classes that the reader will know. ``None`` allows any.

    Raises:
        InvalidPayload: A value would not arrive unchanged, or the text is too long.
    """
    text = encode_plain(value, limit)
    if text is not None and TYPES_KEY not in text:
        return text
    try:
        return _encode_typed(value, root, limit, classes)
    except InvalidPayload:
        raise
    except Exception as error:  # From the value's own class. A job that returned it must not run again.
        raise InvalidPayload(root, f"Reading the value raised {type(error).__name__}. Use a dict instead.") from error


def _encode_typed(value: object, root: str, limit: int, classes: KnownClasses | None) -> str:
    encoder = _TypedEncoder(root, limit, classes)
    text = encoder.encode(value)
    if encoder.has_records and classes is not None:
        # A constructor can run any code. Find out now, not on the worker, whether it accepts its own fields.
        restored = decode(json.loads(text), root, classes)
        # Either test is enough: a class may lack __eq__(), and a set in a model has no fixed order.
        if _TypedEncoder(root, limit, classes).encode(restored) != text and restored != value:
            raise InvalidPayload(root, "A dataclass changes when it is rebuilt from its fields. Use a dict instead.")
    return text


def encode_result(value: object, limit: int = DEFAULT_LIMIT_BYTES, classes: KnownClasses | None = None) -> str:
    """Return the stored form of a handler's return value."""
    return encode(value, "result", limit, classes)


def without_types(value: object) -> Any:
    """Return the plain JSON that is stored for a value."""
    return split_types(json.loads(encode(value, "value")))[0]


class _TypedEncoder(Encoder):
    def __init__(self, root: str, limit: int, classes: KnownClasses | None) -> None:
        super().__init__(root, limit)
        self._classes = classes
        self.has_records = False

    def encode(self, value: object) -> str:
        types = self.add(value, self._root, ())
        reserved = RESERVED_KEYS & value.keys() if isinstance(value, Mapping) else set()
        if types is None and TYPES_KEY not in reserved:
            return "".join(self.pieces)
        data = "".join(self.pieces)
        start = data[:-1] if type(types) is dict and not reserved else f'{{"{VALUE_KEY}":{data}'
        self.pieces, self._size = [], 0
        self._write(f'{start},"{TYPES_KEY}":{json.dumps(types, ensure_ascii=False, separators=(",", ":"))}}}')
        return self.pieces[0]

    def add_other(self, value: Any, path: str, ancestors: tuple[int, ...]) -> Any:
        kind = type(value)
        if kind not in SCALARS and needs_annotation(kind):
            return self._add_instance(value, path, self.enter(value, path, ancestors))
        if kind is tuple:
            types = self._add_list(value, path, self.enter(value, path, ancestors))
            return ["tuple", *(types or ())[1:]]
        if scalar := find_scalar(kind):
            self.add(scalar.write(value), path, ancestors)
            zone = getattr(getattr(value, "tzinfo", None), "key", None)
            return [scalar.tag, zone] if zone else scalar.tag
        return super().add_other(value, path, ancestors)

    def _add_instance(self, value: Any, path: str, ancestors: tuple[int, ...]) -> list[Any]:
        kind, name = type(value), class_name(type(value))
        is_known = self._classes is not None and self._classes.find(name) is kind
        if not is_known and isinstance(value, Enum) and isinstance(value, str | int):
            tag = "choice"
        elif is_known or self._classes is None:
            tag = "class"
        else:
            raise InvalidPayload(
                path,
                f"{kind.__qualname__} is not in the handler's annotations, so it could not be restored. Annotate the "
                "parameter or return value with it, and import it outside TYPE_CHECKING.",
            )
        if is_pydantic(kind):
            return ["pydantic", name, *self._add_model(value, path, ancestors)]
        if isinstance(value, Enum):
            inner = self.add(value.value, path, ancestors)
        else:
            self.has_records = True
            inner = self._add_dict(dump_record(value), path, ancestors)
        return [tag, name] if inner is None else [tag, name, inner]

    def _add_model(self, model: Any, path: str, ancestors: tuple[int, ...]) -> list[str]:
        problem = (
            f"{type(model).__qualname__} changes when it is dumped to JSON and validated again. Check for secret, "
            "excluded or Any fields and for validators that change values, and use pydantic 2.11 or later."
        )
        try:
            data, unset = dump_model(model), list_unset(model)
            is_unchanged = load_model(type(model), data, unset) == model
        except Exception as error:
            raise InvalidPayload(path, problem) from error
        if not is_unchanged:
            raise InvalidPayload(path, problem)
        self.add(data, path, ancestors)
        return unset
