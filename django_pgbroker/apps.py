"""The Django app: connects the migrate hooks and checks, and finds the job types of the project."""

from typing import Any

from django.apps import AppConfig
from django.db.models.signals import post_migrate, pre_migrate
from django.utils.translation import gettext_lazy as _

from django_pgbroker.conf import get_settings
from django_pgbroker.registry import discover


class PgbrokerConfig(AppConfig):
    """Configuration of django_pgbroker."""

    name = "django_pgbroker"
    label = "django_pgbroker"
    verbose_name = _("PostgreSQL broker")
    default_auto_field = "django.db.models.BigAutoField"

    def import_models(self) -> None:
        """Import the models, and connect a receiver that must run before those of ``auth`` and ``contenttypes``."""
        super().import_models()
        post_migrate.connect(self._add_permissions, sender=self)

    def _add_permissions(self, *, using: str, **_: Any) -> None:
        """Give permissions the same IDs after ``migrate`` as after ``flush``, so that the project's fixtures load.

        Django would use the order of the migrations in one case and the order of the imports in the other.
        """
        from django_pgbroker.migrations._schema_change import add_permissions  # noqa: PLC0415

        add_permissions(self.label, using, in_new_database=True)

    def ready(self) -> None:
        """Called by Django when all models are loaded.

        Raises:
            ConfigurationError: ``settings.PGBROKER`` is wrong; no process starts with it.
        """
        get_settings()
        # Django demands it: these modules need the loaded app registry.
        from django_pgbroker import checks  # noqa: F401, PLC0415
        from django_pgbroker.migrations._hooks import (  # noqa: PLC0415
            prepare_migrated_schema,
            reconcile_schema,
        )

        pre_migrate.connect(reconcile_schema, sender=self)
        post_migrate.connect(prepare_migrated_schema, sender=self)
        discover()
