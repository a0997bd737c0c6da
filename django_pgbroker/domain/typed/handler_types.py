"""The annotated types of one handler, and the upcasters for its older argument formats."""

import inspect
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import cached_property, partial
from typing import Any

from django_pgbroker.domain.arguments import Encrypted, HandlerSignature
from django_pgbroker.domain.errors import ConfigurationError, InvalidPayload, show_value
from django_pgbroker.domain.payload import member_path
from django_pgbroker.domain.typed.annotations import KnownClasses, evaluate, has_types
from django_pgbroker.domain.typed.conversion import Entered, Mismatch, convert, matches
from django_pgbroker.domain.typed.serialization import decode

type Upcaster = Callable[[dict[str, Any]], Mapping[str, Any]]


class HandlerTypes:
    """Check and convert a handler's arguments according to its annotations.

    Annotations are evaluated on first use, so they can name classes that are defined after the handler.
    """

    def __init__(
        self, handler: Callable[..., Any], signature: HandlerSignature, version: int, upcasters: Mapping[int, Upcaster]
    ) -> None:
        _check_upcasters(upcasters, version)
        self._owner = inspect.unwrap(handler.func if isinstance(handler, partial) else handler)
        self._signature = signature
        self._upcasters = sorted(upcasters.items())
        self.classes = KnownClasses(lambda: self.hints().values())

    def hints(self) -> dict[str, Any]:
        """Return the annotations by parameter name, and those for ``"**"`` and ``"return"``."""
        annotations = {each.name: each.annotation for each in self._signature.parameters}
        return evaluate(annotations | dict(self._signature.other_annotations), self._owner)

    @cached_property
    def argument_hints(self) -> dict[str, Any]:
        """Like ``hints()``, but evaluated once, and ``Any`` where there is no annotation."""
        return {name: Any if hint is inspect.Parameter.empty else hint for name, hint in self.hints().items()}

    @cached_property
    def typed_parameters(self) -> dict[str, Any]:
        """The annotations of the parameters that contain a type that JSON lacks."""
        hints = self.hints()
        return {name: hints[name] for name in self._signature.names if has_types(hints[name])}

    def find_mismatches(self, arguments: Mapping[str, object]) -> Iterator[str]:
        """Describe each argument that will not arrive as its annotated type."""
        for name, hint in self.typed_parameters.items():
            value = arguments.get(name)
            if type(value) is hint or value is None or type(value) is Encrypted:
                continue
            with suppress(RecursionError):  # Encoding reports a value that contains itself.
                if not matches(value, hint):
                    yield (
                        f"Argument {name!r} is annotated as {inspect.formatannotation(hint)}, but the handler will "
                        f"receive the {type(value).__name__} that was passed, without conversion."
                    )

    def convert_entered(self, name: str, value: object, entered: Entered) -> object:
        """Return an argument that was given as JSON as its annotated type. Raises ``ValueError`` if it is invalid."""
        if type(value) is Encrypted:
            return value
        parameter = next((each for each in self._signature.parameters if each.name == name), None)
        if entered.in_depth:
            is_default = parameter is not None and not parameter.is_required and value is parameter.default
            hint = self.argument_hints.get(name if parameter else "**", Any)
            return value if is_default else convert(value, hint, entered)
        hint = self.typed_parameters.get(name) if parameter else self._typed_keywords
        return value if hint is None or value is None else convert(value, hint, entered)

    @cached_property
    def _typed_keywords(self) -> Any:
        hint = self.hints().get("**")
        return hint if has_types(hint) else None

    def restore(self, stored: Mapping[str, Any], version: int | None = None, *, lenient: bool = False) -> Any:
        """Return the handler's arguments for their stored form, upcast from ``version`` if it is given.

        With ``lenient``, a value that doesn't fit its type stays plain instead of raising ``InvalidPayload``.
        """
        steps = [step for step in self._upcasters if version is not None and step[0] >= version]
        arguments = decode(dict(stored), "arguments", self.classes, lenient=lenient or bool(steps))
        if not steps:
            return arguments
        for source, upcaster in steps:
            upcast: object = upcaster(arguments)
            if not isinstance(upcast, Mapping):
                raise InvalidPayload(
                    "arguments", f"The upcaster for version {source} must return a dict, got {show_value(upcast)}."
                )
            arguments = dict(upcast)
        for name, hint in self.typed_parameters.items():
            try:
                if arguments.get(name) is not None:
                    arguments[name] = convert(arguments[name], hint)
            except Mismatch as error:
                if not lenient:
                    raise InvalidPayload(member_path("arguments", name), f"{error}. Fix the upcaster.") from error
        return arguments


def _check_upcasters(upcasters: object, version: int) -> None:
    if not isinstance(upcasters, Mapping):
        raise ConfigurationError(
            f"upcasters must map old versions to functions, such as {{1: add_currency}}, got {show_value(upcasters)}."
        )
    for source, upcaster in upcasters.items():
        if not isinstance(source, int) or not 1 <= source < version:
            raise ConfigurationError(
                f"upcasters has the key {show_value(source)}, but the job type has version={version}. Each key is the "
                "older version that its function converts from. Change the key or raise version."
            )
        if not callable(upcaster) or inspect.iscoroutinefunction(upcaster):
            raise ConfigurationError(f"upcasters[{source}] must be a sync function, got {show_value(upcaster)}.")
