"""``manage.py loaddata``, which skips rows of the job tables. See ``management.overrides``."""

from typing import Any

from django.core.serializers.base import DeserializedObject

from django_pgbroker.management.overrides import APP_LABEL, find_overridden_command


class Command(find_overridden_command("loaddata")):  # type: ignore[misc]
    """Load the rest of a fixture that contains rows of this app."""

    _has_warned = False

    def save_obj(self, obj: DeserializedObject) -> Any:
        """Save an object of any other app, and return whether it was saved."""
        if obj.object._meta.app_label != APP_LABEL:
            return super().save_obj(obj)
        if self.verbosity and not self._has_warned:
            self._has_warned = True
            self.stderr.write(
                "Skipping the rows of django_pgbroker. To copy jobs and schedules, use pg_dump and pg_restore.",
                self.style.WARNING,
            )
        return False
