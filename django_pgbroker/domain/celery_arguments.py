"""Decode the arguments of a stored Celery task, without Celery. A pickle is never loaded, because that runs code."""

import ast
import json
import re
from base64 import b64decode
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from pkgutil import resolve_name
from typing import Any, NamedTuple
from uuid import UUID

from django_pgbroker.domain.errors import InvalidPayload, show_value

#: The name of the positional arguments that have no parameter, as for a Django task.
UNNAMED = "*args"

#: The envelope leaves out a repr with this text.
EMPTY_REPRS = {"argsrepr": "()", "kwargsrepr": "{}"}

#: The key of an envelope that names the reprs that the caller has written. The others are Celery's, and hide nothing.
OWN_REPRS = "own_reprs"

#: The key of an envelope instead, if neither the call nor a later step has such a repr.
REPRS_OK = "reprs_ok"

#: The message property that takes the envelope's mark to the task's process: the names of the caller's own reprs.
OWN_REPRS_PROPERTY = "pgbroker_own_reprs"

_JSON = "application/json"

#: A project that sends a format has its library.
_LOADERS = {
    _JSON: f"{__name__}:load_json",
    "application/x-msgpack": "msgpack:unpackb",
    "application/x-yaml": "yaml:safe_load",
}
_DECOMPRESSORS = {
    "application/x-gzip": "zlib:decompress",
    "application/x-bz2": "bz2:decompress",
    "application/x-lzma": "lzma:decompress",
    "application/x-brotli": "brotli:decompress",
    "application/zstd": "compression.zstd:decompress",
}

#: The values that kombu's JSON serializer marks with ``__type__``.
_MARKED_TYPES: dict[str, Callable[[Any], object]] = {
    "datetime": datetime.fromisoformat,
    "date": date.fromisoformat,
    "time": time.fromisoformat,
    "decimal": Decimal,
    "uuid": lambda value: UUID(value["hex"]),
    "bytes": str.encode,
    "base64": b64decode,
}

#: An error callback receives the request, the exception and the traceback before its own arguments.
_ERRBACK_KEYS = ("errbacks", "link_error")
_ERRBACK_OFFSET = 3


class Body(NamedTuple):
    """``embedded`` has the signatures of the ``chain``, the ``chord``, the ``callbacks`` and the ``errbacks``."""

    args: list[Any]
    kwargs: dict[str, Any]
    embedded: dict[str, Any]


class Call(NamedTuple):
    """A call of a task. ``offset`` counts the arguments that Celery will put before ``args``, if that is known.

    It only has the reprs that its caller has written.
    """

    task: str
    args: Sequence[Any]
    kwargs: Mapping[str, Any]
    offset: int | None = 0
    argsrepr: object = None
    kwargsrepr: object = None

    def name_arguments(self, parameters: Sequence[str]) -> dict[str, Any]:
        """Return the arguments by name, given the names of the task's positional parameters."""
        named = dict(zip(() if self.offset is None else parameters[self.offset :], self.args, strict=False))
        rest = list(self.args[len(named) :])
        return {**named, **({UNNAMED: rest} if rest else {}), **self.kwargs}


def load_json(text: str | bytes) -> Any:
    """Parse the output of kombu's JSON serializer."""
    return json.loads(text, object_hook=_restore if isinstance(text, bytes) or '"__type__"' in text else None)


def _restore(value: dict[str, Any]) -> object:
    if value.keys() == {"__type__", "__value__"}:
        with suppress(LookupError, TypeError, ValueError, AttributeError, ArithmeticError):
            return _MARKED_TYPES[value["__type__"]](value["__value__"])
    return value


def decode_body(envelope: Mapping[str, Any], body: Any) -> Body:
    """Decode a message as ``contrib/celery/messages.py`` stores it, or raise ``InvalidPayload``.

    Args:
        envelope: The job's argument ``envelope``, after ``load_json()``.
        body: The job's argument ``body``.
    """
    content_type = str(envelope.get("content_type", _JSON))
    if content_type not in _LOADERS:
        raise InvalidPayload("body", f"The task's format {show_value(content_type)} can't be decoded safely.")
    try:
        data = b64decode(body) if envelope.get("is_base64") else body
        if compression := envelope.get("headers", {}).get("compression"):
            data = resolve_name(_DECOMPRESSORS[compression])(data)
        decoded = resolve_name(_LOADERS[content_type])(data)
    except Exception as error:  # Each library has its own exceptions, and their text can quote the body.
        raise InvalidPayload("body", f"The task can't be decoded ({type(error).__name__}).") from None
    match decoded:
        case [list() | None as args, dict() | None as kwargs, embedded]:
            return Body(args or [], kwargs or {}, embedded if isinstance(embedded, dict) else {})
    raise InvalidPayload("body", "The message isn't a task of Celery's protocol 2.")


def list_calls(task: str, body: Body, own_reprs: Mapping[str, Any] | None = None) -> Iterator[Call]:
    """Yield the task's own call, and then every call that it carries: later steps, callbacks and chunks."""
    own = Call(task, body.args, body.kwargs, 0, **_pick_reprs(own_reprs))
    yield from _expand(own, 1 if task == "celery.chord_unlock" else None, {})
    yield from _find_signatures(body.embedded, 1, {})


def _pick_reprs(options: object) -> dict[str, Any]:
    given = options if isinstance(options, dict) else {}
    return {name: given[name] for name in EMPTY_REPRS if given.get(name) is not None}


def _expand(call: Call, offset: int | None, reprs: dict[str, Any]) -> Iterator[Call]:
    """``offset`` and ``reprs`` are those of the signatures among the call's arguments."""
    yield call
    match call.task, call.kwargs:
        case "celery.map" | "celery.starmap" | "celery.chunks", {"task": {"task": name}, "it": [*items]}:
            for item in items:
                is_spread = call.task != "celery.map" and isinstance(item, list | tuple)
                yield Call(str(name), item if is_spread else [item], {})
    yield from _find_signatures([*call.args, call.kwargs], offset, reprs)


def _find_signatures(value: object, offset: int | None, reprs: dict[str, Any]) -> Iterator[Call]:
    match value:
        case {"task": str(task), "args": list() | tuple() as args, "kwargs": dict(kwargs), **rest}:
            own = 0 if rest.get("immutable") else offset
            is_canvas = rest.get("subtask_type") in ("chain", "group", "chord")
            # A canvas passes what it receives, and its own arguments and options, on to its members.
            is_known = is_canvas and not (args or rest.get("immutable"))
            reprs = reprs | _pick_reprs(rest.get("options"))
            call = Call(task, args, kwargs, own, reprs.get("argsrepr"), None if is_canvas else reprs.get("kwargsrepr"))
            yield from _expand(call, offset if is_known else None, reprs if is_canvas else {})
            yield from _find_signatures(rest, 1, {})
        case dict():
            for key, each in value.items():
                yield from _find_signatures(each, _ERRBACK_OFFSET if key in _ERRBACK_KEYS else offset, reprs)
        case list() | tuple():
            for each in value:
                yield from _find_signatures(each, offset, reprs)


def read_reprs(headers: Mapping[str, Any]) -> Call:
    """Return the call that ``argsrepr`` and ``kwargsrepr`` describe. They can be cut, or be any text at all."""
    args, kwargs = _read_repr(headers.get("argsrepr")), _read_repr(headers.get("kwargsrepr"))
    return Call(
        str(headers.get("task")), args if isinstance(args, list) else [], kwargs if isinstance(kwargs, dict) else {}
    )


def _read_repr(text: object) -> Any:
    with suppress(SyntaxError, ValueError, RecursionError, MemoryError):
        # Celery escapes nothing but quotes.
        source = re.sub(r"\\(?!')", r"\\\\", str(text)).replace("\n", "\\n").replace("\r", "\\r")
        if source.endswith(", ..."):  # Celery 5.4 doesn't close what it has cut.
            source += {"(": ")", "[": "]"}.get(source[0], "}")
        return _read_literal(ast.parse(source.replace(", ...}", "}"), mode="eval").body)
    return None


def _read_literal(node: ast.expr | None) -> Any:
    """A value that is no literal becomes ``...``."""
    match node:
        case ast.Tuple(items) | ast.List(items):
            return [_read_literal(each) for each in items]
        case ast.Dict(keys, values):
            return {str(_read_literal(key)): _read_literal(each) for key, each in zip(keys, values, strict=True)}
        case ast.Call(ast.Name("UUID" | "Decimal"), [ast.Constant(value)]) | ast.Constant(value):
            return value
        case ast.UnaryOp(ast.USub(), ast.Constant(int(number) | float(number))):
            return -number
    return ...
