"""Find the parameters of a handler that is wrapped by decorators."""

import inspect
import sys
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


def find_parameters(handler: Any) -> tuple[list[Parameter], bool]:
    """Return the parameters that a caller can pass, and whether a wrapper takes ``**kwargs``.

    ``functools.wraps()`` makes such a wrapper report the parameters of the function inside it. It may supply any of
    them, so they all become optional.
    """
    if not hasattr(handler, "__wrapped__") or hasattr(handler, "__signature__") or inspect.ismethod(handler):
        return list(inspect_signature(handler).parameters.values()), False
    named: dict[str, Parameter] = {}
    inner = handler.__wrapped__
    if type(handler) is FunctionType:
        if handler.__code__ is _CONTEXT_WRAPPER:
            return find_parameters(inner)
        own = list(inspect_signature(handler, follow_wrapped=False).parameters.values())
        named = {each.name: each for each in own if each.kind not in _VARIADIC}
        if not own or own[-1].kind is not Parameter.VAR_KEYWORD:
            return list(named.values()) or own, False
    merged = {name: each for name, each in named.items() if each.kind is not Parameter.KEYWORD_ONLY}
    for each in find_parameters(inner)[0]:
        merged[each.name] = each.replace(default=named[each.name].default) if each.name in named else each
    return [
        each.replace(default=None) if each.default is each.empty and each.kind not in _VARIADIC else each
        for each in (*merged.values(), *(each for name, each in named.items() if name not in merged))
        if each.kind is not Parameter.POSITIONAL_ONLY  # Only the wrapper can pass it.
    ], True
