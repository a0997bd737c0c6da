"""Read ``PGBROKER["OUTBOX"]``. Errors never quote a value, because it may contain a secret."""

import re
from base64 import b64decode
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Any
from urllib.parse import SplitResult, unquote, urlsplit

from django_pgbroker.domain.errors import ConfigurationError, InvalidName
from django_pgbroker.domain.names import check_queue_name, suggest
from django_pgbroker.domain.plain import plain
from django_pgbroker.domain.redaction import Secrets

LONGEST_TIMEOUT_SECONDS = 60
_SHORTEST_SECRET_BYTES = 24

_KINDS = {
    "amqp": "rabbitmq",
    "amqps": "rabbitmq",
    "redis": "redis",
    "rediss": "redis",
    "sqs": "sqs",
    "kafka": "kafka",
    "http": "webhook",
    "https": "webhook",
    "dummy": "dummy",
}

_TYPES: dict[str, tuple[Any, str]] = {
    **dict.fromkeys(("url", "queue", "exchange", "routing_key", "topic", "secret"), (str, "a string")),
    **dict.fromkeys(("options", "ssl"), (Mapping, "a dict")),
    "celery": (bool, "True or False"),
    "timeout": (int | float, "a number of seconds"),
}

#: For each kind, the options of which exactly one is required, and the optional ones.
_OPTIONS = {
    "rabbitmq": (("queue", "exchange"), ("routing_key", "celery", "ssl", "options")),
    "redis": (("queue",), ("celery", "ssl", "options")),
    "sqs": (("queue",), ("celery", "options")),
    "kafka": (("topic",), ("options",)),
    "webhook": (("secret",), ()),
    "dummy": ((), tuple(_TYPES)),
}

#: These would let an unconfirmed message count as sent, or hide its confirmation.
_FIXED_OPTIONS = {
    "acks",
    "request.required.acks",
    "enable.idempotence",
    "delivery.report.only.error",
    "confirm_publish",
}

_SECRET_OPTION = re.compile("pass|secret|token|key|jaas", re.IGNORECASE)


@dataclass(frozen=True, repr=False)
class Destination:
    """One entry of the setting. See docs/how-to/outbox.md."""

    name: str
    kind: str
    url: str
    queue: str = ""
    exchange: str = ""
    routing_key: str = ""
    topic: str = ""
    secret: str = ""
    celery: bool = False
    timeout: float = 10
    ssl: Mapping[str, Any] = field(default_factory=dict)
    options: Mapping[str, Any] = field(default_factory=dict)

    def __repr__(self) -> str:
        return f"<Destination {self.name!r} ({self.kind})>"

    @property
    def address(self) -> SplitResult:
        return urlsplit(self.url)

    @property
    def signing_key(self) -> bytes:
        encoded = self.secret.removeprefix("whsec_")
        return b64decode(encoded + "=" * (-len(encoded) % 4), validate=True)

    def redact(self, text: str) -> str:
        """Remove the URL and the credentials from a client library's message."""
        address = self.address
        parts = [self.url, address.username or "", address.password or "", address.path, address.query, self.secret]
        secrets = Secrets()
        secrets.add([*parts, *map(unquote, parts), *_find_secrets(self.options), *_find_secrets(self.ssl)])
        return secrets.redact(text)


def _find_secrets(options: Mapping[str, Any]) -> Iterator[str]:
    for name, value in options.items():
        if isinstance(value, Mapping):
            yield from _find_secrets(value)
        elif isinstance(value, str) and _SECRET_OPTION.search(str(name)):
            yield value


def read_destinations(value: Any) -> Mapping[str, Destination]:
    if not isinstance(value, Mapping) or not all(isinstance(entry, Mapping) for entry in value.values()):
        raise ConfigurationError(
            "PGBROKER['OUTBOX'] must be a dict that maps names to dicts of options, such as "
            "{'orders': {'url': 'amqp://...', 'queue': 'orders'}}."
        )
    destinations = {}
    for name, entry in zip(map(_read_name, value), value.values(), strict=True):
        try:
            destinations[name] = _read_destination(name, {option: plain(each) for option, each in entry.items()})
        except ConfigurationError as error:
            raise ConfigurationError(f"PGBROKER['OUTBOX'][{name!r}]: {error}") from None
    return MappingProxyType(destinations)


def _read_name(name: object) -> str:
    with suppress(InvalidName):
        return check_queue_name(name)
    raise ConfigurationError(
        "PGBROKER['OUTBOX'] has an invalid destination name. Use 1 to 100 characters from A-Z a-z 0-9 _ . - and start "
        "with a letter, digit or underscore."
    )


def _read_destination(name: str, given: dict[str, Any]) -> Destination:
    kind = _read_kind(given.get("url"))
    required, optional = _OPTIONS[kind]
    allowed = {"url", "timeout", *required, *optional}
    for option, value in given.items():
        if option not in allowed:
            raise ConfigurationError(f"A {kind} destination has no option {option!r}. {suggest(str(option), allowed)}")
        expected, description = _TYPES[option]
        if not isinstance(value, expected):
            raise ConfigurationError(f"{option!r} must be {description}, got {type(value).__name__}.")
    if given.get("celery") and not given.get("exchange"):
        given.setdefault("queue", "celery")
    if required and sum(bool(given.get(option)) for option in required) != 1:
        raise ConfigurationError(f"Set {'either ' if required[1:] else ''}{' or '.join(map(repr, required))}.")
    destination = Destination(name, kind, **given)
    _check_values(destination)
    return destination


def _read_kind(url: object) -> str:
    if not isinstance(url, str) or (kind := _KINDS.get(url.partition("://")[0])) is None or "://" not in url:
        raise ConfigurationError(f"Set 'url' to a URL that starts with one of {':// '.join(_KINDS)}://.")
    if not _is_valid_url(url, kind):
        raise ConfigurationError("'url' is invalid. Check its host and port, and percent-encode special characters.")
    if kind in ("webhook", "kafka") and "@" in urlsplit(url).netloc:
        advice = "Use 'options' for SASL" if kind == "kafka" else "Verify the signature instead"
        raise ConfigurationError(f"The 'url' of a {kind} destination cannot contain a user name. {advice}.")
    return kind


def _is_valid_url(url: str, kind: str) -> bool:
    try:
        address = urlsplit(url)
        servers = [urlsplit(f"//{each}") for each in address.netloc.split(",")] if kind == "kafka" else [address]
        has_servers = all(each.port != 0 and (each.hostname or kind in ("sqs", "dummy")) for each in servers)
    except ValueError:
        return False
    # An unescaped "/", "?" or "#" in a password moves the rest of it out of the network location.
    is_split = kind != "webhook" and url.count("@") != address.netloc.count("@")
    return has_servers and not is_split and bool(re.fullmatch("[!-~]+", url))


def _check_values(destination: Destination) -> None:
    if isinstance(destination.timeout, bool) or not 1 <= destination.timeout <= LONGEST_TIMEOUT_SECONDS:
        raise ConfigurationError(f"'timeout' must be between 1 and {LONGEST_TIMEOUT_SECONDS} seconds.")
    if destination.routing_key and not destination.exchange:
        raise ConfigurationError("'routing_key' requires 'exchange'. Remove it to publish directly to 'queue'.")
    if destination.ssl and destination.address.scheme in ("amqp", "redis"):
        raise ConfigurationError(f"'ssl' requires TLS. Start the URL with {destination.address.scheme}s://.")
    if fixed := _FIXED_OPTIONS.intersection(destination.options):
        raise ConfigurationError(f"Remove {min(fixed)!r} from 'options'. The outbox always waits for confirmation.")
    if destination.kind == "webhook" and not _has_signing_key(destination):
        raise ConfigurationError(
            f"'secret' must be at least {_SHORTEST_SECRET_BYTES} bytes in base64. Create one with: "
            'echo "whsec_$(openssl rand -base64 32)"'
        )


def _has_signing_key(destination: Destination) -> bool:
    try:
        return len(destination.signing_key) >= _SHORTEST_SECRET_BYTES
    except ValueError:
        return False
