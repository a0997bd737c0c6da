"""Read ``PGBROKER["OUTBOX"]``. Errors never quote a value, because it may contain a secret."""

import re
from base64 import b64decode
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from ssl import CERT_NONE, CERT_OPTIONAL, CERT_REQUIRED
from types import MappingProxyType
from typing import Any
from urllib.parse import SplitResult, parse_qsl, unquote, urlsplit

from django_pgbroker.domain.errors import ConfigurationError, InvalidName
from django_pgbroker.domain.names import check_queue_name, suggest
from django_pgbroker.domain.redaction import Secrets, find_secret_options
from django_pgbroker.domain.validation import plain

MAX_TIMEOUT_SECONDS = 60
_MIN_SECRET_BYTES = 24

#: The kind of a URL in ``PGBROKER["CELERY_BROKERS"]``, which Celery publishes to without the outbox.
DIRECT = "direct"

#: The value in that setting for a queue whose tasks are jobs.
OWN_BROKER = "pgbroker://"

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

_PRODUCTS = {"rabbitmq": "RabbitMQ", "pyamqp": "RabbitMQ", "redis": "Redis", "sentinel": "Redis", "sqs": "SQS"}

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
    "transactional.id",
}

#: The query parameters that each client understands. kombu raises TypeError for others, and Kafka would ignore them.
_PARAMETERS = {
    "rabbitmq": "ssl|ssl_.+|heartbeat|login_method",
    "redis": "ssl|ssl_.+|heartbeat|credential_provider",
    "sqs": "",
    "kafka": "",
}

_TLS_CHOICES: dict[str, dict[str, Any]] = {
    "cert_reqs": {"required": CERT_REQUIRED, "optional": CERT_OPTIONAL, "none": CERT_NONE},
    "check_hostname": {"true": True, "false": False, "1": True, "0": False},
}


@dataclass(frozen=True, repr=False)
class Destination:
    """An entry of ``PGBROKER["OUTBOX"]``. See docs/advanced/outbox.md."""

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
    def product(self) -> str:
        """The name of the broker's software, which is safe to show."""
        scheme = self.url.partition(":")[0].partition("+")[0]
        return _PRODUCTS.get(_KINDS.get(scheme, scheme), scheme)

    @property
    def signing_key(self) -> bytes:
        encoded = self.secret.removeprefix("whsec_")
        return b64decode(encoded + "=" * (-len(encoded) % 4), validate=True)

    @property
    def query(self) -> dict[str, str]:
        return dict(parse_qsl(self.address.query, keep_blank_values=True))

    @property
    def servers(self) -> list["Destination"]:
        """One destination for each failover URL. ``address``, ``query`` and ``tls`` need a single URL."""
        return [replace(self, url=url) for url in _split_urls(self.url, self.kind)]

    @property
    def tls(self) -> dict[str, Any] | None:
        """The merged TLS options of RabbitMQ or Redis, without the prefix ``ssl_``. ``None`` means no TLS."""
        in_url = {name: value for name, value in self.query.items() if name.startswith("ssl_")}
        in_options = self.options.get("ssl") if self.kind == "rabbitmq" else None
        if not (self.address.scheme in ("amqps", "rediss") or "ssl" in self.query or in_url or in_options):
            return None
        tls: dict[str, Any] = {"cert_reqs": CERT_REQUIRED}
        for source in (in_url, in_options if isinstance(in_options, Mapping) else {}, self.ssl):
            tls |= {str(name).removeprefix("ssl_"): value for name, value in source.items()}
        for name, choices in _TLS_CHOICES.items():
            if isinstance(text := tls.get(name), str):
                if (choice := text.lower().removeprefix("cert_")) not in choices:
                    raise ConfigurationError(f"The TLS option {name!r} must be one of: {', '.join(choices)}.")
                tls[name] = choices[choice]
        return {"check_hostname": tls["cert_reqs"] != CERT_NONE, **tls}

    def redact(self, text: str) -> str:
        """Remove the URLs and the credentials from a client library's message."""
        return self.find_secrets().redact(text)

    def find_secrets(self) -> Secrets:
        secrets = Secrets()
        secrets.add([self.url, self.secret, self.secret.removeprefix("whsec_")])
        for server in self.servers:
            address = server.address
            parts = [server.url, address.username or "", address.password or "", address.path, address.query]
            secrets.add([*parts, *map(unquote, parts), *find_secret_options([server.query, self.options, self.ssl])])
        return secrets


def _split_urls(url: str, kind: str) -> list[str]:
    return list(dict.fromkeys(filter(None, url.split(";")))) if kind in ("rabbitmq", "redis", DIRECT) else [url]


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


def read_celery_brokers(value: Any, outbox: Mapping[str, Destination]) -> Mapping[str, Destination | str]:
    """Read ``PGBROKER["CELERY_BROKERS"]``. Each URL becomes a ``Destination``, which never shows it."""
    if not isinstance(value, Mapping) or not all(isinstance(key, str) and key and "://" not in key for key in value):
        raise ConfigurationError(
            "PGBROKER['CELERY_BROKERS'] must be a dict that maps Celery's queues or patterns to brokers, such as "
            "{'thumbnails': 'redis://...'}."
        )
    return MappingProxyType({plain(key): _read_celery_broker(key, plain(each), outbox) for key, each in value.items()})


def _read_celery_broker(key: str, target: object, outbox: Mapping[str, Destination]) -> Destination | str:
    place = f"PGBROKER['CELERY_BROKERS'][{key!r}]"
    if not isinstance(target, str) or not ("://" in target or target in outbox):
        raise ConfigurationError(
            f"{place} must be a broker URL, {OWN_BROKER!r} or the name of a destination in PGBROKER['OUTBOX']. "
            f"{suggest(str(target), outbox)}".rstrip()
        )
    if target in outbox:
        if not outbox[target].celery:
            raise ConfigurationError(
                f"{place} needs a Celery destination. Use a RabbitMQ, Redis or SQS destination with 'celery': True."
            )
        return target
    if target.startswith(OWN_BROKER):
        return OWN_BROKER
    if not all(_is_valid_url(each, DIRECT) for each in _split_urls(target, DIRECT)):
        raise ConfigurationError(f"{place} is invalid. Check its host and port, and percent-encode special characters.")
    return Destination(key, DIRECT, target)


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
    urls = _split_urls(url, kind)
    if len({each.partition("://")[0] for each in urls}) > 1:
        raise ConfigurationError("The failover URLs in 'url' must have one scheme. Write ';' in a password as %3B.")
    if not all(_is_valid_url(each, kind) for each in urls):
        raise ConfigurationError("'url' is invalid. Check its host and port, and percent-encode special characters.")
    if kind in ("webhook", "kafka") and "@" in urlsplit(url).netloc:
        advice = "Use 'options' for SASL" if kind == "kafka" else "Verify the signature instead"
        raise ConfigurationError(f"The 'url' of a {kind} destination cannot contain a user name. {advice}.")
    return kind


def _is_valid_url(url: str, kind: str) -> bool:
    try:
        address = urlsplit(url)
        servers = [urlsplit(f"//{each}") for each in address.netloc.split(",")] if kind == "kafka" else [address]
        has_servers = all(each.port != 0 and (each.hostname or kind in ("sqs", "dummy", DIRECT)) for each in servers)
    except ValueError:
        return False
    # An unescaped "/", "?" or "#" in a password moves the rest of it out of the network location.
    is_split = kind != "webhook" and (url.count("@") != address.netloc.count("@") or "#" in url)
    return has_servers and not is_split and bool(re.fullmatch("[!-~]+", url))


def _check_values(destination: Destination) -> None:
    if isinstance(destination.timeout, bool) or not 1 <= destination.timeout <= MAX_TIMEOUT_SECONDS:
        raise ConfigurationError(f"'timeout' must be between 1 and {MAX_TIMEOUT_SECONDS} seconds.")
    if destination.routing_key and not destination.exchange:
        raise ConfigurationError("'routing_key' requires 'exchange'. Remove it to publish directly to 'queue'.")
    for server in destination.servers if destination.kind in _PARAMETERS else ():
        _check_server(server)
    if destination.kind == "kafka":
        _check_kafka_security(destination.options)
    if fixed := _FIXED_OPTIONS.intersection(destination.options):
        raise ConfigurationError(f"Remove {min(fixed)!r} from 'options'. The outbox always waits for confirmation.")
    if destination.kind == "webhook" and not _has_signing_key(destination):
        raise ConfigurationError(
            f"'secret' must be at least {_MIN_SECRET_BYTES} bytes in base64. Create one with: "
            'echo "whsec_$(openssl rand -base64 32)"'
        )


def _check_server(server: Destination) -> None:
    """Reject the parts of a URL that the client would ignore or fail on."""
    path = server.address.path.removeprefix("/")
    if server.kind == "redis" and not re.fullmatch(r"/?\d*", path):
        raise ConfigurationError("The path of 'url' must be the number of a Redis database.")
    if server.kind in ("sqs", "kafka") and path:
        raise ConfigurationError(f"The 'url' of a {server.kind} destination takes no path or failover URL. Remove it.")
    for name in server.query:
        if not re.fullmatch(_PARAMETERS[server.kind], name):
            raise ConfigurationError(f"'url' cannot have the parameter {name!r}. Use 'options' or 'timeout' instead.")
    if server.query.get("ssl", "true").lower() not in ("true", "1", "yes", "on"):
        raise ConfigurationError("The parameter 'ssl' can only turn TLS on. Set it to true, or remove it.")
    if server.tls is None and server.ssl:
        raise ConfigurationError(f"'ssl' requires TLS. Start the URL with {server.address.scheme}s://.")


def _check_kafka_security(options: Mapping[str, Any]) -> None:
    if "security.protocol" not in options and any(str(name).startswith(("ssl.", "sasl.")) for name in options):
        raise ConfigurationError(
            "Add 'security.protocol' to 'options'. Without it, Kafka ignores the TLS and SASL options."
        )


def _has_signing_key(destination: Destination) -> bool:
    try:
        return len(destination.signing_key) >= _MIN_SECRET_BYTES
    except ValueError:
        return False
