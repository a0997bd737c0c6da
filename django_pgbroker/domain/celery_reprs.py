"""Decide which arguments of a Celery task its caller hides with ``argsrepr`` or ``kwargsrepr``.

Celery fills in both by default, and leaves out the end of a long value and the inside of a deep one. Such a repr hides
nothing. Any other repr hides each value that it doesn't show.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from types import EllipsisType, NoneType
from typing import Any
from uuid import UUID

from django_pgbroker.domain.celery_arguments import Call
from django_pgbroker.domain.credentials import Path
from django_pgbroker.domain.payload import MAX_DEPTH

#: The limits of Celery's default repr.
REPR_LEVELS = 3
REPR_LENGTH = 1_024

#: The room between two values, for brackets and a name such as ``OrderedDict``. JSON has lost their exact form.
_MAX_GAP = 40
_MAX_ZONE_GAP = 160

_WRITTEN_IN_FULL = (int, str, float, bytes, Decimal, UUID, NoneType, EllipsisType)
_TIMES = (date, datetime, time)
_CUT = ", ..."

_SEQUENCES = (list, tuple, set, frozenset)

#: The end of a repr that can differ after a value has been sent.
_UNSTABLE = re.compile(r"(?:, tzinfo=| at 0x).*", re.DOTALL)


def find_masked(call: Call) -> Iterator[tuple[Path, Any]]:
    """Yield the path and value of each part of the arguments that a repr hides. A path starts with an index or name."""
    for text, values in ((call.argsrepr, call.args), (call.kwargsrepr, call.kwargs)):
        if not is_default_repr(text, values):
            for key, value in _list_members(values):
                yield from _find_missing(str(text), (key,), value)


def is_default_repr(text: object, values: object) -> bool:
    """Return whether a repr has every key and value in order, up to where Celery cuts it."""
    if text is None:
        return True
    text, position, gap = str(text), 0, _MAX_GAP
    for token in _list_tokens(values, REPR_LEVELS):
        kind = type(token)
        whole = str(token) if kind is int else _write_token(token)
        if (start := text.find(whole, position, position + gap + len(whole))) >= 0:
            position = start + len(whole)
        elif end := _find_variant(text, token, range(position, min(position + gap, len(text)))):
            position = end
        else:
            # The dots may just have been taken for the inside of a deep value.
            return text.find(_CUT, max(position - len(_CUT), REPR_LENGTH), position + gap) >= 0
        gap = _MAX_GAP if issubclass(kind, _WRITTEN_IN_FULL) else _MAX_ZONE_GAP if kind in _TIMES else len(text)
    return True


def _list_tokens(value: object, levels: int) -> Iterator[object]:
    # Not isinstance(), which would evaluate a lazy object.
    is_dict = issubclass(type(value), dict)
    if not (is_dict or issubclass(type(value), _SEQUENCES)):
        yield value
    elif isinstance(value, dict) and "__type__" in value:
        yield NotImplemented  # A type that the project has registered with kombu can have any repr.
    elif not levels:
        yield ...
    else:
        for key, each in _list_members(value):
            if is_dict:
                yield key
            if type(each) is int or type(each) is str:  # This runs for every message, so save a generator.
                yield each
            else:
                yield from _list_tokens(each, levels - 1)


def _write_token(token: Any, room: int | None = None) -> str:
    """Write a value as Celery does if ``room`` characters are left."""
    kind = type(token)
    if issubclass(kind, str):
        return quote_like_celery(_truncate(token, room))
    if issubclass(kind, int | float) or token is None:
        return _truncate(str(token), room)
    if issubclass(kind, bytes):
        data, end = token[:room], "..." if room and len(token) > room else ""
        with suppress(UnicodeDecodeError):
            return f"b'{data.decode()}{end}'"
        return f"b'{data.hex()}{end}'"
    if token is not NotImplemented:
        with suppress(Exception):  # A pickled object's own method can raise.
            return "..." if token is ... else _UNSTABLE.sub("", _truncate(repr(token), room))
    return ""


def _find_variant(text: str, token: object, starts: range) -> int | None:
    """Return the end of a value that Celery has cut, or that only JSON has made a string: a key or a lazy text."""
    for start in starts:
        if (room := REPR_LENGTH - start) <= 0:
            break
        forms = [_write_token(token, room)]
        if type(token) is str:
            forms += [_truncate(each, room) for each in (repr(token[:room]), f"{token[:room]}:")]
        if form := next((each for each in forms if text.startswith(each, start)), None):
            return start + len(form)
    return None


def _truncate(text: str, room: int | None) -> str:
    return text if room is None or len(text) < room else text[:room].rsplit(" ", 1)[0] + "..."


def quote_like_celery(text: str) -> str:
    return "'" + text.replace("'", "\\'") + "'"


def _find_missing(text: str, path: Path, value: object) -> Iterator[tuple[Path, Any]]:
    """A container is hidden as a whole if the repr shows none of its values, or lacks a key that is data."""
    is_shown = {_is_shown(text, each) for each in _list_leaves(value, MAX_DEPTH)}
    keys = [key for key in value if not str(key).isidentifier()] if isinstance(value, dict) else []
    if is_shown == {False} or not all(_is_shown(text, key) for key in keys):
        yield path, value
    elif False in is_shown:
        for key, each in _list_members(value):
            yield from _find_missing(text, (*path, key), each)


def _list_leaves(value: object, levels: int) -> Iterator[object]:
    """As under a credential's name, ``None`` and flags are never hidden."""
    if levels and isinstance(value, (dict, *_SEQUENCES)):
        for _, each in _list_members(value):
            yield from _list_leaves(each, levels - 1)
    elif not (value is None or isinstance(value, bool) or (isinstance(value, str) and not value)):
        yield value


def _is_shown(text: str, value: object) -> bool:
    """Return whether a text has the whole value, and not as a part of a longer word or number."""
    forms = {str(value), _write_token(value), *([repr(value)] if isinstance(value, str | bytes) else [])}
    return any(form and form in text and re.search(rf"(?<!\w){re.escape(form)}(?!\w)", text) for form in forms)


def _list_members(value: Any) -> Iterable[tuple[Any, Any]]:
    return value.items() if isinstance(value, Mapping) else enumerate(value)
