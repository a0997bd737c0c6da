"""Find the project's Celery app, and import its tasks as a Celery worker would."""

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from importlib import import_module
from typing import Any

from celery import _state
from django.conf import settings
from django.utils.module_loading import autodiscover_modules

from django_pgbroker.domain.errors import ConfigurationError

SCHEME = "pgbroker"

#: The names of the broker's URL in Django's settings, with the usual namespace and without one. If no app reads the
#: setting, only the first is an error, because earlier releases ignored the other.
URL_SETTINGS = ("CELERY_BROKER_URL", "BROKER_URL")

#: The name of the app that Celery creates if code uses it before the project's app exists.
_FALLBACK_APP = "default"

IMPORT_APP = (
    "Import the module that creates your app in your project's __init__.py, or add it to PGBROKER['JOB_MODULES']."
)

_found: Any = None


def is_pgbroker_url(url: object) -> bool:
    return isinstance(url, str) and url.startswith(f"{SCHEME}://")


def list_all_apps() -> list[Any]:
    """Return the project's Celery apps, the current one first. ``celery.current_app`` would create one."""
    apps = dict.fromkeys([_state._tls.current_app, _state.default_app, *_state._get_active_apps()])
    return [app for app in apps if app and app.main != _FALLBACK_APP]


def list_apps() -> list[Any]:
    """Return the apps that publish to ``pgbroker://``."""
    return list(filter(uses_pgbroker, list_all_apps()))


def uses_pgbroker(app: Any) -> bool:
    if is_in_settings():
        return is_pgbroker_url(app.conf.broker_write_url)
    with suppress(Exception):  # The configuration of an app that has nothing to do with us is not ours to check.
        return is_pgbroker_url(app.conf.broker_write_url)
    return False


def is_in_settings(names: Sequence[str] = URL_SETTINGS) -> bool:
    """Return whether the environment or Django's settings ask for ``pgbroker://``."""
    urls = [os.environ.get("CELERY_BROKER_URL"), *(getattr(settings, name, None) for name in names)]
    return is_pgbroker_url(next(filter(None, urls), None))


def find_app() -> Any:
    """Return the Celery app that uses ``pgbroker://``, or ``None``. Import it if only the settings reveal it."""
    global _found  # noqa: PLW0603
    if _found is None:
        if not list_apps() and is_in_settings():
            _import_app()
        _found = next(iter(list_apps()), None)
    return _found


def use_app(app: Any) -> None:
    """Prefer the app that Celery's worker was started with to any other."""
    global _found  # noqa: PLW0603
    _found = app


@contextmanager
def using_any_app() -> Iterator[Any]:
    """Treat the project's app as the one that uses ``pgbroker://``, whatever its broker URL is now."""
    if (previous := find_app()) is None and not list_all_apps():
        _import_app()
    if (app := previous or next(iter(list_all_apps()), None)) is None:
        raise ConfigurationError(f"This project has no Celery app. {IMPORT_APP}")
    use_app(app)
    try:
        yield app
    finally:
        use_app(previous)


def _import_app() -> None:
    """Look where ``celery --app`` would, then in the ``tasks`` modules, which often import the app."""
    if name := os.environ.get("CELERY_APP"):
        import_module("celery.app.utils").find_app(name)
        return
    package = (settings.SETTINGS_MODULE or "").partition(".")[0]
    try:
        import_module(f"{package}.celery")
    except (ModuleNotFoundError, TypeError) as error:
        if not f"{package}.celery".startswith(getattr(error, "name", None) or ""):
            raise
        autodiscover_modules("tasks")


def get_app() -> Any:
    """Like ``find_app()``, for code that only runs if there is such an app."""
    if (app := find_app()) is None:
        raise ConfigurationError(
            f"No Celery app has the broker URL 'pgbroker://'. {IMPORT_APP} For the celery program, pass `-A proj`."
        )
    return app


@cache
def read_setting(app: Any, name: str) -> Any:
    """Return a setting that is needed for every task. One lookup in ``app.conf`` costs as much as an empty task."""
    return app.conf[name]
