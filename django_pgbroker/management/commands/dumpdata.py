"""``manage.py dumpdata``, without the job tables unless you name them. See ``management.overrides``."""

from typing import Any

from django.db import DEFAULT_DB_ALIAS

from django_pgbroker.management.overrides import APP_LABEL, find_overridden_command
from django_pgbroker.operations.setup.installation import has_stored_work


class Command(find_overridden_command("dumpdata")):  # type: ignore[misc]
    """Exclude this app from a dump of the whole project."""

    def handle(self, *app_labels: str, **options: Any) -> Any:
        """Dump the data, and warn if that leaves jobs behind."""
        excluded = options.get("exclude", [])
        if not app_labels and APP_LABEL not in excluded:
            options["exclude"] = [*excluded, APP_LABEL]
            if options["verbosity"] and has_stored_work(options.get("database", DEFAULT_DB_ALIAS)):
                self.stderr.write(
                    "The dump doesn't include the jobs, dead letters and schedules of django_pgbroker. Back them up "
                    "with pg_dump. To hide this warning, pass --exclude django_pgbroker.",
                    self.style.WARNING,
                )
        return super().handle(*app_labels, **options)
