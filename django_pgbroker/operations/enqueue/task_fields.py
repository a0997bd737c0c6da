"""Describe the arguments of a Celery task as form fields, and write the entered values back into its message."""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import date, datetime, time
from decimal import Decimal
from inspect import Parameter
from typing import Any, Self
from uuid import UUID

from django_pgbroker.domain.celery_arguments import Body, decode_body, load_json
from django_pgbroker.domain.celery_credentials import write_json
from django_pgbroker.domain.credentials import is_credential_name, is_redacted
from django_pgbroker.domain.errors import InvalidArguments, InvalidPayload
from django_pgbroker.domain.payload import MAX_PAYLOAD_BYTES
from django_pgbroker.domain.redaction import REDACTED
from django_pgbroker.domain.typed.serialization import encode
from django_pgbroker.lazy import lazy_function
from django_pgbroker.operations.enqueue.argument_fields import (
    OTHER_ARGUMENTS,
    ArgumentField,
    choose_kind,
    omit_longest,
    read_argument,
    read_arguments,
)
from django_pgbroker.registry import JobType
from django_pgbroker.runtime.hidden_arguments import hide_arguments

_describe_task = lazy_function("django_pgbroker.contrib.celery.parameters.describe_task")
_write_call = lazy_function("django_pgbroker.contrib.celery.manual.write_call")

#: The types that get a field of their own kind. Celery doesn't convert arguments, so any other value is JSON.
_TEXTS = (str, Decimal, UUID, datetime, date, time)
_TYPES = {kind.__name__: kind for kind in (*_TEXTS, int, float, bool)}

_MISSING: Any = object()


class TaskFields:
    """The fields of one call. Values are in the form of kombu's JSON, and hidden ones are ``REDACTED``.

    ``original`` has the hidden values too. Only their types are used.
    """

    def __init__(
        self,
        job_type: JobType,
        args: list[Any],
        kwargs: dict[str, Any],
        stored: Any = None,
        original: Body | None = None,
    ) -> None:
        self._job_type, self._stored = job_type.name, stored
        parameters: list[Parameter] = _describe_task(job_type.name)
        self._named = {
            each.name: each for each in parameters if each.kind not in (each.VAR_POSITIONAL, each.VAR_KEYWORD)
        }
        names = [each.name for each in parameters if each.kind <= each.POSITIONAL_OR_KEYWORD]
        self._positions = [
            names[i] if i < len(names) and names[i] not in kwargs else f"args[{i}]" for i in range(len(args))
        ]
        values = dict(zip(self._positions, args, strict=True)) | {
            name: value for name, value in kwargs.items() if name.isidentifier()
        }
        originals = dict(zip(self._positions, original.args, strict=False)) | original.kwargs if original else {}
        self._positions += [each.name for each in parameters[len(args) :] if each.kind is each.POSITIONAL_ONLY]
        fields = [
            self._make_field(name, values.get(name, _MISSING), originals.get(name)) for name in values | self._named
        ]
        others = {name: value for name, value in kwargs.items() if not name.isidentifier()}
        if others or any(each.kind is each.VAR_KEYWORD for each in parameters):
            field = self._make_field(OTHER_ARGUMENTS, others or _MISSING)
            fields.append(replace(field, hint="Additional keyword arguments as a JSON object."))
        self.fields = omit_longest(fields)

    @classmethod
    def of_message(cls, job_type: JobType, stored: Mapping[str, Any]) -> Self | None:
        """Return ``None`` if the body isn't plain JSON."""
        shown = hide_arguments(stored, job_type.sensitive)
        with suppress(InvalidPayload, LookupError, TypeError, ValueError, AttributeError, RecursionError):
            decode_body(json.loads(shown["envelope"]), shown["body"])
            args, kwargs, _ = json.loads(shown["body"])
            original = decode_body(json.loads(shown["envelope"]), stored["body"])
            return cls(job_type, args or [], kwargs or {}, shown, original)
        return None

    def write_edit(self, texts: Mapping[str, str]) -> dict[str, Any]:
        """Return the arguments for ``edit_job()`` or ``clone_job()``, or raise a ``PgbrokerError``."""
        args, kwargs = self._read(texts)
        old_args, old_kwargs, embedded = json.loads(self._stored["body"])
        is_same = json.dumps([args, kwargs]) == json.dumps([old_args or [], old_kwargs or {}])
        return {**self._stored, **({} if is_same else {"body": json.dumps([args, kwargs, embedded])})}

    def write_new(self, texts: Mapping[str, str]) -> tuple[dict[str, Any], dict[str, Any]]:
        """Return the arguments of a new job, and the options that Celery's routes give it."""
        job: tuple[dict[str, Any], dict[str, Any]] = _write_call(
            self._job_type, *load_json(json.dumps(self._read(texts)))
        )
        return job

    def _read(self, texts: Mapping[str, str]) -> tuple[list[Any], dict[str, Any]]:
        values: dict[str, Any] = {}
        for field in self.fields:
            text = texts.get(field.name, "").replace("\r\n", "\n")
            if text != field.initial:
                values |= _to_json(read_arguments((field,), {field.name: text}))
            else:
                values |= field.stored if field.name == OTHER_ARGUMENTS else {field.name: field.stored}
        return [values.pop(name) for name in self._positions if name in values], values

    def _make_field(self, name: str, value: Any, original: object = None) -> ArgumentField:
        parameter = self._named.get(name)
        annotation = _find_type(parameter.annotation) if parameter else Any
        is_required = name in self._positions or (parameter is not None and parameter.default is parameter.empty)

        def make(annotation: Any, **options: Any) -> ArgumentField:
            kind, hint, _ = choose_kind(annotation)
            field = ArgumentField(self._job_type, name, kind, is_required, hint, annotation=annotation, **options)
            return replace(field, is_naive=isinstance(original, datetime) and original.tzinfo is None)

        if value is _MISSING:
            return make(annotation, is_sensitive=is_credential_name(name))
        if is_redacted(value):
            own_type = type(original) if type(original) in _TEXTS else annotation
            return make(own_type, is_sensitive=True, keeps_secret=True, stored=REDACTED)
        if type(loaded := load_json(json.dumps(value))) in (*_TEXTS, annotation):
            text = json.dumps(loaded) if isinstance(loaded, bool) else str(loaded)
            field = make(type(loaded), initial=text, stored=value)
            with suppress(InvalidArguments):
                if text and text.isprintable() and read_argument(field, text) is not None:
                    return field
        text = json.dumps(value, ensure_ascii=False, indent=2 if isinstance(value, dict | list) and value else None)
        return make(Any, initial=text.encode(errors="backslashreplace").decode(), stored=value)


def _find_type(annotation: Any) -> Any:
    """A module with postponed annotations has their names."""
    return next((kind for name, kind in _TYPES.items() if annotation in (name, kind)), Any)


def _to_json(values: dict[str, Any]) -> dict[str, Any]:
    encode(values, "arguments", MAX_PAYLOAD_BYTES)  # Refuse what no job can have, such as NaN or deep nesting.
    return dict(json.loads(write_json(values)))
