"""Turn untrusted values into text that is short and safe to print, in bounded time."""

import reprlib
from collections import UserList, deque
from collections.abc import Iterable, Mapping
from dataclasses import fields, is_dataclass
from itertools import chain
from types import SimpleNamespace

from django_pgbroker.domain.redaction import redact

#: The limits of a value that is passed to ``repr()``. A shared part counts each time it appears.
_MAX_PARTS = 20_000
_MAX_CHARACTERS = 1_000_000
_MAX_DEPTH = 100

#: These format the exception's ``args``. Any other ``__str__`` is the application's own code.
_FORMATS_ARGS = (BaseException.__str__, KeyError.__str__, AttributeError.__str__, OSError.__str__)


def make_printable(text: str) -> str:
    r"""Escape line breaks, control characters, bidirectional overrides and anything else that is not printable.

    This is the escaping rule for logs and terminals: ESC becomes ``\x1b``. Applying it twice changes nothing.
    """
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else char.encode("unicode_escape").decode() for char in text)


def make_lines_printable(text: str) -> str:
    """Like ``make_printable()``, but keep the newlines."""
    return "\n".join(map(make_printable, text.split("\n")))


def abridge(text: str, limit: int) -> str:
    """Cut the middle out of a text that is longer than ``limit``. The end of a message often has the next step."""
    if len(text) <= limit:
        return text
    mark = f" … [{len(text):,} characters in all] … "
    half = max(limit - len(mark), 2) // 2
    return text[:half] + mark + text[-half:]


def bounded_repr(value: object) -> str:
    """Return ``repr(value)``, or an outline if that would be huge. Raises whatever ``repr()`` raises."""
    return redact(repr(value) if _is_small(value) else _Outline(maxlevel=3, maxstring=80).repr(value))


def bounded_str(value: object) -> str:
    """Return ``str(value)``, or an outline if that would be huge. Raises whatever ``str()`` raises."""
    if is_cheap_to_print(value):
        return redact(str(value))
    if isinstance(value, BaseException):
        value = value.args[0] if len(value.args) == 1 else value.args
    return bounded_repr(value)


def is_cheap_to_print(value: object) -> bool:
    """Return False if ``str(value)`` would expand a huge, very deep or heavily shared structure."""
    if not issubclass(type(value), BaseException):
        return isinstance(value, str) or _is_small(value)
    if type(value).__str__ not in _FORMATS_ARGS:
        return True
    args = value.args  # type: ignore[attr-defined]
    return (len(args) == 1 and type(args[0]) is str) or _is_small(args)


class _Outline(reprlib.Repr):
    def repr_str(self, value: str, level: int) -> str:
        return super().repr_str(redact(value), level)

    def repr_instance(self, value: object, level: int) -> str:
        """Name the type only, because the default calls ``repr()`` before it truncates."""
        if type(value) is bytes:
            return f"<{len(value):,} bytes>"  # Their start could end in the middle of a secret.
        return repr(value) if value is None or type(value) in (bool, float) else f"<{type(value).__name__}>"


def _is_small(value: object) -> bool:
    """Walk a value as ``repr()`` would, and stop at the first limit."""
    parts = characters = 0
    ancestors: set[int] = set()

    def visit(part: object) -> bool:
        nonlocal parts, characters
        parts += 1
        if issubclass(type(part), str | bytes | bytearray):
            characters += len(part)  # type: ignore[arg-type]
        elif id(part) not in ancestors:
            ancestors.add(id(part))
            if len(ancestors) > _MAX_DEPTH or not all(map(visit, _list_parts(part))):
                return False
            ancestors.remove(id(part))
        return parts <= _MAX_PARTS and characters <= _MAX_CHARACTERS

    return visit(value)


def _list_parts(value: object) -> Iterable[object]:
    # Not isinstance(), which would evaluate a lazy object.
    kind = type(value)
    if issubclass(kind, list | tuple | set | frozenset | deque | UserList):
        return value  # type: ignore[return-value]
    if issubclass(kind, Mapping):
        return chain.from_iterable(value.items())  # type: ignore[attr-defined]
    if issubclass(kind, BaseException):
        return value.args  # type: ignore[attr-defined,no-any-return]
    if issubclass(kind, SimpleNamespace):
        return vars(value).values()
    return (getattr(value, each.name, None) for each in fields(kind) if each.repr) if is_dataclass(kind) else ()
