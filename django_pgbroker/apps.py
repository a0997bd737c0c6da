"""The app configuration. It validates the settings, connects the checks and migrate hooks, and discovers job types."""

import os
import re
import sys
from collections.abc import Mapping
from contextlib import suppress
from importlib import import_module
from importlib.util import find_spec
from types import ModuleType
from typing import Any

from django.apps import AppConfig, apps
from django.conf import settings
from django.core.checks import Tags, register
from django.db.models.signals import post_migrate, pre_migrate
from django.utils.module_loading import import_string, module_has_submodule
from django.utils.translation import gettext_lazy as _

from django_pgbroker import checks, telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.destinations import OWN_BROKER
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.lazy import lazy_function
from django_pgbroker.runtime.db import tenant_cursors
from django_pgbroker.runtime.discovery import discover

_reconcile_schema = lazy_function("django_pgbroker.migrations._hooks.reconcile_schema")
_announce_removal = lazy_function("django_pgbroker.migrations._hooks.announce_removal")
_prepare_migrated_schema = lazy_function("django_pgbroker.migrations._hooks.prepare_migrated_schema")
_exit_on_early_sigterm = lazy_function("django_pgbroker.runtime.stopping.exit_on_early_sigterm")

_LONG_RUNNING_COMMANDS = frozenset({"pgbroker_worker", "pgbroker_scheduler", "pgbroker_reaper"})


class PgbrokerConfig(AppConfig):
    name = "django_pgbroker"
    label = "django_pgbroker"
    verbose_name = _("PostgreSQL broker")
    default_auto_field = "django.db.models.BigAutoField"

    def __init__(self, app_name: str, app_module: ModuleType | None) -> None:
        """Django calls this before it imports models and jobs, which takes most of a command's startup time."""
        super().__init__(app_name, app_module)
        if _LONG_RUNNING_COMMANDS.intersection(sys.argv[1:2]):
            _exit_on_early_sigterm()

    def import_models(self) -> None:
        """Import the models, and connect a receiver that must run before those of ``auth`` and ``contenttypes``."""
        super().import_models()
        post_migrate.connect(self._add_permissions, sender=self)
        if apps.is_installed("cachalot"):
            # It would miss the writes of workers, and serve one tenant's rows to another. It reads this in ready().
            settings.CACHALOT_UNCACHABLE_APPS = (*getattr(settings, "CACHALOT_UNCACHABLE_APPS", ()), self.label)

    def _add_permissions(self, *, using: str, apps: Any = apps, **_: Any) -> None:
        """Give permissions the same IDs after ``migrate`` as after ``flush``, so that the project's fixtures load.

        Django would use the order of the migrations in one case and the order of the imports in the other.
        """
        from django_pgbroker.migrations._schema_change import add_permissions  # noqa: PLC0415

        if not any(app.label == self.label for app in apps.get_app_configs()):  # Only other apps have been migrated.
            return
        add_permissions(self.label, using, after_migrate=True)

    def ready(self) -> None:
        """Raise ``ConfigurationError`` if the settings are invalid, so that no process starts with them."""
        _hide_setting_in_error_reports()
        get_settings()
        telemetry.enable_loggers()
        register(checks.check_settings)
        register(checks.check_admin)
        register(checks.check_job_modules)
        register(checks.check_fixture_commands)
        register(checks.check_credentials, Tags.security, deploy=True)
        register(checks.check_inline, deploy=True)
        pre_migrate.connect(_reconcile_schema, sender=self)
        pre_migrate.connect(_announce_removal, sender=self)
        post_migrate.connect(_prepare_migrated_schema, sender=self)
        tenant_cursors.install()
        if get_settings().worker_in_process:
            import_module("django_pgbroker.in_process.servers").install()
        discover()
        if tasks := _import_task_registration():
            tasks.discover_tasks()
        if celery := _import_celery_adapter():
            celery.install()


def _hide_setting_in_error_reports() -> None:
    """Hide ``PGBROKER`` in error reports, which would show outbox URLs and the sensitive arguments of schedules."""
    # A project's own filter need not have the attribute.
    with suppress(ImportError, AttributeError):
        report_filter = import_string(settings.DEFAULT_EXCEPTION_REPORTER_FILTER)
        hidden = report_filter.hidden_settings
        if not hidden.search("PGBROKER"):
            report_filter.hidden_settings = re.compile(f"{hidden.pattern}|^PGBROKER$", hidden.flags)


def _import_celery_adapter() -> ModuleType | None:
    """Import the adapter only if the project uses Celery, which a later app's ``ready()`` may be first to import."""
    if not (sys.modules.get("celery") or _names_own_broker() or _has_celery_module()):
        return None
    try:
        return import_module("django_pgbroker.contrib.celery")
    except ModuleNotFoundError as error:
        raise ConfigurationError(
            f"The broker URL 'pgbroker://' needs Celery ({error}). Run: pip install 'django-pgbroker[celery]'"
        ) from error


def _names_own_broker() -> bool:
    """Return whether a setting asks for ``pgbroker://``, with any namespace or none."""
    if url := os.environ.get("CELERY_BROKER_URL"):
        return url.startswith(OWN_BROKER)
    urls = [getattr(settings, name) for name in dir(settings) if name.endswith(("BROKER_URL", "BROKER_WRITE_URL"))]
    urls = [url for url in urls if issubclass(type(url), str)]  # isinstance() would evaluate a lazy object.
    return any(str(url).startswith(OWN_BROKER) for url in (getattr(settings, "CELERY_BROKER_URL", None), *urls))


def _has_celery_module() -> bool:
    """Return whether the project has the usual ``celery.py``, which can set the URL itself."""
    package = sys.modules.get((settings.SETTINGS_MODULE or "").partition(".")[0])
    return bool(package and module_has_submodule(package, "celery") and find_spec("celery"))


def _import_task_registration() -> ModuleType | None:
    """Import the backend only if ``TASKS`` uses it or a subclass, because Django 5.2 has no Tasks framework."""
    entries = getattr(settings, "TASKS", None)
    # On Django 5.2, a project can use this name for a setting of its own.
    for alias, entry in entries.items() if isinstance(entries, Mapping) else ():
        path = entry.get("BACKEND", "") if isinstance(entry, Mapping) else ""
        try:
            if not path.startswith("django.") and getattr(import_string(path), "uses_pgbroker", False):
                return import_module("django_pgbroker.backend.registration")
        except ImportError as error:
            if path.startswith("django_pgbroker."):
                raise ConfigurationError(
                    f"TASKS[{alias!r}]['BACKEND'] cannot be imported: {str(error).rstrip('.')}. The backend's path is "
                    "'django_pgbroker.backend.PgBrokerBackend'."
                ) from error
    return None
