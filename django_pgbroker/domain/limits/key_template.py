"""Templates such as ``"account:{account_id}"`` that build a key from a job's arguments."""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from string import Formatter
from typing import Any, Self

from django_pgbroker.domain.arguments import HandlerSignature
from django_pgbroker.domain.errors import ConfigurationError, InvalidOption, InvalidPayload, show_value
from django_pgbroker.domain.typed.identity import Distinguish, identify, write_identity
from django_pgbroker.domain.typed.serialization import without_types
from django_pgbroker.domain.typed.supported_types import dump_record, is_record
from django_pgbroker.domain.validation import read_required_text


@dataclass(frozen=True)
class KeyTemplate:
    """A parsed template. ``pattern`` has a ``%s`` for each of ``names``, for Python's ``%`` and SQL's ``format()``."""

    text: str
    pattern: str
    names: tuple[str, ...]

    @classmethod
    def parse(cls, option: str, text: object) -> Self:
        """Parse the value of ``option``. Raises ``ConfigurationError`` unless every field is a plain name."""
        try:
            text = read_required_text(option, text)
            parts = list(Formatter().parse(text))
        except InvalidOption as error:
            raise ConfigurationError(f'{error} Use a template such as "{{account_id}}".') from None
        except ValueError:
            raise ConfigurationError(f"{option} has unbalanced braces: {show_value(text)}.") from None
        pattern, names = "", []
        for literal, name, format_spec, conversion in parts:
            pattern += literal.replace("%", "%%")
            if name is None:
                continue
            if not name.isidentifier() or format_spec or conversion:
                raise ConfigurationError(
                    f'{option} can only contain argument names in braces, such as "{{account_id}}", got {text!r}.'
                )
            pattern += "%s"
            names.append(name)
        return cls(text, pattern, tuple(names))

    def check(self, option: str, signature: HandlerSignature) -> None:
        """Raise ``ConfigurationError`` if the template names something that is not an argument of the handler."""
        if self.text in signature.names:
            raise ConfigurationError(
                f"{option}={self.text!r} would give every job the same key. To use the argument's value, write "
                f'"{{{self.text}}}".'
            )
        for name in self.names:
            if name not in signature.names and not signature.accepts_kwargs:
                raise ConfigurationError(
                    f"{option}={self.text!r} refers to {name!r}, which is not an argument of the handler. "
                    f"{signature.suggest_name(name)}".rstrip()
                )

    def defaults(self, signature: HandlerSignature) -> dict[str, object]:
        """Return the stored form of the handler's defaults for the names in the template, if they have one."""
        found = {}
        for each in signature.parameters:
            if each.name in self.names and each.default is not None:
                with suppress(InvalidPayload):
                    stored = without_types(each.default)
                    # SQL only normalizes a string that has a stored type, and a default has none.
                    found[each.name] = identify(each.default) if isinstance(stored, str) else stored
        return found

    def list_values(self, arguments: Mapping[str, object], signature: HandlerSignature) -> list[object]:
        """Return the argument or the default for each of ``names``."""
        storable = self.defaults(signature)
        values = {each.name: each.default for each in signature.parameters if each.name in storable} | dict(arguments)
        return [values.get(name) for name in self.names]

    def render(self, arguments: Mapping[str, object], signature: HandlerSignature) -> str:
        """Return the key of a job. As in SQL, ``7`` and ``"7"`` give the same key, and ``None`` is empty."""
        return self.pattern % tuple(map(_write, self.list_values(arguments, signature)))

    def render_distinct(
        self, arguments: Mapping[str, object], signature: HandlerSignature, hints: Mapping[str, Any]
    ) -> str:
        """Like ``render()``, but distinguish classes, ``""`` from ``None``, and the boundaries between values."""
        values = self.list_values(arguments, signature)
        parts = list(map(_write, values))
        marks = [_mark(value, hints.get(name, Any)) for name, value in zip(self.names, values, strict=True)]
        separators = (self.pattern % (("\0",) * len(parts))).split("\0")[1:-1]
        if any(marks) or any(separator[:1] in part for separator, part in zip(separators, parts, strict=False)):
            return f"\0{write_identity([self.pattern, parts, marks])}"
        return self.pattern % tuple(parts)


def _write(value: object) -> str:
    data = identify(dump_record(value) if is_record(type(value)) else value)
    if data is None or isinstance(data, str):
        return data or ""
    return json.dumps(data, ensure_ascii=False, sort_keys=True)


def _mark(value: object, hint: Any) -> object:
    """Return the classes of a value, which its text leaves out."""
    typed = identify(value, hint, Distinguish.CLASSES)
    return [typed] if value == "" or typed != identify(value) else None
