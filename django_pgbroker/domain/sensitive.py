"""Sensitive arguments: their options, their encryption keys and their stored form. No message may quote a key.

The stored form is ``{"order_id": 7, "pgbroker.encrypted": {"card": "<Fernet token>"}}``. A token is not stored under
its argument's name, so a worker from an earlier release cannot mistake it for the value.
"""

import re
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from difflib import get_close_matches
from typing import Any, NamedTuple, Self

from django_pgbroker.domain.arguments import CONTEXT_ARGUMENT, Encrypted, HandlerSignature, Parameter
from django_pgbroker.domain.credentials import is_credential_name
from django_pgbroker.domain.errors import ConfigurationError, InvalidPayload, show_value
from django_pgbroker.domain.payload import ENCRYPTED_KEY, MAX_DEPTH, RESERVED_KEYS, TYPES_KEY, member_path
from django_pgbroker.domain.redaction import REDACTED
from django_pgbroker.domain.typed.serialization import drop_order, split_types, without_order
from django_pgbroker.domain.typed.supported_types import dump_record, is_pydantic, is_record
from django_pgbroker.domain.validation import plain

#: Starts the reason of a job that a worker could not decrypt.
WAITING_FOR_KEY = "waiting for an encryption key: "

_TOKEN = re.compile(r"gAAAA[A-Za-z0-9_=-]{95,}")

type Keys = tuple[str, ...]

_FERNET_KEY = re.compile(r"[A-Za-z0-9_+/-]{43}=")


class StoredArguments(NamedTuple):
    """The parts of stored arguments, each by argument name. In the preview of a payload file, tokens are ``None``."""

    values: dict[str, Any]
    types: dict[str, Any]
    tokens: dict[str, Any]

    @classmethod
    def split(cls, stored: Mapping[str, Any]) -> Self:
        rest = dict(stored)
        tokens = rest.pop(ENCRYPTED_KEY, {})
        values, types = split_types(rest)
        if not all(isinstance(part, dict) for part in (values, types or {}, tokens)):
            raise InvalidPayload("arguments", f"{ENCRYPTED_KEY!r} and {TYPES_KEY!r} must be JSON objects.")
        return cls(dict(values), dict(types or {}), dict(tokens))

    def join(self) -> dict[str, Any]:
        parts = {TYPES_KEY: self.types, ENCRYPTED_KEY: self.tokens}
        return self.values | {key: part for key, part in parts.items() if part}

    def put(self, name: str, value: Any, types: Any = None) -> None:
        """Set an argument to an unencrypted value."""
        self.values[name] = value
        self.tokens.pop(name, None)
        self.types.pop(name, None)
        if types is not None:
            self.types[name] = types


def list_sensitive(stored: Any, declared: Collection[str] = ()) -> list[str]:
    """Return the names of the stored arguments that are encrypted or are ``declared`` as sensitive."""
    if not isinstance(stored, Mapping):
        return []
    tokens, values = stored.get(ENCRYPTED_KEY), split_types(drop_order(stored))[0]
    plain = (name for name in declared if isinstance(values, Mapping) and name in values)
    return sorted({*(tokens if isinstance(tokens, dict) else ()), *plain})


def redact_stored(stored: Any, declared: Collection[str] = ()) -> Any:
    """Return stored arguments with ``REDACTED`` for each sensitive value. Accepts any JSON."""
    if not (names := list_sensitive(stored, declared)):
        return without_order(stored)
    try:
        parts = StoredArguments.split(stored)
    except InvalidPayload:
        parts = StoredArguments({}, {}, {})
    for name in names:
        parts.put(name, REDACTED)
    return parts.join()


def keep_secrets(given: Mapping[str, Any], former: Any, declared: Collection[str]) -> Mapping[str, Any]:
    """Replace each ``REDACTED`` in ``given`` with the sensitive argument of that name in ``former``."""
    if not (names := [name for name in list_sensitive(former, declared) if given.get(name) == REDACTED]):
        return given
    new, old = StoredArguments.split(given), StoredArguments.split(former)
    for name in names:
        new.put(name, old.values.get(name), old.types.get(name))
        if name in old.tokens:
            del new.values[name]
            new.tokens[name] = old.tokens[name]
    return new.join()


def read_encrypted(given: Mapping[str, Any], declared: Collection[str]) -> Mapping[str, Any]:
    """Return arguments in the stored form with each token as an ``Encrypted`` value under its own name."""
    for name in declared:
        if given.get(name) == REDACTED:
            raise InvalidPayload(member_path("arguments", name), "There is no stored value to keep. Enter the value.")
    if ENCRYPTED_KEY not in given:
        return given
    parts = StoredArguments.split(given)
    for name, token in parts.tokens.items():
        if not isinstance(token, str) or not _TOKEN.fullmatch(token):
            raise InvalidPayload(member_path("arguments", name), "The encrypted value is invalid. Enter the value.")
        parts.values.setdefault(name, Encrypted(token))
    return parts._replace(tokens={}).join()


def read_sensitive(given: object, signature: HandlerSignature) -> frozenset[str]:
    """Validate the ``sensitive`` option of a job type."""
    if not isinstance(given, list | tuple | set | frozenset) or not all(isinstance(name, str) for name in given):
        raise ConfigurationError(
            f'sensitive must be a list of argument names, such as ["card"], got {show_value(given)}.'
        )
    for name in given:
        if name in {CONTEXT_ARGUMENT, *RESERVED_KEYS} or not (name in signature.names or signature.accepts_kwargs):
            raise ConfigurationError(
                f"sensitive refers to {name!r}, which is not an argument of the handler. "
                f"{signature.suggest_name(name)}".rstrip()
            )
    return frozenset(map(plain, given))


def find_misspelled(
    declared: Collection[str], signature: HandlerSignature, given: Collection[str]
) -> Iterator[tuple[str, str]]:
    """Yield each unencrypted name in ``given`` with a sensitive name that it resembles.

    Only a name that ``**kwargs`` would receive can be misspelled, because ``read_sensitive()`` validates the others.
    """
    for missing in declared:
        if missing not in given and missing not in signature.names:
            for name in given:
                if name not in declared and _is_similar(name.casefold(), missing.casefold()):
                    yield name, missing


def _is_similar(first: str, second: str) -> bool:
    return sorted(first) == sorted(second) or bool(get_close_matches(first, [second], cutoff=0.75))


def looks_like_credential(name: str, kind: object) -> bool:
    """Return whether an argument's name suggests a credential. A ``bool`` such as ``reset_password`` never does."""
    return kind is not bool and is_credential_name(name)


def is_credential_parameter(parameter: Parameter) -> bool:
    return looks_like_credential(parameter.name, bool if isinstance(parameter.default, bool) else parameter.annotation)


def list_texts(value: Any, levels: int = MAX_DEPTH) -> Iterator[str]:
    """Yield the text of each part of a value. Dict keys that look like field names are left out."""
    if value is None or isinstance(value, bool) or not levels:
        return
    with suppress(Exception):  # The value's own methods can raise. Its stored form is listed separately.
        if is_record(type(value)) or is_pydantic(type(value)):
            value = dump_record(value) if is_record(type(value)) else dict(value)
        if isinstance(value, Mapping):
            value = [*(key for key in value if not str(key).isidentifier()), *value.values()]
        if isinstance(value, list | tuple | set | frozenset):
            for part in value:
                yield from list_texts(part, levels - 1)
        elif isinstance(value, bytes | bytearray):
            yield from (value.decode(errors="replace"), repr(bytes(value))[2:-1])
        else:
            yield from (value,) if type(value) is str else (str(value), repr(value))


@contextmanager
def hiding_invalid(names: Collection[str]) -> Iterator[None]:
    """Remove the parts of an ``InvalidPayload`` that can quote one of these arguments: dict keys and the cause."""
    try:
        yield
    except InvalidPayload as error:
        paths = [member_path("arguments", name) for name in names]
        inside = [path for path in paths if f"{error.path}.".startswith((f"{path}.", f"{path}["))]
        if inside or (names and error.path == "arguments"):
            error.path = inside[0] if inside else error.path
            if (cause := error.__cause__) is not None and (text := str(cause)):
                error.hint = error.hint.replace(text, REDACTED)
            error.args, error.__cause__, error.__context__ = (error.path, error.hint), None, None
        raise


def read_keys_setting(value: object) -> Keys | str:
    """Return the keys, or the dotted path of the function that returns them."""
    if isinstance(value, str) and "." in value and all(map(str.isidentifier, value.split("."))):
        return value
    return read_keys("PGBROKER['ENCRYPTION_KEYS']", value)


def read_keys(place: str, value: object) -> Keys:
    if not isinstance(value, list | tuple | None):
        raise ConfigurationError(f"{place} must be a list of Fernet keys, got a {type(value).__name__}.")
    keys = [key.decode("latin-1") if isinstance(key, bytes) else key for key in value or ()]
    for index, key in enumerate(keys):
        if not isinstance(key, str) or not _FERNET_KEY.fullmatch(key.strip()):
            raise ConfigurationError(
                f"{place} has an invalid key at index {index}. Create one with "
                "cryptography.fernet.Fernet.generate_key()."
            )
    return tuple(key.strip() for key in keys)
