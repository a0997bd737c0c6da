"""Find the parameters of a handler that is wrapped by decorators.

``functools.wraps()`` makes a wrapper report the parameters of the function inside it. They are wrong if the decorator
supplies or consumes an argument. Accepting anything would stop the checks for decorators that do neither, such as
``transaction.atomic``. Only the wrapper's source shows which kind it is. Without it, any names are accepted.
"""

import ast
import inspect
import sys
import textwrap
from collections.abc import Callable
from contextlib import ContextDecorator
from inspect import Parameter
from types import FunctionType
from typing import Any

if sys.version_info >= (3, 14):
    from annotationlib import Format

_VARIADIC = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)

#: The code of the wrapper that a context manager, such as ``transaction.atomic``, adds. It changes no argument.
_CONTEXT_WRAPPER = ContextDecorator()(lambda: None).__code__


def inspect_signature(handler: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Like ``inspect.signature()``, but annotations may name something that is undefined at run time."""
    try:
        return inspect.signature(handler, eval_str=True, follow_wrapped=follow_wrapped)
    except Exception:
        if sys.version_info >= (3, 14):
            return inspect.signature(handler, annotation_format=Format.FORWARDREF, follow_wrapped=follow_wrapped)
        return inspect.signature(handler, follow_wrapped=follow_wrapped)


def find_parameters(handler: Any, taken: dict[str, bool]) -> list[Parameter]:
    """Return the parameters that a caller of the outermost wrapper can pass.

    Add to ``taken`` those that a wrapper may either supply or pass on, each with whether it needs the caller's value.
    """
    parameters = _unwrap(handler, taken)
    if not hasattr(handler, "__wrapped__"):
        return parameters
    # Only a wrapper can supply a positional-only parameter. If one might, it has been made optional.
    return [each for each in parameters if each.kind is not Parameter.POSITIONAL_ONLY or each.default is each.empty]


def has_open_wrapper(handler: Any) -> bool:
    """Return whether a decorator other than a context manager passes the arguments on as ``**kwargs``."""
    if hasattr(handler, "__signature__") or type(handler) is not FunctionType or not hasattr(handler, "__wrapped__"):
        return False
    if handler.__code__ is _CONTEXT_WRAPPER:
        return has_open_wrapper(handler.__wrapped__)
    return bool(handler.__code__.co_flags & inspect.CO_VARKEYWORDS)


def _unwrap(handler: Any, taken: dict[str, bool]) -> list[Parameter]:
    if not hasattr(handler, "__wrapped__") or hasattr(handler, "__signature__") or inspect.ismethod(handler):
        return list(inspect_signature(handler).parameters.values())
    inner = _unwrap(handler.__wrapped__, taken)
    if type(handler) is not FunctionType:
        return _relax(inner)
    if handler.__code__ is _CONTEXT_WRAPPER:
        return inner
    own = list(inspect_signature(handler, follow_wrapped=False).parameters.values())
    named = {each.name: each for each in own if each.kind not in _VARIADIC}
    if not own or own[-1].kind is not Parameter.VAR_KEYWORD:
        positional = {each.name: each.kind for each in inner if each.kind is Parameter.POSITIONAL_OR_KEYWORD}
        return [each.replace(kind=positional.get(name, each.kind)) for name, each in named.items()] or own
    supplied, is_certain = _read_wrapper(handler, [each.name for each in own if each.kind in _VARIADIC], inner, taken)
    passed = [each for each in inner if each.name not in supplied or each.name in named]
    merged = {name: each for name, each in named.items() if each.kind is not Parameter.KEYWORD_ONLY}
    for each in passed if is_certain else _relax(passed):
        merged[each.name] = each.replace(default=named[each.name].default) if each.name in named else each
    return [*merged.values(), *(each for name, each in named.items() if name not in merged)]


def _relax(parameters: list[Parameter]) -> list[Parameter]:
    """Make every parameter optional and accept any other name."""
    relaxed = [
        each.replace(default=None) if each.default is each.empty and each.kind not in _VARIADIC else each
        for each in parameters
    ]
    is_open = any(each.kind is Parameter.VAR_KEYWORD for each in parameters)
    return relaxed if is_open else [*relaxed, Parameter("_others", Parameter.VAR_KEYWORD)]


def _read_wrapper(
    wrapper: Any, variadic: list[str], inner: list[Parameter], taken: dict[str, bool]
) -> tuple[set[str], bool]:
    """Return the arguments that a wrapper always supplies, and whether it passes on all others untouched."""
    try:
        nodes = list(ast.walk(ast.parse(textwrap.dedent(inspect.getsource(wrapper.__code__)))))
        closure = inspect.getclosurevars(wrapper).nonlocals
    except (OSError, SyntaxError, ValueError):
        return set(), False
    calls = [
        node
        for node in nodes
        if isinstance(node, ast.Call) and closure.get(ast.unparse(node.func)) is wrapper.__wrapped__
    ]
    if not calls:
        return set(), False
    supplied = [_list_supplied(call, inner) for call in calls]
    passed = [each for call in calls for each in (*call.args, *call.keywords)]
    unpacked = [
        ast.unparse(each.value)
        for each in passed
        if isinstance(each, ast.Starred) or (isinstance(each, ast.keyword) and each.arg is None)
    ]
    # The wrapper can change kwargs wherever it uses it, but args only by assigning to it.
    uses = [
        node.id
        for node in nodes
        if isinstance(node, ast.Name) and node.id in (variadic if isinstance(node.ctx, ast.Store) else variadic[-1:])
    ]
    is_untouched = [each for each in unpacked if each not in variadic[:-1]] == uses == variadic[-1:] * len(calls)
    is_certain = is_untouched and all(each.keys() == supplied[0].keys() for each in supplied)
    # The wrapper may take an argument out of kwargs by name and pass it on in another way.
    values = (
        [] if is_certain else [*closure.values(), *(node.value for node in nodes if isinstance(node, ast.Constant))]
    )
    names = set(supplied[0]).intersection(*supplied) - {each for each in values if type(each) is str}
    if not is_certain:
        from django_pgbroker.domain.taken_arguments import WrapperSource  # noqa: PLC0415 - few projects need it

        source = WrapperSource(wrapper, nodes, variadic[-1])
        for name in sorted(names):
            if source.reads(name) or any(source.may_take(name, each[name]) for each in supplied):
                names.remove(name)
                taken[name] = source.requires(name)
    return names, is_certain


def _list_supplied(call: ast.Call, inner: list[Parameter]) -> dict[str, ast.expr]:
    """Workers pass arguments by keyword, so the wrapper's ``*args`` is empty."""
    values = [each for each in call.args if not isinstance(each, ast.Starred)]
    by_position = {each.name: value for each, value in zip(inner, values, strict=False)}
    return by_position | {each.arg: each.value for each in call.keywords if each.arg}
