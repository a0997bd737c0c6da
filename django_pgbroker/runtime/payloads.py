"""Write and read a job's arguments, which are in the database or, if they are too large, in ``PAYLOAD_STORAGE``."""

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from django.core.files.storage import Storage, storages

from django_pgbroker.conf import Settings, get_settings
from django_pgbroker.domain.errors import ConfigurationError, InvalidPayload, PayloadTooLarge, show_value
from django_pgbroker.domain.payload import FILE_KEY, LARGEST_PAYLOAD_BYTES, TYPES_KEY
from django_pgbroker.domain.typed.encoding import encode
from django_pgbroker.registry import JobType

#: ``store/sql/name_payload_file.sql`` builds these names.
FILE_NAME = re.compile(r"pgbroker/[0-9a-f]+/(?P<job>\d{1,18})-(?P<transaction>\d{1,18})-\w+\.json")


def dump_arguments(job_type: JobType, arguments: Mapping[str, object], settings: Settings) -> str:
    """Return bound arguments as JSON text. It exceeds ``PAYLOAD_LIMIT_BYTES`` only if it can go to a storage."""
    limit = LARGEST_PAYLOAD_BYTES if settings.payload_storage else settings.payload_limit_bytes
    try:
        return encode(
            arguments if type(arguments) is dict else dict(arguments), "arguments", limit, job_type.types.classes
        )
    except PayloadTooLarge as error:
        if settings.payload_storage:
            raise
        raise PayloadTooLarge(error.path, f"{error.hint} To do that automatically, set PAYLOAD_STORAGE.") from None


def load_arguments(job_type: JobType, text: str, version: int | None, *, lenient: bool = False) -> dict[str, Any]:
    """Return the arguments as the handler receives them. ``version=None`` skips the upcasters."""
    arguments: dict[str, Any] = dict(json.loads(read_payload(text)))
    if TYPES_KEY in arguments or job_type.upcasters:
        arguments = job_type.types.restore(arguments, version, lenient=lenient)
    return arguments


def load_key_arguments(job_type: JobType, text: str) -> dict[str, Any]:
    """Return the arguments that a job's unique and sequence keys were computed from."""
    with suppress(InvalidPayload):  # A missing file must not prevent an edit, or the redrive of other jobs.
        text = read_payload(text)
    arguments: dict[str, Any] = job_type.types.restore(json.loads(text), lenient=True)
    return arguments


def read_payload(text: str) -> str:
    """Return the complete JSON text for the text of an ``arguments`` column."""
    if FILE_KEY not in text or (name := json.loads(text).get(FILE_KEY)) is None:
        return text
    if not FILE_NAME.fullmatch(str(name)):
        raise InvalidPayload("arguments", f"{show_value(name)} is not the name of a payload file.")
    try:
        with get_storage().open(name) as file:
            return str(file.read(), "utf-8")
    except FileNotFoundError as error:
        raise InvalidPayload(
            "arguments", f"The file {name!r} is not in PAYLOAD_STORAGE. Check that all servers use the same storage."
        ) from error


def get_storage() -> Storage:
    """Return the storage for oversize arguments."""
    alias = get_settings().payload_storage
    if alias is None:
        raise ConfigurationError("The job's arguments are in a file. Set PGBROKER['PAYLOAD_STORAGE'] to read them.")
    return storages[alias]
