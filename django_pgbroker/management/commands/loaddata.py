"""``manage.py loaddata``, which restores this app's configuration but no jobs. See ``management.overrides``."""

from functools import cached_property
from typing import Any

from django.core.management import CommandError
from django.core.serializers.base import DeserializedObject

from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.management.overrides import APP_LABEL, find_overridden_command
from django_pgbroker.operations.setup.fixtures import (
    CONFIGURATION_MODELS,
    ConfigurationLoader,
    has_tables,
    is_configured,
)


class Command(find_overridden_command("loaddata")):  # type: ignore[misc]
    """Match this app's rows by name, because their IDs differ between databases."""

    @cached_property
    def _warnings(self) -> set[str]:
        return set()

    @cached_property
    def _has_tables(self) -> bool:
        return has_tables(self.using)

    @cached_property
    def _loader(self) -> ConfigurationLoader:
        return ConfigurationLoader(self.using, self._warn)

    def load_label(self, fixture_label: str) -> None:
        """Store this app's rows last, because they refer to each other in any order."""
        self._rows: list[Any] = []
        super().load_label(fixture_label)
        if self._rows:
            try:
                self._loader.load(self._rows)
            except PgbrokerError as error:
                raise CommandError(f"Problem installing fixture {fixture_label!r}: {error}") from error

    def save_obj(self, obj: DeserializedObject) -> Any:
        """Save an object, or keep it for later, and return whether it is loaded."""
        row, meta = obj.object, obj.object._meta
        if meta.app_label != APP_LABEL:
            return super().save_obj(obj)
        if meta.app_config in self.excluded_apps or type(row) in self.excluded_models:
            return False
        if type(row) not in CONFIGURATION_MODELS:
            self._warn("Skipping the jobs and history of django_pgbroker. To copy them, use pg_dump and pg_restore.")
        elif self._has_tables:
            self._rows.append(row)
            return True
        elif is_configured(row):
            self._warn(f"Skipping the schedules and settings of django_pgbroker: {self.using!r} stores no jobs.")
        return False

    def _warn(self, message: str) -> None:
        if message not in self._warnings:
            self._warnings.add(message)
            self.stderr.write(message, self.style.WARNING)
