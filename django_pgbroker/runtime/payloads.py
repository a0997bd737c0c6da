"""Write and read job arguments, and manage the files of those that are large enough to go to ``PAYLOAD_STORAGE``."""

import json
import re
import traceback
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

from django.core.files.storage import Storage, storages

from django_pgbroker.conf import Settings, get_settings, is_configured
from django_pgbroker.domain.arguments import Encrypted
from django_pgbroker.domain.errors import (
    ConfigurationError,
    EncryptionKeyUnavailable,
    InvalidArguments,
    InvalidPayload,
    PayloadTooLarge,
    show_value,
    warn_caller,
)
from django_pgbroker.domain.failures.tracebacks import summarize_error
from django_pgbroker.domain.forwarding import forwarding_target
from django_pgbroker.domain.payload import (
    ENCRYPTED_KEY,
    FILE_KEY,
    MAX_PAYLOAD_BYTES,
    SMALL_LIMIT_BYTES,
    TYPES_KEY,
    Encoder,
    count_bytes,
    dump_json,
    encode_flat,
)
from django_pgbroker.domain.redaction import Secrets, find_secret_options
from django_pgbroker.domain.sensitive import (
    StoredArguments,
    find_misspelled,
    hiding_invalid,
    list_sensitive,
    looks_like_credential,
    redact_stored,
)
from django_pgbroker.domain.typed.order import find_dict_order
from django_pgbroker.domain.typed.serialization import encode, list_ordered, take_apart, with_order, without_order
from django_pgbroker.registry import JobType
from django_pgbroker.runtime.encryption import decrypt_arguments, encrypt_arguments, find_sensitive
from django_pgbroker.runtime.redaction import redacting, remember_secrets

#: The statement ``name_payload_file`` builds these names. Before 0.7.0, they had no owner and time.
FILE_NAME = re.compile(
    r"pgbroker/[0-9a-f]+/(?P<job>\d{1,18})-(?P<transaction>\d{1,18})-"
    r"(?:(?P<owner>[0-9a-f]+)_(?P<time>\d{1,18})_)?\w+\.json"
)

#: The credentials in a signed URL of Azure, S3 or Google Cloud Storage.
_URL_CREDENTIAL = re.compile(r"[?&][\w-]*(?:sig|signature|token|credential)=([^&\s'\"]+)", re.IGNORECASE)


def dump_arguments(job_type: JobType, arguments: Mapping[str, object], settings: Settings, tenant: str | None) -> str:
    """Return bound arguments as JSON text. It exceeds ``PAYLOAD_LIMIT_BYTES`` only if it can go to a storage.

    ``tenant=None`` only validates sensitive arguments, which needs no key, and redacts them.
    """
    limit = max(find_size_limit(settings), job_type.payload_limit_bytes)
    if settings.refuse_plain_credentials:
        _refuse_credentials(job_type, arguments)
    signature = job_type.signature
    keywords = signature.list_extra(arguments) if signature.accepts_kwargs else ()
    if not (job_type.sensitive or len(keywords) > 1) and (text := encode_flat(arguments, limit)):
        return text
    try:
        if job_type.sensitive or Encrypted in map(type, arguments.values()):  # Other code may have encrypted a value.
            return write_stored(_dump_sensitive(job_type, arguments, limit, tenant), keywords)
        given = arguments if type(arguments) is dict else dict(arguments)
        parts = take_apart(given, "arguments", limit, job_type.types.classes)
        return parts.join(find_dict_order(parts.data, keywords))
    except PayloadTooLarge as error:
        raise explain_size_limit(error, settings) from None


def find_size_limit(settings: Settings) -> int:
    return MAX_PAYLOAD_BYTES if settings.payload_storage else settings.payload_limit_bytes


def find_small_limit(settings: Settings) -> int:
    """Return the limit for headers, which is also the size above which arguments go to ``PAYLOAD_STORAGE``."""
    return settings.payload_limit_bytes if is_configured("PAYLOAD_LIMIT_BYTES") else SMALL_LIMIT_BYTES


def explain_size_limit(error: PayloadTooLarge, settings: Settings) -> PayloadTooLarge:
    if settings.payload_storage:
        return error
    return PayloadTooLarge(error.path, f"{error.hint} To do that automatically, set PAYLOAD_STORAGE.")


def _dump_sensitive(job_type: JobType, arguments: Mapping[str, object], limit: int, tenant: str | None) -> Any:
    tokens = {name: value.token for name, value in arguments.items() if type(value) is Encrypted}
    plain = {name: value for name, value in arguments.items() if name not in tokens}
    with hiding_invalid(job_type.sensitive):
        text = encode(plain, "arguments", limit, job_type.types.classes)
    for name, declared in find_misspelled(job_type.sensitive, job_type.signature, arguments):
        warn_caller(
            f"The argument {show_value(name)} of {job_type.name} is stored unencrypted, because its sensitive option "
            f"lists {declared!r}. Fix the spelling, or make {declared!r} a parameter of the handler if they differ."
        )
    stored = StoredArguments.split(json.loads(text))._replace(tokens=tokens).join()
    if tenant is None:
        return redact_stored(stored, job_type.sensitive)
    stored = encrypt_arguments(stored, job_type.sensitive, tenant)
    Encoder("arguments", limit).check_size(count_bytes(dump_json(stored)))
    return stored


def _refuse_credentials(job_type: JobType, arguments: Mapping[str, object]) -> None:
    for name, value in arguments.items():
        if name not in job_type.sensitive and value is not None and looks_like_credential(str(name), type(value)):
            raise InvalidArguments(
                job_type.name,
                name,
                f"The name looks like a credential, and REFUSE_PLAIN_CREDENTIALS is set. Add sensitive=[{name!r}] to "
                "the job type, or pass a reference to the secret.",
            )


def write_stored(stored: Mapping[str, Any], keywords: Collection[str] = ()) -> str:
    """Return the JSON text of arguments in the stored form. ``keywords`` are those that ``**kwargs`` receives."""
    return dump_json(with_order(stored, keywords))


def encrypt_payload(job_type: str, text: str, tenant: str, *, rotate: bool = False) -> str:
    """Apply ``encrypt_arguments()`` to complete JSON text. Return the same text if there is nothing to do."""
    stored = json.loads(text)
    encrypted = encrypt_arguments(stored, find_sensitive(job_type), tenant, rotate=rotate)
    if without_order(encrypted) == without_order(stored):
        return text
    return write_stored(encrypted, list_ordered(stored))


def has_secrets(job_type: JobType, text: str | None) -> bool:
    return bool(job_type.sensitive) or ENCRYPTED_KEY in (text or "")


def load_arguments(
    job_type: JobType, text: str, version: int | None, tenant: str | None, *, lenient: bool = False
) -> dict[str, Any]:
    """Return the arguments as the handler receives them. ``version=None`` skips the upcasters.

    ``tenant=None`` redacts sensitive arguments instead of decrypting them. Such a job is not upcast.
    """
    if job_type.chunk and forwarding_target(job_type.name):
        return {}  # The stored text is passed on, without decrypting it or restoring its types.
    arguments: dict[str, Any] = dict(json.loads(read_payload(text)))
    if job_type.sensitive or ENCRYPTED_KEY in arguments:
        return _load_sensitive(job_type, arguments, version, tenant, lenient)
    if TYPES_KEY in arguments or job_type.upcasters:
        arguments = job_type.types.restore(arguments, version, lenient=lenient)
    return arguments


def _load_sensitive(
    job_type: JobType, stored: dict[str, Any], version: int | None, tenant: str | None, lenient: bool
) -> dict[str, Any]:
    names = {*list_sensitive(stored), *job_type.sensitive}
    if tenant is None:
        return dict(job_type.types.restore(redact_stored(stored, names), lenient=lenient))
    stored = decrypt_arguments(stored, tenant)
    remember_secrets(stored, names)
    with hiding_invalid(names):
        arguments: dict[str, Any] = job_type.types.restore(stored, version, lenient=lenient)
    remember_secrets(arguments, names)
    return arguments


def load_for_editing(job_type: JobType, text: str, version: int | None, tenant: str) -> dict[str, Any]:
    """Return a job's arguments in the stored form of the current version. Only upcasting needs the key."""
    text = read_payload(text)
    stored: dict[str, Any] = without_order(json.loads(text))
    if version is None or not any(source >= version for source in job_type.upcasters):
        return stored
    with redacting():
        try:
            upcast = encode(
                load_arguments(job_type, text, version, tenant, lenient=True), "arguments", MAX_PAYLOAD_BYTES
            )
        except Exception as error:
            problem = summarize_error(error)
        else:
            return dict(encrypt_arguments(json.loads(upcast), {*list_sensitive(stored), *job_type.sensitive}, tenant))
    raise InvalidPayload("arguments", f"Could not upcast the stored arguments ({problem}).")


def load_key_arguments(
    job_type: JobType, text: str, version: int | None = None, tenant: str = "", *, decrypt: bool = False
) -> dict[str, Any]:
    """Return the arguments to compute a job's unique and sequence keys from, upcast from ``version`` if it is given."""
    # A missing file or a failing upcaster must not prevent an edit, or the redrive of other jobs.
    with suppress(InvalidPayload, EncryptionKeyUnavailable):
        text = read_payload(text)
        text = json.dumps(stored := load_for_editing(job_type, text, version, tenant))
        if decrypt:
            text = json.dumps(decrypt_arguments(stored, tenant))
    arguments: dict[str, Any] = job_type.types.restore(json.loads(text), lenient=True)
    return arguments


@redacting()
def has_same_arguments(job_type: JobType, tenant: str, *payloads: tuple[str, int]) -> bool:
    """Return whether the handler would receive equal values from two pairs of JSON text and version."""
    defaults = {each.name: each.default for each in job_type.signature.parameters if not each.is_required}
    try:
        old, new = (load_arguments(job_type, text, version, tenant) for text, version in payloads)
        # Stored forms are compared, because == takes 1 for True and ignores the fold of a datetime.
        pairs = [[each.get(name, defaults.get(name)) for each in (old, new)] for name in old.keys() | new.keys()]
        return all(len({_sort_json(encode(value, "value")) for value in pair}) == 1 for pair in pairs)
    except Exception:  # An upcaster failed, a class has changed, or a file or an encryption key is missing.
        return len({(_sort_json(text), version) for text, version in payloads}) == 1


def _sort_json(text: str) -> str:
    return json.dumps(without_order(json.loads(text)), sort_keys=True)


def read_payload(text: str) -> str:
    """Return the complete JSON text for the text of an ``arguments`` column."""
    if FILE_KEY not in text or (name := json.loads(text).get(FILE_KEY)) is None:
        return text
    if not FILE_NAME.fullmatch(str(name)):
        raise InvalidPayload("arguments", f"{show_value(name)} is not the name of a payload file.")
    with using_storage() as storage:
        try:
            with storage.open(name) as file:
                return str(file.read(), "utf-8")
        except Exception as error:
            # AzureStorage lets the exception of its client through.
            if not isinstance(error, FileNotFoundError) and type(error).__name__ != "ResourceNotFoundError":
                raise
    raise InvalidPayload(
        "arguments", f"The file {name!r} is not in PAYLOAD_STORAGE. Check that all servers use the same storage."
    )


@contextmanager
def using_storage() -> Iterator[Storage]:
    """Yield the storage. An exception that quotes its credentials is replaced by a redacted ``OSError``."""
    storage = get_storage()
    try:
        yield storage
    except Exception as error:
        text, secrets = "".join(traceback.format_exception(error, limit=0)), Secrets()
        secrets.add([*find_secret_options(vars(storage)), *_URL_CREDENTIAL.findall(text)])
        if secrets.redact(text) == text:
            raise
        raise OSError(f"PAYLOAD_STORAGE raised {type(error).__name__}: {secrets.redact(str(error))}") from None


def get_storage() -> Storage:
    """Return the storage for oversize arguments."""
    alias = get_settings().payload_storage
    if alias is None:
        raise ConfigurationError("The job's arguments are in a file. Set PGBROKER['PAYLOAD_STORAGE'] to read them.")
    return storages[alias]


def list_names(folder: str) -> list[str]:
    with using_storage() as storage:
        try:
            _, names = storage.listdir(folder)
        except FileNotFoundError:
            names = []
    # AzureStorage lists whole paths, which start with its location.
    return [name.rpartition("/")[2] for name in names]


def list_folders(folder: str) -> set[str]:
    with using_storage() as storage:
        try:
            folders, names = storage.listdir(folder)
        except FileNotFoundError:
            return set()
    # AzureStorage lists no folders, but the whole paths of all files below.
    return {*folders, *(name.split("/")[-2] for name in names if "/" in name)}


def delete_file(name: str) -> None:
    """Delete a file and check the result, because some storages, such as SFTPStorage, ignore errors."""
    with using_storage() as storage:
        storage.delete(name)
        is_left = storage.exists(name)
    if is_left:
        raise ConfigurationError(f"PAYLOAD_STORAGE did not delete {name!r}. Check its permissions.")
