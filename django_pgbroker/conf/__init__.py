"""Access to the validated ``PGBROKER`` setting. ``declarations`` lists its keys, and ``validation`` checks them."""

from contextvars import ContextVar
from functools import cache

from django.conf import settings as django_settings
from django.core.signals import setting_changed
from django.utils import timezone

from django_pgbroker.conf.declarations import (
    MAX_ATOMIC_SECONDS,
    MAX_ATTEMPTS,
    MAX_INTERRUPTIONS,
    MAX_PARTITIONS,
    MAX_SNOOZES,
    MAX_TIMEOUT_SECONDS,
    PARTITION_PERIODS,
    Settings,
    describe_settings,
)
from django_pgbroker.conf.validation import read_settings
from django_pgbroker.domain.schedules.time_zones import DefaultZone
from django_pgbroker.domain.validation import ProjectTime

__all__ = [
    "MAX_ATOMIC_SECONDS",
    "MAX_ATTEMPTS",
    "MAX_INTERRUPTIONS",
    "MAX_PARTITIONS",
    "MAX_SNOOZES",
    "MAX_TIMEOUT_SECONDS",
    "PARTITION_PERIODS",
    "Settings",
    "current_database",
    "describe_settings",
    "get_settings",
    "is_configured",
    "read_settings",
    "selected_database",
]


@cache
def get_settings() -> Settings:
    """Return the settings, or raise ``ConfigurationError``. They are cached until a test overrides them."""
    return read_settings(getattr(django_settings, "PGBROKER", {}), django_settings.DATABASES)


def is_configured(key: str) -> bool:
    """Return whether the project has given a value for a key of ``PGBROKER``, even if it is the default."""
    return key in getattr(django_settings, "PGBROKER", {})


#: The database that the current admin request shows.
selected_database: ContextVar[str | None] = ContextVar("pgbroker_selected_database", default=None)


def current_database() -> str:
    """Return the alias for code that names no database, queue or ID: the selected one, or the default queue's."""
    settings = get_settings()
    return selected_database.get() or settings.database_of(settings.default_queue)


def _forget_settings(*, setting: str, **_: object) -> None:
    if setting in ("PGBROKER", "DATABASES"):
        get_settings.cache_clear()


setting_changed.connect(_forget_settings)
DefaultZone.read_setting = lambda: django_settings.TIME_ZONE
ProjectTime.find_naive_zone = lambda: None if django_settings.USE_TZ else timezone.get_default_timezone()
ProjectTime.find_current_zone = timezone.get_current_timezone
ProjectTime.read_now = lambda: timezone.now()  # noqa: PLW0108 - a test can replace the function
