"""The names that mark a value as a credential, at any depth of a job's arguments. Such a value is always hidden.

The patterns mean the same in Python and PostgreSQL, and are case-insensitive.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import chain
from typing import Any

from django_pgbroker.domain.payload import ENCRYPTED_KEY, MAX_DEPTH, TYPES_KEY
from django_pgbroker.domain.redaction import REDACTED
from django_pgbroker.domain.typed.supported_types import dump_record, is_pydantic, is_record

_ENDINGS = (
    "pass(?:word|wd|phrase)|secret|credentials?|authorization|(?:api|access|private|secret|signing)[_-]?key"
    "|(?:api|access|auth|bearer|refresh|session)[_-]?token"
)

#: A whole name. A Django task can store a keyword with the prefix ``**``.
NAME_PATTERN = rf"(?:^\**token|{_ENDINGS})\Z"

#: The end of a name in JSON text or a repr, up to its value.
LABEL_PATTERN = rf"""(?:(?<![\w-])token|{_ENDINGS})(?:["']: *|=)"""

_NAME = re.compile(NAME_PATTERN, re.IGNORECASE)

#: The end of a container or of a cut string is unknown, so it takes the rest of the text.
_IN_REPR = re.compile(
    rf"({LABEL_PATTERN})(?!(?:True|False|None)\b)(?:b?'(?:\\'|[^'])*+'|[\d.-]++(?=[,)}}])|(.+))",
    re.IGNORECASE | re.DOTALL,
)

_AFTER_NAME = re.compile(rf"(token|{_ENDINGS})\W.*", re.IGNORECASE | re.DOTALL)

_SCALARS = frozenset({str, int, float, bool, type(None)})

type Path = tuple[Any, ...]


def is_credential_name(name: object) -> bool:
    return isinstance(name, str) and _NAME.search(name) is not None


def is_credential(name: object, value: object) -> bool:
    """A flag such as ``reset_password=True`` is no credential, and neither is ``None``."""
    return value is not None and type(value) is not bool and is_credential_name(name)


def find_credentials(value: object) -> Iterator[tuple[Path, Any]]:
    """Yield the path and value of each credential in JSON or in a handler's arguments."""
    if not any(any(map(is_credential_name, names)) for names, _ in _list_levels(value)):
        return
    pending: list[tuple[Path, object]] = [((), value)]
    seen: set[int] = set()
    for path, container in pending:
        for key, each in _list_members(container):
            if is_credential(key, each):
                yield (*path, key), each
            elif type(each) not in _SCALARS and key not in (TYPES_KEY, ENCRYPTED_KEY) and id(each) not in seen:
                seen.add(id(each))
                pending.append(((*path, key), each))


def has_credentials(value: object) -> bool:
    return next(find_credentials(value), None) is not None


def has_redacted(value: object) -> bool:
    """Return whether a string at any depth contains ``REDACTED``."""
    return any(
        REDACTED in each for _, members in _list_levels([value]) for each in members if issubclass(type(each), str)
    )


def hide_credentials(value: Any, levels: int = MAX_DEPTH) -> Any:
    """Return a copy with ``REDACTED`` for each credential, or the value itself if it has none."""
    if type(value) in _SCALARS or not has_credentials(value):
        return value
    if not levels:
        return REDACTED

    def hide(key: object, each: object) -> object:
        if key in (TYPES_KEY, ENCRYPTED_KEY):
            return each
        return REDACTED if is_credential(key, each) else hide_credentials(each, levels - 1)

    members = {key: hide(key, each) for key, each in _list_members(value)}
    return list(members.values()) if isinstance(value, list | tuple | set | frozenset) else members


def keep_credentials(given: Any, former: Any) -> Any:
    """Undo ``hide_credentials()`` in edited JSON. A credential only returns to its own place, where it stays hidden."""
    if isinstance(given, dict) and isinstance(former, dict):
        return {key: _keep_member(key, each, former[key]) if key in former else each for key, each in given.items()}
    if isinstance(given, list) and isinstance(former, list) and has_credentials(former):
        return _keep_items(given, former)
    return given


def _keep_member(key: str, given: Any, former: Any) -> Any:
    return former if is_credential_name(key) and is_redacted(given) else keep_credentials(given, former)


def _keep_items(given: list[Any], former: list[Any]) -> list[Any]:
    """An item may have moved, so it must not simply get the credentials of its position."""
    shown = list(map(hide_credentials, former))
    changed = [i for i, (new, old) in enumerate(zip(given, shown, strict=False)) if new != old]
    if len(given) == len(former) and len(changed) <= 1:
        return list(map(keep_credentials, given, former))
    return [former[shown.index(each)] if shown.count(each) == 1 else each for each in given]


def is_redacted(value: object) -> bool:
    return isinstance(value, str) and value == REDACTED


def hide_in_repr(text: str) -> str:
    """Hide the credentials in the repr of a dict or an object, which may have been cut."""
    return _IN_REPR.sub(lambda found: f"{found[1]}'{REDACTED}'{', ...}' if found[2] else ''}", text)


def cut_after_name(text: str) -> str:
    """Hide all that follows the first name of a credential, in text of an unknown format."""
    return _AFTER_NAME.sub(rf"\1 {REDACTED}", text)


def write_path(path: Path) -> str:
    """Return ``accounts[0].password``."""
    return "".join(f"[{key}]" if isinstance(key, int) else f".{key}" for key in path).removeprefix(".")


def _list_levels(value: object) -> Iterator[tuple[set[Any], list[Any]]]:
    """Yield the distinct keys and the members at each depth. It makes no call for a plain dict or list."""
    members, seen = [value], dict[int, Any]()
    while found := {id(each): each for each in members if type(each) not in _SCALARS and id(each) not in seen}:
        seen |= found
        lists = [each for each in found.values() if type(each) is list]
        dicts = [
            each if type(each) is dict else dict(_list_members(each))
            for each in found.values()
            if type(each) is not list
        ]
        members = list(chain.from_iterable(chain(lists, map(dict.values, dicts))))
        yield set(chain.from_iterable(dicts)), members


def _list_members(value: Any) -> Iterable[tuple[Any, Any]]:
    # Not isinstance(), which would evaluate a lazy object.
    kind = type(value)
    if issubclass(kind, list | tuple | set | frozenset) and not is_record(kind):
        return enumerate(value)
    with suppress(Exception):  # The value's own methods can raise.
        if issubclass(kind, Mapping) or is_pydantic(kind):
            return dict(value).items()
        if is_record(kind):
            return dump_record(value).items()
    return ()
