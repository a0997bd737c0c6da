"""Decide which arguments of a Celery task its caller hides with ``argsrepr`` or ``kwargsrepr``.

A repr that the caller has written hides each value that it doesn't show. Celery's default repr hides nothing. The
sender records which is which. Only for a message without that mark, the text has to tell.
"""

import re
from collections.abc import Container, Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from types import EllipsisType, NoneType
from typing import Any
from uuid import UUID

from django_pgbroker.domain.celery_arguments import EMPTY_REPRS, OWN_REPRS, REPRS_OK, Call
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
        if text is not None:
            for key, value in _list_members(values):
                yield from _find_missing(str(text), (key,), value)


def write_mark(own: Iterable[str], body: str | None) -> dict[str, Any]:
    """Return the end of an envelope, given the names of the caller's reprs, and the body if it is plain JSON."""
    names = sorted(own)
    return {OWN_REPRS: names} if names or body is None or 'argsrepr"' in body else {REPRS_OK: 1}


def read_mark(envelope: Mapping[str, Any]) -> list[str] | None:
    """Return the names of the caller's reprs, if the sender has recorded them."""
    return own if isinstance(own := envelope.get(OWN_REPRS), list) else [] if envelope.get(REPRS_OK) else None


def find_own_reprs(envelope: Mapping[str, Any], args: object, kwargs: object) -> dict[str, Any]:
    """Return the reprs of a stored message that its caller has written, by name."""
    headers, properties = (
        part if isinstance(part := envelope.get(name), dict) else {} for name in ("headers", "properties")
    )
    reprs, own = EMPTY_REPRS | headers, read_mark(envelope)
    return pick_own_reprs(reprs, guess_own_reprs(reprs, properties, args, kwargs) if own is None else own)


def pick_own_reprs(reprs: Mapping[str, Any], own: Container[str]) -> dict[str, Any]:
    return {name: reprs[name] for name in EMPTY_REPRS if name in own and reprs.get(name) is not None}


def guess_own_reprs(reprs: Mapping[str, Any], properties: Mapping[str, Any], args: object, kwargs: object) -> list[str]:
    """For a message without a mark. Celery repeats a call's options as properties, but RabbitMQ drops them."""
    return [
        name
        for name, values in zip(EMPTY_REPRS, (args, kwargs), strict=True)
        if properties.get(name) is not None or not is_default_repr(reprs.get(name), values)
    ]


def is_default_repr(text: object, values: object) -> bool:
    """Guess whether a repr has every key and value in order, up to where Celery cuts it."""
    if text is None:
        return True
    text, position, gap = str(text), 0, _MAX_GAP
    for token in _list_tokens(values, REPR_LEVELS):
        kind = type(token)
        whole = _write_token(token)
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
