"""Describe a job type's arguments as form fields, and convert the entered text back to arguments."""

import json
import types
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from dataclasses import field as dataclass_field
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, EnumType
from itertools import accumulate
from typing import Any, Literal, Union
from uuid import UUID

from django.conf import settings
from django.utils import timezone

from django_pgbroker.domain.arguments import MISSING, Parameter
from django_pgbroker.domain.credentials import has_credentials, hide_credentials, is_redacted, keep_credentials
from django_pgbroker.domain.errors import InvalidArguments, InvalidPayload
from django_pgbroker.domain.payload import count_bytes, read_json
from django_pgbroker.domain.redaction import REDACTED
from django_pgbroker.domain.sensitive import is_credential_parameter
from django_pgbroker.domain.typed.annotations import KnownClasses, split
from django_pgbroker.domain.typed.conversion import Entered, Mismatch, convert
from django_pgbroker.domain.typed.serialization import decode, encode, without_types
from django_pgbroker.domain.typed.supported_types import is_pydantic, is_record
from django_pgbroker.registry import JobType
from django_pgbroker.runtime.hidden_arguments import find_secrets_in, hide_arguments
from django_pgbroker.runtime.redaction import redacting

#: The name of the field for a handler's ``**kwargs``. No parameter can have this name.
OTHER_ARGUMENTS = "other arguments"

#: A form leaves out the longest arguments until the rest fit. A browser can triple the size, and Django accepts 2.5 MB.
MAX_FORM_BYTES = 250_000

_NO_CLASSES = KnownClasses(tuple)


class FieldKind(Enum):
    """The kind of input for an argument."""

    TEXT = "text"
    INTEGER = "whole number"
    NUMBER = "number"
    FLAG = "yes or no"
    CHOICE = "choice"
    JSON = "JSON"


@dataclass(frozen=True)
class ArgumentField:
    """The form field for one argument.

    Attributes:
        job_type: The job type's name, for error messages.
        name: The argument's name, or ``OTHER_ARGUMENTS``.
        is_required: Whether the handler has no default for the argument.
        hint: The help text.
        choices: The values of a ``CHOICE`` field.
        initial: The initial text, or ``None`` for an empty field.
        annotation: The type that the input is converted to.
        classes: The classes that JSON input in the stored form may name.
        keeps_initial: Whether the initial value stays unconverted unless it is edited.
        is_sensitive: Whether the value must never be displayed.
        keeps_secret: Whether an empty field keeps the stored sensitive value.
        former: The stored JSON, if ``initial`` hides credentials in it.
        stored: The stored value.
        omitted_bytes: The size of the stored value if it is too large to show. An empty field then keeps it.
        is_naive: Whether a datetime that is entered without an offset stays naive.
    """

    job_type: str
    name: str
    kind: FieldKind
    is_required: bool
    hint: str = ""
    choices: tuple[Any, ...] = ()
    initial: str | None = None
    annotation: Any = Any
    classes: KnownClasses = _NO_CLASSES
    keeps_initial: bool = False
    is_sensitive: bool = False
    keeps_secret: bool = False
    former: Any = dataclass_field(default=None, repr=False)
    stored: Any = dataclass_field(default=None, repr=False)
    omitted_bytes: int = 0
    is_naive: bool = False


def list_fields(job_type: JobType, stored: Mapping[str, Any] | None = None) -> tuple[ArgumentField, ...]:
    """Return the fields for a job type's arguments, filled with ``stored`` or else with the handler's defaults.

    No stored value is lost. A value that would not round-trip through its field is shown as JSON, and an argument that
    the handler doesn't accept goes into ``OTHER_ARGUMENTS``.
    """
    unnamed = sorted({*job_type.sensitive} - {*job_type.signature.names})
    parameters = [*job_type.signature.parameters, *(Parameter(name, False, Any) for name in unnamed)]
    if stored is None:
        fields = [_with_default(_build_field(job_type, each), each.default) for each in parameters]
        stored = {}
    else:
        fields = [_build_field(job_type, each) for each in parameters]
    shown = hide_arguments(stored)
    filled = [
        _with_stored_value(field, stored[field.name], shown[field.name], is_declared=field.name in job_type.sensitive)
        if field.name in stored
        else field
        for field in fields
    ]
    others = {name: value for name, value in stored.items() if name not in (*job_type.signature.names, *unnamed)}
    if others or job_type.signature.accepts_kwargs:
        hint = "Additional arguments as a JSON object."
        field = ArgumentField(
            job_type.name, OTHER_ARGUMENTS, FieldKind.JSON, is_required=False, hint=hint, classes=job_type.types.classes
        )
        filled.append((_omit_if_large(field, others) or _with_json(field, others)) if others else field)
    return omit_longest(list(map(_without_credentials, filled)))


def _omit_if_large(field: ArgumentField, value: Any) -> ArgumentField | None:
    """Decide before the value is formatted, searched for credentials and read back."""
    with suppress(InvalidPayload):
        if (size := count_bytes(encode(value, "value"))) > MAX_FORM_BYTES:
            return replace(field, stored=value, omitted_bytes=size)
    return None


def omit_longest(fields: list[ArgumentField]) -> tuple[ArgumentField, ...]:
    sizes = sorted((len((each.initial or "").encode()), each.name) for each in fields)
    totals = accumulate(size for size, _ in sizes)
    omitted = {name: size for (size, name), total in zip(sizes, totals, strict=True) if total > MAX_FORM_BYTES}
    return tuple(
        replace(each, initial=None, omitted_bytes=omitted[each.name]) if each.name in omitted else each
        for each in fields
    )


def _with_json(field: ArgumentField, value: Any) -> ArgumentField:
    return replace(field, initial=_write_stored(value), stored=value)


def _without_credentials(field: ArgumentField) -> ArgumentField:
    if (
        field.kind is not FieldKind.JSON
        or not field.initial
        or not has_credentials(former := json.loads(field.initial))
    ):
        return field
    return replace(field, initial=_write_json(hide_credentials(former)), former=former)


def read_arguments(fields: tuple[ArgumentField, ...], texts: Mapping[str, str]) -> dict[str, Any]:
    """Convert the text of each field, given by name, to arguments. Empty fields are left out.

    Raises:
        InvalidArguments: A text is invalid. The exception's ``argument`` is the name of the field.
    """
    return dict(_read_each(fields, texts))


def read_argument(field: ArgumentField, text: str) -> Any:
    """Convert the non-empty text of one field to a value, or raise ``InvalidArguments``."""
    with redacting(find_secrets_in(field.former)):  # An error quotes the invalid value.
        return _read_argument(field, text)


def _read_argument(field: ArgumentField, text: str) -> Any:
    try:
        value = _parse(field, text)
    except InvalidPayload as error:
        raise InvalidArguments(
            field.job_type, field.name, "Enter a valid value." if field.is_sensitive else error.hint
        ) from None
    except json.JSONDecodeError as error:
        raise InvalidArguments(field.job_type, field.name, f"Enter valid JSON ({error}).") from None
    except (LookupError, ValueError, RecursionError):
        raise InvalidArguments(field.job_type, field.name, _INVALID[field.kind]) from None
    if field.keeps_initial and _write_stored(value) == (
        field.initial if field.former is None else _write_json(field.former)
    ):
        return value
    is_local = settings.USE_TZ and not field.is_naive
    entered = Entered(timezone.get_current_timezone() if is_local else None, in_depth=True)
    try:
        value = convert(value, field.annotation, entered)
    except Mismatch as error:
        reason = (
            "Enter a valid value."
            if field.kind is FieldKind.TEXT or field.is_sensitive
            else f"Enter a valid value. {error.locate(field.name)}"
        )
        raise InvalidArguments(field.job_type, field.name, reason) from None
    is_local_time = isinstance(value, datetime) and is_local and timezone.is_naive(value)
    return timezone.make_aware(value) if is_local_time else value


def choice_text(choice: Any) -> str:
    """Return the text that a form submits for a choice."""
    return choice if isinstance(choice, str) else _write_json(choice)


def _read_each(fields: tuple[ArgumentField, ...], texts: Mapping[str, str]) -> Iterator[tuple[str, Any]]:
    for field in fields:
        text = texts.get(field.name, "")
        if not text and not field.omitted_bytes:
            if field.keeps_secret:
                yield field.name, REDACTED
            elif field.is_required:
                raise InvalidArguments(field.job_type, field.name, MISSING)
            continue
        value = read_argument(field, text) if text else field.stored
        if field.name != OTHER_ARGUMENTS:
            yield field.name, value
        elif isinstance(value, dict):
            yield from value.items()
        else:
            raise InvalidArguments(field.job_type, field.name, "Enter a JSON object.")


def _build_field(job_type: JobType, parameter: Parameter) -> ArgumentField:
    typed = job_type.types.typed_parameters.get(parameter.name)
    kind, hint, choices = choose_kind(typed or parameter.annotation)
    return ArgumentField(
        job_type.name,
        parameter.name,
        kind,
        parameter.is_required,
        hint,
        choices,
        None,
        typed or Any,
        job_type.types.classes,
        is_sensitive=parameter.name in job_type.sensitive or is_credential_parameter(parameter),
    )


def choose_kind(annotation: Any) -> tuple[FieldKind, str, tuple[Any, ...]]:
    origin, parts = split(annotation)
    choices = tuple(origin) if isinstance(origin, EnumType) else parts
    if origin in (Union, types.UnionType):
        members = [part for part in parts if part is not type(None)]
        return choose_kind(members[0]) if len(members) == 1 else (FieldKind.JSON, "JSON.", ())
    if origin is Literal or isinstance(origin, EnumType):
        with suppress(InvalidPayload):
            return FieldKind.CHOICE, "", tuple(map(without_types, choices))
    if origin in _BY_ANNOTATION:
        return *_BY_ANNOTATION[origin], ()
    if isinstance(origin, type) and (is_record(origin) or is_pydantic(origin)):
        return FieldKind.JSON, f"A JSON object with the fields of {origin.__name__}.", ()
    return (
        FieldKind.JSON,
        _JSON_HINTS.get(origin, 'JSON. Put strings in double quotes, such as "text".'),
        (),
    )


def _with_default(field: ArgumentField, default: Any) -> ArgumentField:
    """Use the handler's default as the initial value, if it round-trips through the field."""
    text = None if default is None or field.is_sensitive else _write(field, default)
    is_shown = text is not None and _round_trips(field, text, default)
    return replace(field, initial=text, stored=default) if is_shown else field


def _with_stored_value(field: ArgumentField, value: Any, shown: Any, *, is_declared: bool) -> ArgumentField:
    if is_declared or (is_redacted(shown) and shown is not value) or (field.is_sensitive and value is None):
        return replace(field, is_sensitive=True, keeps_secret=True)
    field = replace(field, is_sensitive=False)
    value = shown if isinstance(shown, str) else value  # The JSON text of a Celery task, without its hidden values.
    as_json = replace(field, kind=FieldKind.JSON, hint="JSON.", keeps_initial=True)
    if field.kind is FieldKind.JSON and (omitted := _omit_if_large(as_json, value)):
        return omitted
    text = _write(field, value)
    if text is not None and _round_trips(field, text, value):
        return replace(field, initial=text, stored=value)
    return _with_json(as_json, value)


def _write(field: ArgumentField, value: Any) -> str | None:
    try:
        value = without_types(value)
    except InvalidPayload:
        return None
    if field.kind is FieldKind.TEXT:
        # A single-line input would drop line breaks, and a textarea would change them.
        return value if isinstance(value, str) and value.isprintable() else None
    return choice_text(value) if field.kind is FieldKind.CHOICE else _write_json(value)


def _round_trips(field: ArgumentField, text: str, value: Any) -> bool:
    try:
        read = read_argument(field, text) if text else None
    except InvalidArguments:
        return False
    return _write_stored(read) == _write_stored(value)


def _write_stored(value: Any) -> str:
    with suppress(InvalidPayload):  # SQL can store JSON that enqueue() rejects.
        value = json.loads(encode(value, "value"))
    return _write_json(value)


def _write_json(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False, indent=2 if isinstance(value, dict | list) and value else None)


def _parse(field: ArgumentField, text: str) -> Any:
    match field.kind:
        case FieldKind.TEXT:
            return text
        case FieldKind.INTEGER:
            return int(text)
        case FieldKind.NUMBER:
            return float(text)
        case FieldKind.FLAG:
            return {"true": True, "false": False}[text]
        case FieldKind.CHOICE:
            return {choice_text(choice): choice for choice in field.choices}[text]
        case FieldKind.JSON:
            return decode(keep_credentials(read_json(text), field.former), "value", field.classes)


_INVALID = {
    FieldKind.TEXT: "Enter a string.",
    FieldKind.INTEGER: "Enter an integer.",
    FieldKind.NUMBER: "Enter a number.",
    FieldKind.FLAG: "Select yes or no.",
    FieldKind.CHOICE: "Select a valid choice.",
    FieldKind.JSON: "Enter valid JSON.",
}

_BY_ANNOTATION: dict[Any, tuple[FieldKind, str]] = {
    str: (FieldKind.TEXT, ""),
    int: (FieldKind.INTEGER, "An integer."),
    float: (FieldKind.NUMBER, "A number."),
    bool: (FieldKind.FLAG, ""),
    timedelta: (FieldKind.TEXT, "A duration in seconds, such as 90 or PT90S."),
    datetime: (FieldKind.TEXT, "A date and time, such as 2027-01-31T08:30:00+00:00."),
    date: (FieldKind.TEXT, "A date, such as 2027-01-31."),
    time: (FieldKind.TEXT, "A time, such as 08:30."),
    Decimal: (FieldKind.TEXT, "A decimal, such as 19.90."),
    UUID: (FieldKind.TEXT, "A UUID."),
}

_JSON_HINTS: dict[Any, str] = {
    list: "A JSON list, such as [1, 2].",
    tuple: "A JSON list, such as [1, 2].",
    dict: 'A JSON object, such as {"key": 1}.',
}
