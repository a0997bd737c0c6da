"""Encrypt and decrypt sensitive arguments in their stored form. Only this module imports cryptography."""

import hmac
import json
from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import cached_property, partial
from importlib import import_module
from types import ModuleType
from typing import Any

from django.views.decorators.debug import sensitive_variables

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError, EncryptionKeyUnavailable, show_value
from django_pgbroker.domain.payload import ENCRYPTED_KEY, FILE_KEY
from django_pgbroker.domain.redaction import REDACTED
from django_pgbroker.domain.sensitive import Keys, StoredArguments, list_sensitive, read_keys
from django_pgbroker.plugins import load_function
from django_pgbroker.registry import registry
from django_pgbroker.runtime.hidden_arguments import hide_arguments
from django_pgbroker.runtime.service_calls import call_service


def import_fernet() -> ModuleType:
    try:
        return import_module("cryptography.fernet")
    except ImportError:
        raise EncryptionKeyUnavailable(
            "Sensitive arguments require the cryptography package. Install django-pgbroker[encryption]."
        ) from None


class Cipher:
    """One tenant's keys, fetched on first use. A token contains its tenant and name, so it is useless elsewhere."""

    def __init__(self, tenant: str) -> None:
        self._tenant = tenant

    @cached_property
    def _fernets(self) -> list[Any]:
        return list(map(import_fernet().Fernet, self._keys))

    @cached_property
    @sensitive_variables()
    def _keys(self) -> Keys:
        try:
            keys = _find_keys(self._tenant)
        except ConfigurationError as error:
            problem = str(error)
        else:
            if keys:
                return keys
            problem = f"PGBROKER['ENCRYPTION_KEYS'] has no key for tenant {self._tenant!r}. Add one."
        # Outside the except block, because the original exception and its frames can contain keys.
        raise EncryptionKeyUnavailable(problem)

    def encrypt(self, name: str, value: Any, types: Any) -> str:
        text = json.dumps([self._tenant, name, value, types], ensure_ascii=False, separators=(",", ":"))
        return str(self._fernets[0].encrypt(text.encode()), "ascii")

    def decrypt(self, name: str, token: Any) -> tuple[Any, Any]:
        """Return the value and its types."""
        if (found := self._open(self._fernets, name, token)) is None:
            raise EncryptionKeyUnavailable(
                f"No key in PGBROKER['ENCRYPTION_KEYS'] decrypts argument {show_value(name)} for tenant "
                f"{self._tenant!r}. Add the key that encrypted it."
            )
        return found

    @sensitive_variables()
    def sign(self, text: str) -> list[str]:
        """Return a digest for each key, the first key's first. Without the key, it doesn't confirm a guess."""
        return [hmac.new(f"request:{key}".encode(), text.encode(), "sha256").hexdigest() for key in self._keys]

    def is_current(self, name: str, token: Any) -> bool:
        """Return whether the first key encrypted the token."""
        return self._open(self._fernets[:1], name, token) is not None

    def _open(self, fernets: list[Any], name: str, token: Any) -> tuple[Any, Any] | None:
        fernet = import_fernet()
        with suppress(fernet.InvalidToken, TypeError, ValueError):
            *owner, value, types = json.loads(fernet.MultiFernet(fernets).decrypt(token))
            if owner == [self._tenant, name]:
                return value, types
        return None


def _find_keys(tenant: str) -> Keys:
    setting = get_settings().encryption_keys
    if not isinstance(setting, str):
        return setting
    try:
        keys = call_service("ENCRYPTION_KEYS", partial(load_function("ENCRYPTION_KEYS", setting), tenant))
    except Exception as error:
        raise ConfigurationError(
            f"The key function {setting}({tenant!r}) raised {type(error).__name__}. Call it in a shell for details."
        ) from None
    return read_keys(f"The result of {setting}({tenant!r})", keys)


def find_sensitive(job_type: object) -> Collection[str]:
    """Return the names that a job type declares as sensitive, if this process knows it."""
    known = registry.find(job_type) if isinstance(job_type, str) else None
    return known.sensitive if known else ()


def encrypt_arguments(stored: Any, declared: Collection[str], tenant: str, *, rotate: bool = False) -> Any:
    """Encrypt the ``declared`` arguments that are in plain text. ``rotate`` also replaces tokens of older keys."""
    if not (names := list_sensitive(stored, declared)):
        return stored
    parts, cipher = StoredArguments.split(stored), Cipher(tenant)
    for name in names:
        if name in parts.values:
            parts.tokens[name] = cipher.encrypt(name, parts.values.pop(name), parts.types.pop(name, None))
        elif rotate and not cipher.is_current(name, parts.tokens[name]):
            parts.tokens[name] = cipher.encrypt(name, *cipher.decrypt(name, parts.tokens[name]))
    return parts.join()


def decrypt_arguments(stored: Any, tenant: str) -> Any:
    """Return arguments as they would be stored without encryption, or raise ``EncryptionKeyUnavailable``."""
    if not isinstance(stored, Mapping) or ENCRYPTED_KEY not in stored:
        return stored
    parts, cipher = StoredArguments.split(stored), Cipher(tenant)
    for name, token in list(parts.tokens.items()):
        if token is None and stored.get(FILE_KEY):
            parts.put(name, REDACTED)
        else:
            parts.put(name, *cipher.decrypt(name, token))
    return parts.join()


def redact_arguments(stored: Any, job_type: str | None = None) -> Any:
    """Return stored arguments for display. With ``job_type``, sensitive values in plain text are also redacted."""
    return hide_arguments(stored, find_sensitive(job_type))
