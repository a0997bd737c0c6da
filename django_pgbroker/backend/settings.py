"""Read the entries of the ``TASKS`` setting that use this backend."""

from collections.abc import Mapping
from difflib import get_close_matches
from fnmatch import fnmatchcase
from functools import cache
from typing import Any

from django.conf import settings
from django.core.signals import setting_changed
from django.utils.module_loading import import_string

from django_pgbroker.backend.framework import DEFAULT_TASK_QUEUE_NAME
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError, show_value
from django_pgbroker.domain.options import describe_unknown


def broker_backends() -> dict[str, Mapping[str, Any]]:
    """Return the entries that use ``PgBrokerBackend`` or a subclass, by alias."""
    entries = getattr(settings, "TASKS", {})
    return {alias: entry for alias, entry in entries.items() if _is_broker(entry.get("BACKEND", ""))}


@cache
def _is_broker(path: str) -> bool:
    try:
        return getattr(import_string(path), "uses_pgbroker", False)
    except ImportError:  # Django reports this when the backend is used.
        return False


def read_job_options(alias: str, options: Mapping[str, Any], *, is_subclass: bool) -> Mapping[str, Mapping[str, Any]]:
    """Validate a backend's ``OPTIONS``, and return the job options by task path or pattern.

    A subclass can have options of its own, unless they look like a misspelling of ``JOB_OPTIONS``.
    """
    place, example = f"TASKS[{alias!r}]['OPTIONS']", "{'JOB_OPTIONS': {'shop.tasks.*': {'max_attempts': 5}}}"
    patterns = options.get("JOB_OPTIONS", {}) if isinstance(options, Mapping) else None
    if not isinstance(patterns, Mapping) or not all(
        isinstance(pattern, str) and isinstance(each, Mapping) for pattern, each in patterns.items()
    ):
        raise ConfigurationError(f"{place} must look like {example}, got {show_value(options)}.")
    for key in map(str, options.keys() - {"JOB_OPTIONS"}):
        if not is_subclass or get_close_matches(key.upper(), ["JOB_OPTIONS"], cutoff=0.85):
            raise ConfigurationError(f"{place}: {describe_unknown(key, ['JOB_OPTIONS'])} For example: {example}.")
    return patterns


@cache
def configured_options(task_path: str) -> Mapping[str, Any]:
    """Return a task's job options from the settings. All aliases apply, because a task has only one job type."""
    merged: dict[str, Any] = {}
    for alias, entry in broker_backends().items():
        # Each backend checks the names of its own options.
        for pattern, options in read_job_options(alias, entry.get("OPTIONS", {}), is_subclass=True).items():
            if fnmatchcase(task_path, pattern):
                merged.update(options)
    return merged


def _clear_options(**_: object) -> None:
    configured_options.cache_clear()


setting_changed.connect(_clear_options)


def broker_queue(queue_name: str) -> str:
    """Return the job queue for a task's ``queue_name``."""
    return get_settings().default_queue if queue_name == DEFAULT_TASK_QUEUE_NAME else queue_name
