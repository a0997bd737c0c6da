"""Find the parameters of a handler that is wrapped by decorators.

``functools.wraps()`` makes a wrapper report the parameters of the function inside it. They are wrong if the decorator
supplies or consumes an argument. So a wrapper that takes ``**kwargs`` accepts any names, unless it has a
``__signature__``.
"""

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


def find_parameters(handler: Any) -> list[Parameter]:
    """Return the parameters that a caller of the outermost wrapper can pass."""
    if not hasattr(handler, "__wrapped__") or hasattr(handler, "__signature__") or inspect.ismethod(handler):
        return list(inspect_signature(handler).parameters.values())
    inner = find_parameters(handler.__wrapped__)
    if type(handler) is not FunctionType:
        return _relax(inner)
    if handler.__code__ is _CONTEXT_WRAPPER:
        return inner
    own = list(inspect_signature(handler, follow_wrapped=False).parameters.values())
    named = {each.name: each for each in own if each.kind not in _VARIADIC}
    if not own or own[-1].kind is not Parameter.VAR_KEYWORD:
        positional = {each.name: each.kind for each in inner if each.kind is Parameter.POSITIONAL_OR_KEYWORD}
        return [each.replace(kind=positional.get(name, each.kind)) for name, each in named.items()] or own
    merged = {name: each for name, each in named.items() if each.kind is not Parameter.KEYWORD_ONLY}
    for each in _relax(inner):
        merged[each.name] = each.replace(default=named[each.name].default) if each.name in named else each
    return [*merged.values(), *(each for name, each in named.items() if name not in merged)]


def _relax(parameters: list[Parameter]) -> list[Parameter]:
    """Make every parameter optional and accept any other name. Only the wrapper can supply a positional-only one."""
    relaxed = [
        each.replace(default=None) if each.default is each.empty and each.kind not in _VARIADIC else each
        for each in parameters
        if each.kind is not Parameter.POSITIONAL_ONLY
    ]
    is_open = any(each.kind is Parameter.VAR_KEYWORD for each in parameters)
    return relaxed if is_open else [*relaxed, Parameter("_others", Parameter.VAR_KEYWORD)]
