"""Convert pydantic models to and from JSON or their fields, without importing pydantic."""

import json
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from datetime import timezone
from functools import partial
from types import NoneType
from typing import Any

from django_pgbroker.domain.typed.supported_types import (
    describe_scalar,
    dump_record,
    find_scalar,
    is_pydantic,
    is_record,
)


def dump_model(model: Any, write: Callable[[Any, Any], Any] = lambda data, _: data) -> Any:
    """Return a pydantic model as plain JSON values. Sets are sorted, because their order differs between processes.

    Args:
        write: Receives the JSON and the original of each single value, and returns the JSON to use.
    """
    return _rewrite(json.loads(model.model_dump_json(by_alias=False, round_trip=True)), model, write)


def _rewrite(data: Any, value: Any, write: Callable[[Any, Any], Any]) -> Any:
    if getattr(type(value), "__pydantic_root_model__", False):
        value = value.root
    if not isinstance(data, dict | list):
        return write(data, value)
    if isinstance(data, dict) and not isinstance(value, Mapping):
        return {name: _rewrite(each, getattr(value, name, None), write) for name, each in data.items()}
    if not isinstance(value, Collection) or len(value) != len(data):  # The model has a serializer of its own.
        return data
    if isinstance(data, dict):
        pairs = zip(data.items(), value.values(), strict=True)  # type: ignore[attr-defined]
        return {name: _rewrite(each, part, write) for (name, each), part in pairs}
    items = [_rewrite(each, part, write) for each, part in zip(data, value, strict=True)]
    return sorted(items, key=json.dumps) if isinstance(value, set | frozenset) else items


def list_unset(model: Any) -> list[str]:
    """Return the paths of the fields that were left at their defaults, which ``exclude_unset`` depends on."""
    return [
        f"{path}{name}"
        for path, each in _walk_models(model, "")
        for name in type(each).model_fields
        if name not in each.model_fields_set
    ]


def load_model(kind: Any, data: Any, unset: Sequence[str] = ()) -> Any:
    """Validate the output of ``dump_model()``."""
    model = kind.model_validate_json(json.dumps(data), by_alias=False, by_name=True)
    for name in _find_ignored(data, dump_model(model)):
        raise ValueError(f"{kind.__qualname__} has no field {name!r}")
    return _mark_unset(model, unset)


def list_fields(model: Any) -> dict[str, Any]:
    """Return the values of a model's fields, apart from those that it excludes from serialization."""
    fields = type(model).model_fields
    values = {name: value for name, value in vars(model).items() if name in fields and not fields[name].exclude}
    return values | (model.model_extra or {})


def dump_field(model: Any, name: str) -> Any:
    """Return pydantic's JSON for one field."""
    return json.loads(model.model_dump_json(include={name}, by_alias=False, round_trip=True))[name]


def load_fields(kind: Any, values: Mapping[str, Any], dumped: Collection[str], unset: Sequence[str]) -> Any:
    """Validate the fields, then restore their stored values. Those in ``dumped`` come from ``dump_field()``."""
    given = values["root"] if kind.__pydantic_root_model__ else dict(values)
    model = kind.model_validate(given, strict=False, by_alias=False, by_name=True)
    for name, value in values.items():
        place = vars(model) if name in kind.model_fields else model.model_extra or {}
        if name not in place:
            raise ValueError(f"{kind.__qualname__} has no field {name!r}")
        if name not in dumped:
            place[name] = value
    return _mark_unset(model, unset)


def outline(value: Any, *, compares_zone_classes: bool) -> Any:
    """Return something that is only equal for values with the same types, order and time zones, unlike the values.

    pydantic's JSON turns a ``datetime.timezone`` into a class of its own, and our JSON does the reverse.
    """
    kind = type(value)
    if kind in (str, int, float, bool, NoneType):
        return kind, value
    inner = partial(outline, compares_zone_classes=compares_zone_classes)
    if is_pydantic(kind):
        fields = {name: getattr(value, name) for name in kind.model_fields}
        return kind, inner(fields), inner(value.model_extra), value.__pydantic_private__
    if is_record(kind):
        return kind, inner(dump_record(value))
    if isinstance(value, dict | list | tuple):
        return kind, *map(inner, value.items() if isinstance(value, dict) else value)
    if isinstance(value, set | frozenset):
        return kind, frozenset(map(inner, value))
    if scalar := find_scalar(kind):
        is_standard = compares_zone_classes and type(getattr(value, "tzinfo", None)) is timezone
        return scalar.write(value), str(describe_scalar(scalar, value)), is_standard
    return kind, value


def _mark_unset(model: Any, unset: Sequence[str]) -> Any:
    if paths := set(unset):
        for path, each in _walk_models(model, ""):
            each.model_fields_set.difference_update([name for name in each.model_fields_set if path + name in paths])
    return model


def _find_ignored(given: Any, kept: Any) -> Iterator[str]:
    """Yield the fields that pydantic dropped. It ignores unknown fields, which would lose a renamed field's value."""
    if isinstance(given, dict) and isinstance(kept, dict):
        for name, value in given.items():
            yield from _find_ignored(value, kept[name]) if name in kept else [name]
    elif isinstance(given, list) and isinstance(kept, list):
        for pair in zip(given, kept, strict=False):
            yield from _find_ignored(*pair)


def _walk_models(value: Any, path: str) -> Iterator[tuple[str, Any]]:
    if is_pydantic(type(value)):
        yield path, value
        value = {name: getattr(value, name) for name in type(value).model_fields}
    if isinstance(value, dict | list | tuple):
        for key, part in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _walk_models(part, f"{path}{key}.")
