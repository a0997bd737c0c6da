"""Templates such as ``"account:{account_id}"`` that build a key from a job's arguments."""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from string import Formatter
from typing import Self

from django_pgbroker.domain.arguments import HandlerSignature
from django_pgbroker.domain.errors import ConfigurationError, InvalidOption, InvalidPayload, show_value
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.options import read_required_text
from django_pgbroker.domain.typed.encoding import for_key, without_types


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
            if name not in signature.names and not signature.is_open:
                raise ConfigurationError(
                    f"{option}={self.text!r} refers to {name!r}, which is not an argument of the handler. "
                    f"{suggest(name, signature.names)}".rstrip()
                )

    def defaults(self, signature: HandlerSignature) -> dict[str, object]:
        """Return the stored form of the handler's defaults for the names in the template, if they have one."""
        found = {}
        for each in signature.parameters:
            if each.name in self.names and each.default is not None:
                with suppress(InvalidPayload):
                    found[each.name] = without_types(each.default)
        return found

    def render(self, arguments: Mapping[str, object], signature: HandlerSignature) -> str:
        """Return the key of a job. As in SQL, ``7`` and ``"7"`` give the same key, and ``None`` is empty."""
        storable = self.defaults(signature)
        values = {each.name: each.default for each in signature.parameters if each.name in storable} | dict(arguments)
        return self.pattern % tuple(_write(values.get(name)) for name in self.names)


def _write(value: object) -> str:
    value = value if type(value) in (str, int) else for_key(value)
    if value is None or isinstance(value, str):
        return value or ""
    return json.dumps(value, ensure_ascii=False, sort_keys=True, default=for_key)
