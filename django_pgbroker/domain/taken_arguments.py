"""Find out whether a decorator's wrapper takes a value out of its ``kwargs``, and doesn't supply it itself."""

import ast
import inspect
from collections.abc import Iterable, Iterator
from contextlib import suppress
from types import CodeType, FunctionType
from typing import Any

#: How many functions and containers a search for an argument's name goes through.
_DEPTH = 3

_UNKNOWN = object()


class WrapperSource:
    """The syntax ``nodes`` of a wrapper, and the name of its ``**`` parameter. Nothing in them is evaluated."""

    def __init__(self, wrapper: FunctionType, nodes: list[ast.AST], kwargs: str) -> None:
        self._nodes, self._kwargs = nodes, kwargs
        self._values = {**wrapper.__globals__, **inspect.getclosurevars(wrapper).nonlocals}
        self._values |= wrapper.__kwdefaults__ or {}
        self._wrapped = getattr(wrapper, "__wrapped__", None)

    def reads(self, name: str) -> bool:
        return name in _list_strings((self._resolve(key) for key, _ in self._list_reads(self._nodes)), 0)

    def requires(self, name: str) -> bool:
        """Return whether the wrapper reads this argument, and clearly can't do without it."""
        keys = (key for key, has_default in self._list_reads(self._nodes) if not has_default)
        is_read = name in _list_strings(map(self._resolve, keys), 0)
        return is_read and not any(self._may_guard(node, name) for node in self._nodes)

    def _may_guard(self, node: ast.AST, name: str) -> bool:
        """Return whether a test or a ``try`` may let the wrapper continue if the argument is missing."""
        match node:
            case ast.Compare(left, comparators=[container]) if self._is_kwargs(container):
                key = self._resolve(left)
                return not issubclass(type(key), str) or key == name
            case ast.Try(body, handlers) if handlers:
                inside = [each for statement in body for each in ast.walk(statement)]
                handling = [each for handler in handlers for each in ast.walk(handler)]
                reads = name in _list_strings((self._resolve(key) for key, _ in self._list_reads(inside)), 0)
                return reads and (self._calls_wrapped(handling) or not self._calls_wrapped(inside))
        return False

    def _calls_wrapped(self, nodes: list[ast.AST]) -> bool:
        return any(isinstance(node, ast.Call) and self._resolve(node.func) is self._wrapped for node in nodes)

    def may_take(self, name: str, value: ast.expr) -> bool:
        """Return whether the ``value`` that the wrapper passes for a parameter may be the caller's argument for it."""
        nodes = self._trace(value)
        if not any(map(self._is_kwargs, nodes)):
            return False
        if any(not issubclass(type(self._resolve(key)), str) for key, _ in self._list_reads(nodes)):
            return True
        values = (each for each in map(self._resolve, nodes) if each is not self._wrapped)
        return name in _list_strings(values, _DEPTH)

    def _is_kwargs(self, node: ast.AST) -> bool:
        return isinstance(node, ast.Name) and node.id == self._kwargs

    def _list_reads(self, nodes: list[ast.AST]) -> Iterator[tuple[ast.AST, bool]]:
        """Yield the key of each value that is read from ``kwargs``, and whether it has a default."""
        for node in nodes:
            match node:
                case ast.Subscript(value, key, ast.Load() | ast.Del()) if self._is_kwargs(value):
                    yield key, False
                case ast.Call(ast.Attribute(value, "pop" | "get" as method), [key, *default]) if self._is_kwargs(value):
                    yield key, bool(default) or method == "get"
                case ast.Call(ast.Attribute(value, "popitem" | "values")) if self._is_kwargs(value):
                    yield node, False

    def _trace(self, value: ast.AST) -> list[ast.AST]:
        """Return the nodes of an expression, and of everything that is assigned to its variables."""
        found, seen = list(ast.walk(value)), {self._kwargs}
        for node in found:
            if isinstance(node, ast.Name) and node.id not in seen:
                seen.add(node.id)
                found += [each for source in self._list_sources(node.id) for each in ast.walk(source)]
        return found

    def _list_sources(self, name: str) -> Iterator[ast.AST]:
        for node in self._nodes:
            match node:
                case ast.Assign(targets, source):
                    pass
                case (
                    ast.AnnAssign(target=target, value=ast.expr() as source)
                    | ast.NamedExpr(target, source)
                    | ast.For(target, source)
                    | ast.withitem(source, ast.expr() as target)
                ):
                    targets = [target]
                case _:
                    continue
            if any(isinstance(each, ast.Name) and each.id == name for one in targets for each in ast.walk(one)):
                yield source

    def _resolve(self, node: ast.AST) -> Any:
        """Return the value of a constant, a name or an attribute, unless that would run the project's code."""
        match node:
            case ast.Constant(value):
                return value
            case ast.Name(name):
                sources = list(self._list_sources(name))
                if len(sources) == 1 and isinstance(sources[0], ast.Constant):
                    return sources[0].value
                return _UNKNOWN if sources else self._values.get(name, _UNKNOWN)
            case ast.Attribute(owner, name):
                return inspect.getattr_static(self._resolve(owner), name, _UNKNOWN)
        return _UNKNOWN


def _list_strings(values: Iterable[Any], depth: int) -> Iterator[str]:
    """Yield the strings among ``values``, in their items, and in the constants and variables of functions."""
    for value in values:
        kind = type(value)  # isinstance() would evaluate a lazy object.
        if issubclass(kind, str):
            yield value
        elif depth and kind in (tuple, list, set, frozenset):
            yield from _list_strings(value, depth - 1)
        elif depth and kind is CodeType:
            yield from _list_strings(value.co_consts, depth - 1)
        elif depth and kind in (staticmethod, classmethod):
            yield from _list_strings([value.__func__], depth)
        elif depth and kind is FunctionType:
            yield from _list_strings(_list_used(value), depth - 1)


def _list_used(function: FunctionType) -> Iterator[Any]:
    yield from (*function.__code__.co_consts, *(function.__defaults__ or ()))
    yield from map(function.__globals__.get, function.__code__.co_names)
    for cell in function.__closure__ or ():
        with suppress(ValueError):  # It has no value yet.
            yield cell.cell_contents
