"""Validate encryption keys. No message may quote one."""

import re

from django_pgbroker.domain.errors import ConfigurationError

type Keys = tuple[str, ...]

_FERNET_KEY = re.compile(r"[A-Za-z0-9_+/-]{43}=")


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
