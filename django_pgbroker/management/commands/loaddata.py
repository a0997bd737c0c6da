"""``manage.py loaddata``, which skips rows of the job tables. See ``management.overrides``."""

from functools import cached_property
from typing import Any

from django.core.serializers.base import DeserializedObject

from django_pgbroker.management.fixture_ids import FixtureIds
from django_pgbroker.management.overrides import APP_LABEL, find_overridden_command


class Command(find_overridden_command("loaddata")):  # type: ignore[misc]
    """Load the rest of a fixture that contains rows of this app."""

    _has_warned = False

    @cached_property
    def _ids(self) -> FixtureIds:
        return FixtureIds()

    def handle(self, *labels: str, **options: Any) -> Any:
        """Warn at any verbosity, because a test's fixtures are loaded with none."""
        with self._ids:
            output = super().handle(*labels, **options)
        if names := ", ".join(self._ids.list_names(options["database"])):
            self.stderr.write(
                "The fixture refers to permissions or content types by IDs that depend on the release of "
                f"django_pgbroker that created the database. Here, {names}. Check them, and dump the fixture again "
                "with --natural-foreign --exclude auth.permission --exclude contenttypes.",
                self.style.WARNING,
            )
        return output

    def save_obj(self, obj: DeserializedObject) -> Any:
        """Save an object of any other app, and return whether it was saved."""
        if obj.object._meta.app_label != APP_LABEL:
            self._ids.add(obj)
            return super().save_obj(obj)
        if self.verbosity and not self._has_warned:
            self._has_warned = True
            self.stderr.write(
                "Skipping the rows of django_pgbroker. To copy jobs and schedules, use pg_dump and pg_restore.",
                self.style.WARNING,
            )
        return False
