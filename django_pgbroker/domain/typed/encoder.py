"""Convert a value to plain JSON and a description of its types. ``decoder.py`` does the reverse."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from enum import Enum
from functools import partial
from itertools import batched
from typing import Any

from django_pgbroker.domain.errors import InvalidPayload, PayloadTooLarge, ResultNotStored
from django_pgbroker.domain.missing_values import require
from django_pgbroker.domain.payload import Ancestors, Converted, Encoder, dump_json, member_path, merge_equal
from django_pgbroker.domain.typed import pydantic_models
from django_pgbroker.domain.typed.annotations import KnownClasses, class_name, needs_annotation
from django_pgbroker.domain.typed.decoder import Decoder, restore_subclass
from django_pgbroker.domain.typed.supported_types import (
    SCALARS,
    Scalar,
    describe_scalar,
    dump_record,
    equals_its_base,
    find_lost_attribute,
    find_scalar,
    is_pydantic,
)


class TypedEncoder(Encoder):
    """``classes`` are those that the reader will know. ``None`` allows any."""

    def __init__(self, root: str, limit: int, classes: KnownClasses | None) -> None:
        super().__init__(root, limit)
        self._classes = classes
        self.has_records = False

    def add_other(self, value: Any, ancestors: Ancestors) -> Converted:
        kind = type(require(value))
        if kind in SCALARS:
            return self._add_scalar(SCALARS[kind], value)
        if kind is tuple:
            data, types = self.add_items(value, self.enter(value, ancestors))
            return data, ["tuple", *(types or ())[1:]]
        if kind is set or kind is frozenset:
            return self._add_set(value, self.enter(value, ancestors))
        if needs_annotation(kind):
            return self._add_instance(value, self.enter(value, ancestors))
        if issubclass(kind, str):
            return self._add_string_subclass(value)
        if not issubclass(kind, bytes | bytearray) and (scalar := find_scalar(kind)):
            if not equals_its_base(scalar, value):
                hint = f"This {kind.__name__} would arrive as another value. Convert it to a plain {scalar.tag}."
                raise InvalidPayload("", hint)
            return self._add_scalar(scalar, value)
        return super().add_other(value, ancestors)

    def add_all_at_once(self, items: Sequence[Any], ancestors: Ancestors) -> Converted | None:
        scalar = SCALARS.get(type(items[0]))
        if scalar is None or scalar.tag not in ("uuid", "decimal", "date") or len(set(map(type, items))) > 1:
            return super().add_all_at_once(items, ancestors)
        data: list[str] = []
        for batch in batched(items, 1_000):
            data += (texts := list(map(scalar.write, batch)))
            self.count(sum(map(len, texts)) + len(texts))
        return data, ["list", scalar.tag]

    def _add_scalar(self, scalar: Scalar, value: Any) -> Converted:
        if type(value) in (bytes, bytearray):
            self.check_size(len(value) * 4 // 3)
        text = scalar.write(value)
        self.count(len(text))
        return text, describe_scalar(scalar, value)

    def _add_set(self, value: Any, ancestors: Ancestors) -> Converted:
        """Items are sorted, because a set's order differs between processes."""
        self.check_size(2 * len(value))
        items = sorted(value) if set(map(type, value)) in ({int}, {str}) else None
        data, types = self.add_items(items or list(value), ancestors)
        inner = (types or [None])[1:]
        if items is None and len(inner) <= 1:
            data.sort(key=dump_json)
        elif items is None:
            data, inner = map(list, zip(*sorted(zip(data, inner, strict=True), key=dump_json), strict=True))
        return data, [type(value).__name__, *inner]

    def _add_string_subclass(self, value: str) -> Converted:
        """The class can matter: a template escapes a plain string, but not a ``SafeString``."""
        text, name = self.add(str.__str__(value), ())[0], class_name(type(value))
        if type(restore_subclass(name, text)) is not type(value) or object.__getstate__(value):
            raise InvalidPayload("", f"{type(value).__name__} would arrive as a plain str. Use ''.join(value).")
        return text, ["choice", name]

    def add_other_keys(self, members: Mapping[Any, Any], ancestors: Ancestors) -> Converted:
        size = self._size
        self.check_size(size + 5 * len(members))
        keys = []
        for key in members:
            try:
                keys.append(self.add(key, ancestors))
            except PayloadTooLarge:
                raise
            except InvalidPayload as error:
                raise InvalidPayload(member_path("", key), f"The key cannot be stored. {error.hint}") from None
        self._size = size
        named = name_keys(keys)
        data, types = self.add_members(dict(zip(named, members.values(), strict=True)), ancestors)
        key_types = merge_equal(list(named.values()))
        by_name = key_types[0] if len(key_types) == 1 else {name: each for name, each in named.items() if each}
        return data, ["dict", by_name, types]

    def _add_instance(self, value: Any, ancestors: Ancestors) -> Converted:
        kind, name = type(value), class_name(type(value))
        is_known = self._classes is not None and self._classes.find(name) is kind
        if not is_known and isinstance(value, Enum) and isinstance(value, str | int):
            tag = "choice"
        elif is_known or self._classes is None:
            tag = "class"
        elif self._classes.allows_imported:
            hint = f"{kind.__qualname__} could not be restored by its name. Define it at the top level of a module."
            raise InvalidPayload("", hint)
        else:
            raise InvalidPayload(
                "",
                f"{kind.__qualname__} is not in the handler's annotations, so it could not be restored. Annotate the "
                "parameter or return value with it, and import it outside TYPE_CHECKING.",
            )
        if is_pydantic(kind):
            return self._add_model(value, ancestors)
        if isinstance(value, Enum):
            data, inner = self.add(value.value, ancestors)
        else:
            self.has_records = True
            data, inner = self.add_members(fields := dump_record(value), ancestors)
            if lost := find_lost_attribute(value, fields):
                raise InvalidPayload("", f"{kind.__qualname__}.{lost} would not arrive. Declare it as a field.")
        return data, [tag, name] if inner is None else [tag, name, inner]

    def _add_model(self, model: Any, ancestors: Ancestors) -> Converted:
        """Use the model's own JSON if that restores it exactly, and otherwise its fields."""
        size, cause = self._size, None
        for add in (self._add_model_json, self._add_model_fields):
            self._size = size
            try:
                converted, restored = add(model, ancestors)
                outline = partial(pydantic_models.outline, compares_zone_classes=add == self._add_model_json)
                if outline(restored) == outline(model):
                    return converted
            except (PayloadTooLarge, ResultNotStored):
                raise
            except Exception as error:
                cause = error
        raise InvalidPayload(
            "",
            f"{type(model).__qualname__} changes when it is dumped and validated again. Check for secret, excluded or "
            "private fields and for values that can't be stored, and use pydantic 2.11 or later.",
        ) from cause

    def _add_model_json(self, model: Any, ancestors: Ancestors) -> tuple[Converted, Any]:
        data, unset = self.add(pydantic_models.dump_model(model), ancestors)[0], pydantic_models.list_unset(model)
        restored = pydantic_models.load_model(type(model), data, unset)
        return (data, ["pydantic", class_name(type(model)), *unset]), restored

    def _add_model_fields(self, model: Any, ancestors: Ancestors) -> tuple[Converted, Any]:
        data, types = {}, {}
        for name, value in pydantic_models.list_fields(model).items():
            data[name], types[name] = self._add_field(model, name, value, ancestors)
        fields = ["fields", {name: each for name, each in types.items() if each}, *pydantic_models.list_unset(model)]
        decoder = Decoder(self._classes or KnownClasses(lambda: [type(model)], allows_imported=True))
        described: list[Any] = ["class", class_name(type(model)), fields]
        # With a fourth item, the previous release validates the JSON. Without it, it leaves the job to a newer worker.
        with suppress(Exception):
            described += [None] if pydantic_models.load_model(type(model), data) == model else []
        return (data, described), decoder.restore(data, described, "")

    def _add_field(self, model: Any, name: str, value: Any, ancestors: Ancestors) -> Converted:
        size = self._size
        try:
            return self.add(value, ancestors)
        except PayloadTooLarge:
            raise
        except InvalidPayload:  # Only pydantic knows the type, such as that of a URL.
            self._size = size
        return self.add(pydantic_models.dump_field(model, name), ancestors)[0], "pydantic"


def name_keys(keys: Sequence[Converted]) -> dict[str, Any]:
    """Return a different text for each of a dict's keys, and the type that restores the key from it.

    A key that isn't stored as a string, or whose string is taken, is written as JSON, which can end with spaces.
    """
    plain = {data for data, types in keys if types is None and type(data) is str}
    named: dict[str, Any] = {}
    for data, types in keys:
        if type(data) is str and (types is None or not (data in plain or data in named)):
            named[data] = types
            continue
        text = dump_json(data)
        while text in plain or text in named:
            text += " "
        named[text] = ["json", types]
    return named
