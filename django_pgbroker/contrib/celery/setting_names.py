"""Name Celery's settings as a project spells them: with its namespace, by their old names, or on ``app.conf``."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any

from celery.app.defaults import DEFAULTS
from django.conf import settings

from django_pgbroker.contrib.celery.app import list_all_apps
from django_pgbroker.contrib.celery.internals import to_old_name

#: The settings that the manual shows. It spells them for the namespace ``CELERY``.
_IN_MANUAL = ("broker_transport_options", "result_backend", "task_annotations", "beat_schedule", "worker_pool")


def spell(conf: Any, name: str) -> str:
    """Return the name to edit for a setting to take effect. That is where its value comes from, if it has one."""
    value, prefixed, old = conf.get(name), _add_prefix(conf, name), to_old_name(name)
    changes, source = conf.maps[:2]
    has_source = any(True for _ in source)
    # Without a source, Celery refuses a mix of old and new names on app.conf.
    attribute = f"app.conf.{old if conf.deprecated_settings and not (has_source or conf.prefix) else name}"
    for key in (prefixed, name, old):
        if key in changes and changes[key] is value:
            return attribute if key in (name, old) else f"app.conf.{key}"
    for key in (prefixed, name, old):
        if key in source and source[key] is value:
            return key
    if not has_source:
        return attribute
    if conf.prefix:
        return prefixed
    if getattr(source, "obj", None) is settings or conf.deprecated_settings:  # Django only has upper-case settings.
        return old if name in DEFAULTS else attribute
    return name


def _add_prefix(conf: Any, name: str) -> str:
    prefixed = f"{conf.prefix or ''}{name}"
    return prefixed.upper() if (conf.prefix or "").isupper() else prefixed


def find_unread(conf: Any, names: Sequence[str] = _IN_MANUAL) -> Iterator[tuple[str, str]]:
    """Yield a message and a hint for each of the manual's settings that Django's settings have, but no app uses."""
    confs = [conf, *(app.conf for app in list_all_apps())]
    for name in names:
        right = spell(conf, name)
        for given in dict.fromkeys((f"CELERY_{name.upper()}", _add_prefix(conf, name), to_old_name(name))):
            value = getattr(settings, given, None)
            if value and given != right and not any(_has_value(each, name, value) for each in confs):
                yield (
                    f"Celery doesn't read the setting {given}. Your app uses {right} instead.",
                    f"Move the value to {right}, or remove {given}.",
                )


def _has_value(conf: Any, name: str, value: object) -> bool:
    """The project may pass a setting on by itself, or add to it."""
    with suppress(Exception):  # Another app's configuration is not ours to check.
        for used in (conf[name], getattr(conf, name)):  # The attribute prefers an environment variable.
            if isinstance(value, Mapping) and isinstance(used, Mapping):
                used = {key: used[key] for key in value if key in used}  # noqa: PLW2901
            if used == value or (isinstance(used, list | tuple | str) and value in used):
                return True
    return False
