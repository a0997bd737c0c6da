"""Write a stored Celery message as the call that sent it, without Celery. Only JSON is ever decoded.

Pass a message after ``hide_arguments()``. Arguments with a repr of the caller's own are shown as that repr.
"""

import json
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Self

from django_pgbroker.domain.celery_arguments import EMPTY_REPRS, decode_body, load_json
from django_pgbroker.domain.celery_reprs import REPR_LEVELS, find_own_reprs, quote_like_celery
from django_pgbroker.domain.errors import InvalidPayload

UNKNOWN = "…"

#: A longer text isn't decoded.
MAX_JSON_LENGTH = 256 * 1024
_MAX_REPR_LENGTH = 4_000
_MAX_MEMBERS = 5

_TOKEN = re.compile(r"""('(?:\\'|[^'])*+'|"(?:\\.|[^"\\])*+")(: )?|[()\[\]{}]""")

#: Celery doesn't escape a backslash, so this is either a quote in a string or the end of one.
_UNCLEAR_QUOTE = re.compile(r"\\'[,:)\]}]")


@dataclass(frozen=True)
class StoredTask:
    """A message as ``contrib/celery/messages.py`` stores it. Any part can be missing or malformed."""

    envelope: Mapping[str, Any]
    body: object = None

    @classmethod
    def read(cls, envelope: object, body: object = None) -> Self:
        return cls(_as_dict(_decode(envelope)), body)

    @property
    def headers(self) -> Mapping[str, Any]:
        return _as_dict(self.envelope.get("headers"))

    @property
    def retries(self) -> int:
        """How often the task had been retried when this message was sent."""
        retries = self.headers.get("retries")
        return retries if isinstance(retries, int) and 0 < retries < 10**9 else 0

    def write_call(self, job_type: str) -> str:
        """Return ``send_receipt(7, language="de")``."""
        name = str(self.headers.get("shadow") or str(self.headers.get("task") or job_type).rpartition(".")[2])
        if not self.headers:
            return f"{name}({UNKNOWN})"
        args, kwargs = self._shown_values
        return _write_call(name, args, kwargs, self._reprs)

    def write_steps(self, kind: str) -> list[str]:
        """Return the signatures of the ``chain``, the ``chord``, the ``callbacks`` or the ``errbacks``, in order."""
        found = self._parts[2].get(kind)
        steps = found if isinstance(found, list) else [found] if found else []
        return [_write_signature(each) for each in (reversed(steps) if kind == "chain" else steps)]

    @property
    def is_decoded(self) -> bool:
        return self._parts[0] is not None

    @property
    def _reprs(self) -> dict[str, Any]:
        return {**EMPTY_REPRS, **self.headers}

    @cached_property
    def _parts(self) -> tuple[Any, Any, Mapping[str, Any]]:
        is_json = self.headers and not self.envelope.get("is_base64")
        if is_json and isinstance(self.body, str) and len(self.body) <= MAX_JSON_LENGTH:
            with suppress(InvalidPayload):
                return decode_body(self.envelope, self.body)
        return None, None, {}

    @cached_property
    def _shown_values(self) -> tuple[Any, Any]:
        """The positional and the keyword arguments, each only if it has the default repr."""
        args, kwargs, _ = self._parts
        own = find_own_reprs(self.envelope, args, kwargs)
        return None if "argsrepr" in own else args, None if "kwargsrepr" in own else kwargs


def _decode(text: object) -> Any:
    if isinstance(text, str) and len(text) <= MAX_JSON_LENGTH:
        with suppress(ValueError, RecursionError):
            return load_json(text)
    return None


def _as_dict(value: object) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def write_default_repr(value: object) -> str:
    return _write_value(value, quote_like_celery, REPR_LEVELS, "...")


def _quote(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)


def _write_value(value: object, quote: Callable[[str], str] = _quote, levels: int = 20, rest: str = UNKNOWN) -> str:
    def write(part: object) -> str:
        return _write_value(part, quote, levels - 1, rest)

    match value:
        case str():
            return quote(value)
        case list():
            return f"[{', '.join(map(write, value)) if levels else rest}]"
        case dict():
            return f"{{{', '.join(f'{quote(key)}: {write(each)}' for key, each in value.items()) if levels else rest}}}"
    return repr(value)


def _write_call(name: str, args: object, kwargs: object, reprs: Mapping[str, Any]) -> str:
    """Write each kind of arguments from its values or, without them, from its repr."""
    parts = list(map(_write_value, args)) if isinstance(args, list) else [_rewrite_repr(reprs.get("argsrepr"))]
    if isinstance(kwargs, dict):
        parts += [f"{key}={_write_value(value)}" for key, value in kwargs.items()]
    else:
        parts.append(_rewrite_repr(reprs.get("kwargsrepr")))
    return f"{name}({', '.join(filter(None, parts))})"


def _rewrite_repr(given: object) -> str:
    """Turn ``(7,)`` into ``7``, and ``{'language': 'de'}`` into ``language="de"``. Other text stays as it is."""
    text = UNKNOWN if given is None else given if isinstance(given, str) else _write_value(given)
    if text[:1] + text[-1:] not in {"()", "[]", "{}"}:
        return _cut(text)
    if _UNCLEAR_QUOTE.search(text):
        return _cut(text[1:-1].removesuffix(",") if text[0] != "{" else f"**{text}")
    depth = 0

    def rewrite(token: re.Match[str]) -> str:
        nonlocal depth
        if (quoted := token[1]) is None:
            depth += 1 if token[0] in "([{" else -1
            return token[0]
        content = quoted[1:-1].replace("\\'", "'")
        if token[2] and not depth and content.isidentifier():
            return f"{content}="
        return token[0] if '"' in content else f'"{content}"{token[2] or ""}'

    return _TOKEN.sub(rewrite, _cut(text[1:-1].removesuffix(",")))


def _cut(text: str) -> str:
    return text if len(text) <= _MAX_REPR_LENGTH else text[:_MAX_REPR_LENGTH] + UNKNOWN


def _write_signature(signature: object, levels: int = 4) -> str:
    if not (levels and isinstance(signature, dict)):
        return UNKNOWN
    args, kwargs = signature.get("args") or [], _as_dict(signature.get("kwargs"))

    def write_members(members: object, separator: str = ", ") -> str:
        if not isinstance(members, list):
            return _write_signature(members, levels - 1)
        written = [_write_signature(each, levels - 1) for each in members[:_MAX_MEMBERS]]
        return separator.join(written + [UNKNOWN] * (len(members) > _MAX_MEMBERS))

    match signature.get("subtask_type"):
        case "group":
            return f"group({write_members(kwargs.get('tasks'))})"
        case "chain":
            return write_members(kwargs.get("tasks"), " | ")
        case "chord":
            return f"chord([{write_members(kwargs.get('header'))}], {write_members(kwargs.get('body'))})"
        case None:
            return _write_call(str(signature.get("task")), args, kwargs, {})
    return f"{signature.get('task')}({UNKNOWN})"
