"""``manage.py dumpdata``, with this app's configuration but without its jobs. See ``management.overrides``."""

from typing import Any

from django.apps import apps
from django.db import DEFAULT_DB_ALIAS

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.formatting import counted
from django_pgbroker.management.overrides import APP_LABEL, find_overridden_command
from django_pgbroker.operations.setup.fixtures import (
    CONFIGURATION_MODELS,
    NAME_MODELS,
    can_read_configuration,
    has_tables,
)
from django_pgbroker.operations.setup.installation import count_unfinished_work
from django_pgbroker.tenancy import ALL_TENANTS, unless_active


class Command(find_overridden_command("dumpdata")):  # type: ignore[misc]
    """In a dump of the whole project, include only those rows of this app that ``loaddata`` can restore."""

    def handle(self, *app_labels: str, **options: Any) -> Any:
        excluded = options.get("exclude", [])
        if not app_labels and APP_LABEL not in excluded:
            options["exclude"] = [*excluded, *self._list_excluded(options.get("database", DEFAULT_DB_ALIAS))]
        referring = {model._meta.label_lower for model in CONFIGURATION_MODELS if model not in NAME_MODELS}
        if referring.intersection(map(str.lower, app_labels)) and not options.get("primary_keys"):
            app_labels += tuple(model._meta.label for model in NAME_MODELS)
        with unless_active(ALL_TENANTS):
            return super().handle(*app_labels, **options)

    def _list_excluded(self, alias: str) -> list[str]:
        for other in get_settings().databases:
            if other != alias and get_settings().has_several_databases:
                self._warn(f"the schedules and jobs in the database {other!r}. Dump it too, with --database {other}")
        if not has_tables(alias):
            return [APP_LABEL]
        if not can_read_configuration(alias):
            self._warn("any schedules or jobs, which this login can't read. Run migrate, and use its login")
            return [APP_LABEL]
        jobs, dead_letters = count_unfinished_work(alias) or (0, 0)
        if jobs or dead_letters:
            work = f"{counted(jobs, 'unfinished job')} and {counted(dead_letters, 'dead letter')}"
            self._warn(f"{work} in the database {alias!r}. To keep them, use pg_dump")
        models = apps.get_app_config(APP_LABEL).get_models()
        return [model._meta.label for model in models if model not in CONFIGURATION_MODELS]

    def _warn(self, missing: str) -> None:
        """Warn at any verbosity, because the dump may be the only backup."""
        self.stderr.write(
            f"django_pgbroker: The dump doesn't include {missing}. To leave the app out and hide this warning, pass "
            f"--exclude {APP_LABEL}.",
            self.style.WARNING,
        )
