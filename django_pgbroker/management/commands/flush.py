"""``manage.py flush``, which also empties the job tables of a test database. See ``management.overrides``."""

from typing import Any

from django.db import IntegrityError, connections

from django_pgbroker.management.overrides import find_overridden_command
from django_pgbroker.migrations._schema_change import HOW_TO_DISCARD
from django_pgbroker.operations.setup.installation import is_installed
from django_pgbroker.testing.cleanup import forget_inline_jobs, reset_for_flush
from django_pgbroker.testing.database import is_test_database


class Command(find_overridden_command("flush")):  # type: ignore[misc]
    """Delete jobs only while tests are running. Elsewhere, workers and other projects may be using them.

    ``post_migrate`` can't do this: it doesn't say who sent it, and some tests flush without it.
    """

    def handle(self, *args: Any, **options: Any) -> Any:
        alias = options["database"]
        forget_inline_jobs()
        if connections[alias].vendor != "postgresql" or not is_installed(alias):
            return super().handle(*args, **options)
        if options["interactive"] or not is_test_database(alias, connections[alias].connection.info.dbname):
            output = super().handle(*args, **options)
            self.stderr.write(
                "flush doesn't delete the jobs and schedules of django_pgbroker, so workers will still run them. "
                f"{HOW_TO_DISCARD}",
                self.style.WARNING,
            )
            return output
        try:
            reset_for_flush(alias)  # Do this first, to keep what the project's post_migrate receivers create.
        except IntegrityError:  # One of the project's rows has a foreign key to a tenant or a queue.
            output = super().handle(*args, **options)
            reset_for_flush(alias)
            return output
        return super().handle(*args, **options)
