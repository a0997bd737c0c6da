"""Convert strings and model instances to stored tags."""

from collections.abc import Iterable, Mapping
from itertools import islice
from typing import Any, Protocol

from django_pgbroker.domain.errors import InvalidOption, show_value
from django_pgbroker.domain.options import MAX_TAGS, read_required_text


class ModelInstance(Protocol):
    """A Django model instance, or a lazy object that wraps one."""

    @property
    def pk(self) -> Any: ...


type Tag = str | ModelInstance


def read_tag(value: Any) -> str:
    """Return a string unchanged, and ``shop.order:42`` for a model instance."""
    if isinstance(value, str):
        return read_required_text("A tag", value)
    if not _is_instance(value):
        raise InvalidOption(f"A tag must be a string or a saved model instance, got {show_value(value)}.")
    meta = value._meta.concrete_model._meta
    # An instance keeps its key as it was assigned, such as a UUID as a string without hyphens.
    key = [field.to_python(getattr(value, field.attname)) for field in meta.pk_fields]
    if None in key:
        raise _unsaved(value)
    return read_required_text("A tag", f"{meta.label_lower}:{','.join(map(str, key))}")


def read_tags(given: Any) -> tuple[str, ...]:
    """Return the sorted, distinct tags of a ``tags`` option, which is one tag or an iterable of them."""
    # Not isinstance(): a lazy object has __iter__() whatever it wraps.
    is_iterable = issubclass(given.__class__, Iterable) and not isinstance(given, str | bytes | Mapping)
    values = list(islice(given, MAX_TAGS + 1)) if is_iterable and not _is_instance(given) else [given]
    if len(values) > MAX_TAGS:
        raise InvalidOption(f"tags accepts at most {MAX_TAGS} tags.")
    for value in values:
        if _is_instance(value) and value._state.adding:
            raise _unsaved(value)
    return tuple(sorted({read_tag(value) for value in values}))


def _is_instance(value: object) -> bool:
    return hasattr(value, "_meta") and hasattr(value, "_state")


def _unsaved(instance: Any) -> InvalidOption:
    return InvalidOption(f"An unsaved {instance._meta.label} instance cannot be used as a tag. Save it first.")
