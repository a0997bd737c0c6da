"""Record the order of the dicts in plain JSON, which ``jsonb`` replaces with its own: shorter keys first.

The order of a list is ``[order of each item, ...]``, or ``[order of all items]``. That of a dict is
``[positions, members]``. ``positions`` gives each key's index among the sorted keys, and ``members`` has the order of
all members, or of some by key. Any part that ``jsonb`` keeps is ``None``.
"""

from collections.abc import Collection, Mapping
from itertools import repeat
from typing import Any

from django_pgbroker.domain.payload import count_bytes, merge_equal

_CONTAINERS = frozenset({dict, list})


def find_order(data: Any) -> list[Any] | None:
    """Return what ``apply_order()`` needs to undo a round trip through ``jsonb``, or ``None`` if that is nothing."""
    if type(data) is dict:
        return find_dict_order(data, data)
    if type(data) is not list or _CONTAINERS.isdisjoint(map(type, data)):
        return None
    items = list(map(find_order, data))
    return merge_equal(items) if any(items) else None


def find_dict_order(data: Mapping[str, Any], ordered: Collection[str]) -> list[Any] | None:
    """Like ``find_order()``, if only the order among the keys in ``ordered`` matters."""
    positions = None
    if len(ordered) > 1 and not _is_kept(list(ordered)):
        index = {key: position for position, key in enumerate(sorted(data))}
        positions = [index[key] for key in data]
    if not _CONTAINERS.isdisjoint(map(type, data.values())):
        members = list(map(find_order, data.values()))
        if any(members):
            if len(merge_equal(members)) == 1 < len(members):
                return [positions, members[0]]
            return [positions, {key: order for key, order in zip(data, members, strict=True) if order}]
    return positions and [positions]


def _is_kept(keys: list[str]) -> bool:
    """PostgreSQL compares the bytes in the database's encoding, which has one for each character, or is UTF-8."""
    if sorted(sorted(keys), key=len) != keys:
        return False
    return "".join(keys).isascii() or sorted(sorted(keys), key=count_bytes) == keys


def apply_order(data: Any, order: Any) -> Any:
    """Return JSON with its dicts in the recorded order. A part that doesn't fit, as after an edit, is ignored."""
    if type(order) is not list or not order:
        return data
    if type(data) is list and len(order) in (1, len(data)):
        return list(map(apply_order, data, repeat(order[0]) if len(order) == 1 else order))
    if type(data) is not dict:
        return data
    positions, members = order[0], order[1] if len(order) > 1 else None
    try:
        keys = list(map(sorted(data).__getitem__, positions))
    except (TypeError, IndexError):
        keys = []
    ordered = dict.fromkeys(keys) | data
    if type(members) is dict:
        return {key: apply_order(member, members.get(key)) for key, member in ordered.items()}
    return ordered if members is None else {key: apply_order(member, members) for key, member in ordered.items()}
