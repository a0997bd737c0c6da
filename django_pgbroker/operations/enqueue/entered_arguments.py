"""Read the JSON arguments that come from a request, a command or a form. All of them follow the same rules."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.credentials import is_redacted, write_path
from django_pgbroker.domain.errors import (
    ArgumentTypeWarning,
    InvalidArguments,
    InvalidPayload,
    PayloadTooLarge,
    warn_caller,
)
from django_pgbroker.domain.payload import MAX_DEPTH, TYPES_KEY
from django_pgbroker.domain.sensitive import hiding_invalid, read_encrypted
from django_pgbroker.domain.typed.serialization import without_types
from django_pgbroker.registry import JobType
from django_pgbroker.runtime.hidden_arguments import find_hidden, find_secrets_in
from django_pgbroker.runtime.payloads import explain_size_limit, find_size_limit
from django_pgbroker.runtime.redaction import redacting


def read_entered(
    job_type: JobType,
    given: Mapping[str, Any],
    *,
    allow_stored_form: bool = True,
    load_former: Callable[[], Iterable[Mapping[str, Any]]] = tuple,
    warn: bool = True,
    source: str | None = None,
) -> dict[str, object]:
    """Return arguments as their annotated types, after checking every value inside them.

    Args:
        allow_stored_form: Whether to accept class names and ciphertext. An argument whose type is named is not checked
            in depth, so the stored form can express whatever ``enqueue()`` accepts.
        load_former: Returns the arguments that are being edited. An unchanged one is not checked in depth either.
        source: The action's origin. Unless it is a command or the admin, what only fails the check in depth is a
            warning, because ``enqueue()`` accepts it.

    Raises:
        InvalidArguments: An argument is missing, unknown or of the wrong type.
        InvalidPayload: The arguments are too large or too deeply nested, or their stored form is invalid.
    """
    with redacting(find_secrets_in(given, job_type.sensitive)):  # An error quotes the invalid value.
        return _read(job_type, given, allow_stored_form, load_former, warn=warn, source=source)


def _read(
    job_type: JobType,
    given: Mapping[str, Any],
    allow_stored_form: bool,
    load_former: Callable[[], Iterable[Mapping[str, Any]]],
    *,
    warn: bool,
    source: str | None,
) -> dict[str, object]:
    values = read_encrypted(given, job_type.sensitive) if allow_stored_form else given
    named = values.get(TYPES_KEY) if allow_stored_form else None
    _check_size(job_type, {name: value for name, value in values.items() if name != TYPES_KEY or named is None})
    if allow_stored_form:
        for path, value in find_hidden(given):
            if is_redacted(value):
                raise InvalidPayload(
                    f"arguments.{write_path(path)}", "There is no stored value to keep. Enter the value."
                )
        with hiding_invalid(job_type.sensitive):
            values = job_type.types.restore(values)
        if not isinstance(values, dict):
            raise InvalidPayload("arguments", f"{TYPES_KEY!r} must be an object that maps arguments to their types.")
    converted = {}
    mismatches: list[InvalidArguments] = []
    for name, value in values.items():
        try:
            converted[name] = job_type.convert(name, value, in_depth=not (isinstance(named, dict) and name in named))
        except InvalidArguments as error:
            is_unchanged = any(name in each and _is_same(each[name], value) for each in load_former())
            if not is_unchanged and source in (None, "command", "ui"):
                raise
            converted[name] = job_type.convert(name, value)
            mismatches += [] if is_unchanged else [error]
    bound = job_type.bind((), converted, warn=warn)
    for mismatch in mismatches:
        warn_caller(f"{mismatch} Convert the value or change the annotation.", ArgumentTypeWarning)
    return bound


def _is_same(former: object, value: object) -> bool:
    try:
        return bool(without_types(former) == without_types(value))
    except InvalidPayload:
        return False


def _check_size(job_type: JobType, arguments: dict[str, Any]) -> None:
    """Refuse arguments that can't fit, before any is converted. The size is a lower bound, and encoding is exact."""
    settings = get_settings()
    limit = max(find_size_limit(settings), job_type.payload_limit_bytes)
    size = 0
    pending: list[tuple[Any, int]] = [(arguments, 1)]
    while pending:
        container, depth = pending.pop()
        if depth > MAX_DEPTH:
            raise InvalidPayload("arguments", f"The value is nested more than {MAX_DEPTH} levels deep. Flatten it.")
        size += 2 * len(container)
        parts = () if size > limit else (*container, *container.values()) if type(container) is dict else container
        for part in parts:
            if type(part) is str:
                size += len(part) + 1
            elif type(part) in (dict, list):
                pending.append((part, depth + 1))
        if size > limit:
            hint = f"The JSON exceeds the limit of {limit:,} bytes. Store the data elsewhere and pass a reference."
            raise explain_size_limit(PayloadTooLarge("arguments", hint), settings)
