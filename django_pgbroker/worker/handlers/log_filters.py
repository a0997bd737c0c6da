"""Copy a project's logging filter, so that a job's log can use its masks without changing its state.

A filter that drops repeats or limits a rate often keeps its state where a copy would share it: in a set, a global or a
cache. Only its source shows that. Such a filter isn't run, unless it may also mask the record's text.
"""

import ast
import inspect
import sys
import textwrap
from collections.abc import Iterator
from contextlib import suppress
from copy import copy, deepcopy
from enum import Flag, auto
from functools import partial, reduce
from operator import or_
from types import FunctionType, MethodType
from typing import Any

#: The methods and functions that change a container, a cache or an iterator.
_WRITERS = {
    "add", "append", "appendleft", "clear", "decr", "discard", "extend", "get_or_set", "incr", "insert", "move_to_end",
    "pop", "popleft", "put", "remove", "set", "setdefault", "setex", "setnx", "update",
}  # fmt: skip
_WRITING_BUILTINS = {"next", "setattr"}
_TEXT_FIELDS = {"args", "exc_info", "exc_text", "getMessage", "msg", "stack_info"}

_MAX_DEPTH = 3
_MAX_KNOWN = 1000


class _Changes(Flag):
    NOTHING = 0
    STATE = auto()
    TEXT = auto()


#: By ID, because a filter need not be hashable. Holding the filter keeps its ID from being reused.
_known: dict[int, tuple[object, _Changes]] = {}


def copy_filter(original: Any) -> Any:
    """Return a filter to run in place of this one, or ``None`` to leave it out."""
    if (known := _known.get(id(original))) is None:
        if len(_known) >= _MAX_KNOWN:
            _known.clear()
        known = _known[id(original)] = original, _find_changes(getattr(original, "filter", original))
    if known[1] is _Changes.STATE:
        return None
    if isinstance(original, MethodType):
        return MethodType(original.__func__, _copy(original.__self__, known[1]))
    return original if type(original) is FunctionType else _copy(original, known[1])


def _copy(original: object, changes: _Changes) -> object:
    twin = copy(original)
    if _Changes.STATE in changes and twin is not original:
        for name, value in getattr(original, "__dict__", {}).items():
            with suppress(Exception):  # A lock, for example.
                vars(twin)[name] = deepcopy(value)
    return twin


def _find_changes(target: Any, depth: int = 0, copied: object = None) -> _Changes:
    """Return what a call changes, apart from the attributes of the object that is ``copied``."""
    target = target.func if isinstance(target, partial) else target
    if callable(target) and not inspect.isroutine(target):
        target = target.__call__
    function, owner = (target.__func__, target.__self__) if isinstance(target, MethodType) else (target, None)
    if type(function) is not FunctionType or depth > _MAX_DEPTH:
        return _Changes.NOTHING
    if str(function.__module__).partition(".")[0] in sys.stdlib_module_names:
        return _Changes.NOTHING
    try:
        source = _Source(function, owner, copied if depth or isinstance(owner, type) else owner)
    except (OSError, SyntaxError, ValueError):
        return _Changes.STATE | _Changes.TEXT
    return reduce(or_, source.list_changes(depth), _Changes.NOTHING)


class _Source:
    """The source of one function, with the objects that its names refer to."""

    def __init__(self, function: FunctionType, owner: object, copied: object) -> None:
        code = function.__code__
        self._nodes = list(ast.walk(ast.parse(textwrap.dedent(inspect.getsource(code)))))
        self._copied = copied
        self._shared = {name: value for name, value in function.__globals__.items() if name in code.co_names}
        self._shared = {name: value for name, value in self._shared.items() if name not in code.co_varnames}
        self._shared |= inspect.getclosurevars(function).nonlocals
        self._shared |= zip(
            reversed(code.co_varnames[: code.co_argcount]), reversed(function.__defaults__ or ()), strict=False
        )
        self._shared |= dict.fromkeys(node.asname or node.name for node in self._nodes if isinstance(node, ast.alias))
        if owner is not None and code.co_argcount:
            self._shared[code.co_varnames[0]] = owner
            self._shared["super"] = super(self._shared.get("__class__", object), owner)
        self._assigned = {
            ast.unparse(node.targets[0]): node.value for node in self._nodes if isinstance(node, ast.Assign)
        }

    def list_changes(self, depth: int) -> Iterator[_Changes]:
        for node in self._nodes:
            match node:
                case ast.Global() | ast.Nonlocal():
                    yield _Changes.STATE
                case ast.Attribute(value=value, attr=name, ctx=ast.Store()):
                    if name in _TEXT_FIELDS:
                        yield _Changes.TEXT
                    elif self._copied is None or self._resolve(value) is not self._copied:
                        yield self._classify(value) & _Changes.STATE
                case ast.Subscript(value=value, ctx=ast.Store() | ast.Del()):
                    yield self._classify(value)
                case ast.Call(func=ast.Attribute(value=value, attr=name)) if name in _WRITERS:
                    yield self._classify(value)
                case ast.Call(func=ast.Name(id=name), args=[value, *_]) if name in _WRITING_BUILTINS:
                    yield self._classify(value)
                case ast.Name(id=name) | ast.Attribute(attr=name) if name == "makeLogRecord":
                    yield _Changes.TEXT
                case ast.Call(func=function):
                    yield _find_changes(self._resolve(function), depth + 1, self._copied)

    def _resolve(self, node: ast.expr) -> Any:
        first, *others = ast.unparse(node).replace("super()", "super").split(".")
        with suppress(Exception):
            return reduce(getattr, others, self._shared[first])
        return None

    def _classify(self, node: ast.expr, followed: frozenset[str] = frozenset()) -> _Changes:
        """Return what a write to this expression changes. A parameter may be a part of the record."""
        match node:
            case ast.Name(id=name) if name in self._shared:
                return _Changes.STATE
            case ast.Name(id=name) if name in self._assigned.keys() - followed:
                return self._classify(self._assigned[name], followed | {name})
            case ast.Call(func=ast.Name(id="type")):
                return _Changes.STATE
            case ast.Attribute(value=value) | ast.Subscript(value=value):
                return self._classify(value, followed)
            case ast.Call(func=ast.Attribute(attr="get" | "setdefault") as value) | ast.Call(func=value, args=[]):
                return self._classify(value, followed)
        return _Changes.TEXT
