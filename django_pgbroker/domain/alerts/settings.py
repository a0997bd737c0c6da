"""Validate ``PGBROKER["ALERTS"]``."""

from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from email.utils import parseaddr
from typing import Any
from urllib.parse import urlsplit

from django_pgbroker.domain.alerts.rules import AlertKind
from django_pgbroker.domain.errors import ConfigurationError, show_value
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.validation import plain


@dataclass(frozen=True)
class AlertSettings:
    """The options of ``ALERTS``. ``None`` selects a default that depends on Django's settings."""

    enabled: bool | None = None
    recipients: tuple[str, ...] | None = None
    webhooks: tuple[str, ...] = field(default=(), repr=False)
    exclude: tuple[str, ...] = ()
    site_url: str | None = None
    mailer: str | None = None

    @property
    def kinds(self) -> frozenset[AlertKind]:
        return frozenset(kind for kind in AlertKind if kind not in self.exclude)


def read_alerts(given: Any) -> AlertSettings:
    """Raise ``ConfigurationError`` for an invalid option. The message never contains a webhook's URL."""
    if given is None:
        return AlertSettings()
    if not isinstance(given, Mapping):
        raise ConfigurationError(
            f"PGBROKER['ALERTS'] must be a dict, got {type(given).__name__}. To turn alerts off, use "
            "{'enabled': False}."
        )
    known = [each.name for each in fields(AlertSettings)]
    for key in given:
        if key not in known:
            raise ConfigurationError(
                f"Unknown option {show_value(key)} in PGBROKER['ALERTS']. {suggest(str(key), known)}"
            )
    options = {key: _read_option(key, plain(value)) for key, value in given.items() if value is not None}
    settings = AlertSettings(**options)
    for address in settings.recipients or ():
        if "@" not in parseaddr(address)[1] or not address.isprintable():
            raise _invalid("recipients", f"contains {show_value(address)}, which is not an email address.")
    for number, url in enumerate(settings.webhooks, 1):
        if not _is_url(url):
            raise _invalid("webhooks", f"must contain http or https URLs without a user name. Check entry {number}.")
    for kind in settings.exclude:
        if kind not in list(AlertKind):
            hint = suggest(kind, [each.value for each in AlertKind])
            raise _invalid("exclude", f"contains the unknown alert {show_value(kind)}. {hint}")
    if settings.site_url is not None and not _is_url(settings.site_url):
        raise _invalid("site_url", "must be a URL such as 'https://shop.example.com'.")
    return settings


def _read_option(key: str, value: Any) -> Any:
    if key == "enabled":
        if not isinstance(value, bool):
            raise _invalid(key, f"must be True, False or None, got {show_value(value)}.")
        return value
    if key in ("site_url", "mailer"):
        if not isinstance(value, str) or not value:
            raise _invalid(key, f"must be a non-empty string, got {show_value(value)}.")
        return value
    if not isinstance(value, list | tuple) or not all(isinstance(each, str) for each in value):
        raise _invalid(key, "must be a list of strings.")
    return tuple(dict.fromkeys(map(plain, value)))


def _is_url(text: str) -> bool:
    try:
        parts = urlsplit(text)
        has_address = bool(parts.hostname) and parts.port != 0 and parts.username is None
    except ValueError:
        return False
    return (
        has_address and parts.scheme in ("http", "https") and text.isascii() and text.isprintable() and " " not in text
    )


def _invalid(key: str, problem: str) -> ConfigurationError:
    return ConfigurationError(f"PGBROKER['ALERTS'][{key!r}] {problem}")
