"""Convert between a task's ``args`` and ``kwargs`` and a job's named arguments.

Arguments are stored under the names of their parameters, so the admin and key templates treat them like those of any
job. Extra positional arguments are stored under ``*args``. A parameter named ``ctx`` is stored as ``(ctx)``, and a
keyword that could clash with another key gets the prefix ``**``.
"""

from collections.abc import Mapping, Sequence
from functools import lru_cache
from inspect import Parameter, Signature
from itertools import takewhile
from typing import Any

from django_pgbroker.backend.framework import AnyTask
from django_pgbroker.domain.arguments import CONTEXT_ARGUMENT
from django_pgbroker.domain.wrappers import inspect_signature

_EXTRA = "*args"
_ESCAPE = "**"
_CTX = f"({CONTEXT_ARGUMENT})"


class TaskParameters:
    """The parameters of a task function, without its context."""

    def __init__(self, task: AnyTask) -> None:
        self._path = task.module_path
        # A decorator can supply or consume arguments, so the signature is only good for naming them.
        self._is_wrapped = hasattr(task.func, "__wrapped__")
        self._all = list(inspect_signature(task.func).parameters.values())[1 if task.takes_context else 0 :]
        self._signature = Signature(self._all)
        positional = [each for each in self._all if each.kind <= Parameter.POSITIONAL_OR_KEYWORD]
        self._positional = [_key_of(each.name) for each in positional]
        self._positional_only = [_key_of(each.name) for each in positional if each.kind is each.POSITIONAL_ONLY]
        self._defaults = {_key_of(each.name): each.default for each in positional if each.default is not each.empty}
        self._check_call = lru_cache(maxsize=32)(self._check)

    def handler_signature(self) -> Signature:
        """Return the signature of the job's handler. It has no annotations, because Django doesn't enforce them."""
        parameters = [
            Parameter(
                each.name,
                Parameter.KEYWORD_ONLY,
                default=None if self._is_wrapped and each.default is each.empty else each.default,
            )
            for each in self._all
            if each.kind not in (each.VAR_POSITIONAL, each.VAR_KEYWORD) and each.name != CONTEXT_ARGUMENT
        ]
        if self._is_wrapped or len(parameters) < len(self._all):
            parameters.append(Parameter("_pgbroker_other", Parameter.VAR_KEYWORD))
        return Signature([Parameter(CONTEXT_ARGUMENT, Parameter.KEYWORD_ONLY), *parameters])

    def pack(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> tuple[dict[str, Any], list[str]]:
        """Return the job's arguments, and the names of those that were passed by position."""
        if not self._is_wrapped:
            self._check_call(len(args), *kwargs)
        arguments = dict(zip(self._positional, args, strict=False))
        positional = list(arguments)
        if extra := args[len(positional) :]:
            arguments[_EXTRA] = list(extra)
        for name, value in kwargs.items():
            key = _key_of(name)
            is_free = name.isidentifier() and key not in positional and key not in self._positional_only
            arguments[key if is_free else _ESCAPE + name] = value
        return arguments, positional

    def _check(self, positional_count: int, *keywords: str) -> None:
        if any(each.kind is each.VAR_KEYWORD for each in self._all):
            # On Python 3.12, bind() rejects these keywords although **kwargs accepts them.
            keywords = tuple(name for name in keywords if _key_of(name) not in self._positional_only)
        try:
            self._signature.bind(*range(positional_count), **dict.fromkeys(keywords))
        except TypeError as error:
            raise TypeError(f"Invalid arguments for task {self._path!r}: {error}.") from None

    def unpack(self, arguments: Mapping[str, Any], positional: Sequence[str]) -> tuple[list[Any], dict[str, Any]]:
        """Reverse ``pack()``. A job that was edited or enqueued by name may not match ``positional``."""
        if not (positional or self._positional_only) and all(map(str.isidentifier, arguments)):
            return [], {**arguments}
        if _EXTRA in arguments:
            remaining, required = {**self._defaults, **arguments}, self._positional
        else:
            remaining, required = dict(arguments), self._positional_only
        names = max(positional, required, key=len)
        args = [remaining.pop(name) for name in takewhile(remaining.__contains__, names)]
        args += remaining.pop(_EXTRA, ())
        return args, {_name_of(key): value for key, value in remaining.items() if key in arguments}


def _key_of(name: str) -> str:
    return _CTX if name == CONTEXT_ARGUMENT else name


def _name_of(key: str) -> str:
    return CONTEXT_ARGUMENT if key == _CTX else key.removeprefix(_ESCAPE)
