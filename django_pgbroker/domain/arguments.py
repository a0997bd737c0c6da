"""Check a job's arguments against its handler's signature, so that an invalid call fails when it is enqueued."""

import inspect
import types
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Literal, NamedTuple, Union, get_args, get_origin

from django_pgbroker.domain.errors import ConfigurationError, InvalidArguments, show_value
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.options import OPTION_NAMES, find_replacement
from django_pgbroker.domain.payload import RESERVED_KEYS
from django_pgbroker.domain.typed.annotations import is_typed
from django_pgbroker.domain.validation import plain
from django_pgbroker.domain.wrappers import find_parameters, inspect_signature

CONTEXT_ARGUMENT = "ctx"

#: The error message for a missing argument.
MISSING = "This argument is required."

_CONSUMED_HINT = (
    "If the handler's decorator uses this argument, make it a parameter of the wrapper, or set its __signature__."
)

_RESERVED = RESERVED_KEYS | {CONTEXT_ARGUMENT}

_JSON_KINDS = (str, int, float, bool, list, dict, type(None))


@dataclass(frozen=True, repr=False)
class Encrypted:
    """An argument that is already encrypted. It is stored unchanged, so no key is needed."""

    token: str


class Parameter(NamedTuple):
    """A parameter of a handler."""

    name: str
    is_required: bool
    annotation: object
    default: object = None


@dataclass(frozen=True)
class HandlerSignature:
    """A handler's signature, inspected once so that each call can be checked quickly.

    Args:
        parameters: The named parameters, except ``ctx``.
        positional: The names of the parameters that can be passed by position.
        accepts_kwargs: Whether the handler has ``**kwargs``.
        takes_context: Whether the handler has a ``ctx`` parameter.
        other_annotations: The annotations of ``**kwargs`` and the return value.
        is_wrapped: Whether a decorator's wrapper takes ``**kwargs``, so that it may supply or consume arguments.
    """

    parameters: tuple[Parameter, ...]
    positional: tuple[str, ...]
    accepts_kwargs: bool
    takes_context: bool
    other_annotations: tuple[tuple[str, object], ...] = ()
    is_wrapped: bool = False

    @property
    def names(self) -> list[str]:
        return [parameter.name for parameter in self.parameters]

    @cached_property
    def optional_names(self) -> frozenset[str]:
        return frozenset(parameter.name for parameter in self.parameters if not parameter.is_required)

    def list_extra(self, names: Iterable[str]) -> list[str]:
        """Return the names that ``**kwargs`` receives."""
        named = self.names
        return [name for name in names if name not in named]

    def suggest_name(self, name: str) -> str:
        """Return the next step for a name that is not a parameter."""
        return f"{suggest(name, self.names)} {_CONSUMED_HINT if self.is_wrapped else ''}".strip()

    def find_mismatch(self, arguments: Mapping[str, object]) -> str | None:
        """Describe a missing or unexpected argument. Return ``None`` if there is none."""
        known = 0
        for name, is_required, _, _ in self.parameters:
            if name in arguments:
                known += 1
            elif is_required:
                return f"The required argument {name!r} is missing."
        if known == len(arguments) or self.accepts_kwargs:
            return None
        hint = f" {_CONSUMED_HINT}" if self.is_wrapped else ""
        return f"The handler has no parameter {show_value(min(arguments.keys() - self.names))}.{hint}"


#: The signature of a handler that accepts any keyword arguments.
ANY_ARGUMENTS = HandlerSignature(parameters=(), positional=(), accepts_kwargs=True, takes_context=False)


def read_signature(handler: Callable[..., Any]) -> HandlerSignature:
    """Return a handler's signature, with its annotations evaluated where possible.

    Raises:
        ConfigurationError: The signature can't be inspected, or a parameter can't be passed by keyword.
    """
    try:
        parameters, is_wrapped = find_parameters(handler)
        return_annotation = inspect_signature(handler).return_annotation
    except (TypeError, ValueError) as error:
        raise ConfigurationError(
            f"Could not read the signature of {handler!r}: {error}. Wrap it in a function."
        ) from error
    for parameter in parameters:
        if parameter.kind in (parameter.POSITIONAL_ONLY, parameter.VAR_POSITIONAL):
            raise ConfigurationError(
                f"Parameter {parameter} of {handler.__module__}.{getattr(handler, '__qualname__', handler)} "
                "can't be passed by keyword. Handlers can't have positional-only parameters or *args."
            )
    given = [parameter for parameter in parameters if parameter.name != CONTEXT_ARGUMENT]
    named = [parameter for parameter in given if parameter.kind is not parameter.VAR_KEYWORD]
    return HandlerSignature(
        parameters=tuple(
            Parameter(each.name, True, each.annotation)
            if each.default is each.empty
            else Parameter(each.name, False, each.annotation, each.default)
            for each in named
        ),
        positional=tuple(each.name for each in named if each.kind is not each.KEYWORD_ONLY),
        accepts_kwargs=len(named) < len(given),
        takes_context=len(given) < len(parameters),
        other_annotations=(
            ("return", return_annotation),
            *(("**", each.annotation) for each in given if each.kind is each.VAR_KEYWORD),
        ),
        is_wrapped=is_wrapped,
    )


def bind_arguments(
    job_type: str, signature: HandlerSignature, args: Sequence[object], kwargs: Mapping[str, object]
) -> dict[str, object]:
    """Return the arguments by name, for storage. The handler's defaults are not filled in.

    Raises:
        InvalidArguments: An argument is missing, unknown, repeated, reserved or of the wrong JSON type.
    """
    positional = signature.positional
    if len(args) > len(positional):
        raise InvalidArguments(
            job_type, "", f"Expected at most {counted(len(positional), 'positional argument')}, got {len(args)}."
        )
    bound = dict(zip(positional, args, strict=False)) if args else {}
    for key, value in kwargs.items():
        if type(name := key) is not str and type(name := plain(key)) is not str:
            raise InvalidArguments(job_type, show_value(key), "The name of an argument must be a string.")
        if name in _RESERVED:
            owner = "the job context" if name == CONTEXT_ARGUMENT else "the stored form of arguments"
            raise InvalidArguments(job_type, name, f"This name is reserved for {owner}.")
        if name in bound:
            raise InvalidArguments(job_type, name, "This argument was passed both by position and by keyword.")
        bound[name] = value
    known = 0
    for parameter in signature.parameters:
        if parameter.name in bound:
            known += 1
            _check_argument(job_type, parameter, bound[parameter.name])
        elif parameter.is_required:
            _check_unknown_arguments(job_type, signature, bound)
            raise InvalidArguments(job_type, parameter.name, MISSING)
    if known < len(bound):
        _check_unknown_arguments(job_type, signature, bound)
    if args and signature.is_wrapped:
        check_positions(job_type, signature, len(args), kwargs)
    return bound


def check_positions(job_type: str, signature: HandlerSignature, count: int, keywords: Mapping[str, object]) -> None:
    """Raise ``InvalidArguments`` if a wrapped handler gets ``count`` positional arguments and lacks others."""
    if not all(name in keywords for name in signature.positional[count:]):
        raise InvalidArguments(
            job_type,
            "",
            "The handler's decorator may supply an argument that this call leaves out, which would change the "
            "positions of the others. Pass all arguments by keyword.",
        )


def _check_unknown_arguments(job_type: str, signature: HandlerSignature, bound: Mapping[str, object]) -> None:
    names = signature.names
    for name in bound:
        if name not in names and not signature.accepts_kwargs:
            raise InvalidArguments(job_type, str(name), _describe_unknown_argument(str(name), signature))


def _describe_unknown_argument(name: str, signature: HandlerSignature) -> str:
    if name in OPTION_NAMES:
        return (
            f"The handler has no such parameter. To set the job option, use .using({name}=...).enqueue(...) "
            f"or enqueue(job_type, arguments, {name}=...). {_CONSUMED_HINT if signature.is_wrapped else ''}"
        ).rstrip()
    message = f"The handler has no such parameter. {signature.suggest_name(name)}".rstrip()
    if replacement := find_replacement(name):
        return f"{message} Job options go in .using(...) or @job(...). {replacement}"
    return message


def _check_argument(job_type: str, parameter: Parameter, value: object) -> None:
    if (
        type(value) is not parameter.annotation
        and type(value) is not Encrypted
        and not _matches_annotation(value, parameter.annotation)
    ):
        expected = inspect.formatannotation(parameter.annotation)
        raise InvalidArguments(job_type, parameter.name, f"Expected {expected}, got {type(value).__name__}.")


def _matches_annotation(value: object, annotation: object) -> bool:
    """Return whether a value matches an annotation. Only JSON types are checked here."""
    origin = get_origin(annotation)
    if origin in (Union, types.UnionType):
        return any(_matches_annotation(value, part) for part in get_args(annotation))
    if origin is Literal:
        return value in get_args(annotation)
    kind = type(None) if annotation is None else origin or annotation
    if kind not in _JSON_KINDS or not (type(value) in _JSON_KINDS or is_typed(type(value))):
        return True
    if kind is float:
        return isinstance(value, int | float) and not isinstance(value, bool)
    if kind is int:
        return isinstance(value, int) and not isinstance(value, bool)
    return isinstance(value, kind)
