"""Store typed values as plain JSON with their types under a separate key, and restore them."""

import json
import sys
from collections.abc import Mapping
from enum import Enum, EnumType
from typing import Any

from django_pgbroker.domain.errors import InvalidPayload, show_value
from django_pgbroker.domain.payload import (
    DEFAULT_LIMIT_BYTES,
    MAX_PAYLOAD_BYTES,
    RESERVED_KEYS,
    TYPES_KEY,
    VALUE_KEY,
    Encoder,
    encode_plain,
    member_path,
)
from django_pgbroker.domain.typed.annotations import KnownClasses, class_name, needs_annotation
from django_pgbroker.domain.typed.supported_types import (
    SCALARS,
    SCALARS_BY_TAG,
    Scalar,
    dump_model,
    dump_record,
    find_scalar,
    in_zone,
    is_pydantic,
    list_unset,
    load_model,
    load_record,
)


def split_types(stored: Any) -> tuple[Any, Any]:
    """Separate a stored value into its plain JSON and its types, which are ``None`` if it has none."""
    if type(stored) is not dict or TYPES_KEY not in stored:
        return stored, None
    data = dict(stored)
    types = data.pop(TYPES_KEY)
    return data.get(VALUE_KEY, data), types


def decode(stored: Any, root: str, classes: KnownClasses, *, lenient: bool = False) -> Any:
    """Return the value for parsed JSON, or raise ``InvalidPayload`` with a path that starts with ``root``.

    With ``lenient``, a value that no longer fits its type is returned as a dict or a plain value.
    """
    data, types = split_types(stored)
    return data if types is None else _Decoder(classes, lenient).restore(data, types, root)


class _Decoder:
    def __init__(self, classes: KnownClasses, lenient: bool) -> None:
        self._classes = classes
        self._lenient = lenient

    def restore(self, data: Any, types: Any, path: str) -> Any:
        if types is None:
            return data
        try:
            match types:
                case ["class" | "choice", _, inner]:
                    data = self.restore(data, inner, path)
            return self._build(data, types, path)
        except Exception as error:
            if self._lenient:
                return data
            is_class = isinstance(types, list) and types[:1] in (["class"], ["pydantic"])
            if isinstance(error, InvalidPayload):
                error._is_class_mismatch |= is_class
                raise
            invalid = InvalidPayload(path, f"Could not restore the value ({type(error).__name__}: {error}).")
            invalid._is_class_mismatch = is_class
            raise invalid from error

    def _build(self, data: Any, types: Any, path: str) -> Any:
        match types, data:
            case dict(), dict():
                return {key: self.restore(each, types.get(key), member_path(path, key)) for key, each in data.items()}
            case ["list" | "tuple" as tag, *inner], list():
                pairs = zip(data, inner if len(inner) > 1 else (inner or [None]) * len(data), strict=True)
                items = [self.restore(*pair, f"{path}[{index}]") for index, pair in enumerate(pairs)]
                return items if tag == "list" else tuple(items)
            case str(), str() if types in SCALARS_BY_TAG:
                return SCALARS_BY_TAG[types].read(data)
            case ["datetime" | "time" as tag, str(zone)], str():
                return in_zone(SCALARS_BY_TAG[tag].read(data), zone)
            case ["choice", str(name), *_], _:
                return _find_member(name, data)
            case ["class" | "pydantic" as tag, str(name), *rest], _:
                kind = self._find_class(name, path)
                if is_pydantic(kind):
                    return load_model(kind, data, rest if tag == "pydantic" else ())
                return kind(data) if isinstance(kind, EnumType) else load_record(kind, data)
        raise InvalidPayload(path, f"{show_value(types)} in {TYPES_KEY!r} is not a type for a {type(data).__name__}.")

    def _find_class(self, name: str, path: str) -> type:
        kind = self._classes.find(name)
        if kind is None:
            raise InvalidPayload(
                path, f"The class {show_value(name)} is not in the handler's annotations, or has not been imported."
            )
        return kind


def _find_member(name: str, value: object) -> object:
    """Return the member of an enum that is already imported. Otherwise return the value, which is equal to it."""
    module, _, qualified = name.partition(":")
    found: object = sys.modules.get(module)
    for part in qualified.split("."):
        found = getattr(found, "__dict__", {}).get(part)  # getattr() could trigger an import.
    try:
        return found(value) if issubclass(type(found), EnumType) else value  # type: ignore[operator]
    except ValueError:
        return value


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
        return _encode_flat(value, limit) or _encode_typed(value, root, limit, classes)
    except InvalidPayload:
        raise
    except Exception as error:  # The value's own methods can raise. A job that returned it must not run again.
        raise InvalidPayload(root, f"Reading the value raised {type(error).__name__}. Use a dict instead.") from error


def _encode_flat(value: object, limit: int) -> str | None:
    """The fast path for a dict of plain values and standard scalars. Returns the text of ``_TypedEncoder``, or None."""
    if type(value) is not dict or len(value) > limit or not RESERVED_KEYS.isdisjoint(value):
        return None
    data, types = dict(value), {}
    for key, member in value.items():
        if scalar := SCALARS.get(type(member)):
            data[key], types[key] = scalar.write(member), _describe_scalar(scalar, member)
    if not types:
        return None
    data[TYPES_KEY] = types
    return encode_plain(data, limit)


def _describe_scalar(scalar: Scalar, value: object) -> str | list[str]:
    zone = getattr(getattr(value, "tzinfo", None), "key", None)
    return [scalar.tag, zone] if zone else scalar.tag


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
            return _describe_scalar(scalar, value)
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
