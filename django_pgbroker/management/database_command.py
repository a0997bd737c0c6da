"""Choose the databases of a command that is run without ``--database``."""

from argparse import ArgumentParser, Namespace
from collections.abc import Sequence
from typing import Any

from django.core.management.base import CommandError

from django_pgbroker.conf import current_database, get_settings
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.names import OUTBOX_QUEUE
from django_pgbroker.domain.options import read_number
from django_pgbroker.management.database_output import DatabaseOutput
from django_pgbroker.management.exit_codes import ExitCode
from django_pgbroker.management.listing import write_json
from django_pgbroker.management.printable_command import PrintableCommand


def add_database_option(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--database",
        help="Use only this database alias. By default, the command follows PGBROKER['DATABASE'] and "
        "PGBROKER['QUEUE_DATABASES'].",
    )


class DatabaseCommand(PrintableCommand):
    """A command that chooses its databases if ``--database`` is not given, and runs once for each.

    Subclasses implement ``handle_database()``, which receives an alias as the option ``database``.
    """

    #: Whether to run once for each database. A subcommand sets this with ``parser.set_defaults()``.
    covers_all_databases = False
    #: The options that contain job or run group IDs.
    id_options: Sequence[str] = ()
    #: From best to worst. Finding nothing in one database is not a failure if the command succeeded in another.
    exit_statuses: Sequence[int] = (
        ExitCode.NOTHING,
        ExitCode.DONE,
        ExitCode.IN_PART,
        ExitCode.NOT_PERMITTED,
        ExitCode.USAGE,
        ExitCode.ERROR,
    )

    def handle_database(self, *args: Any, **options: Any) -> None:
        raise NotImplementedError

    def handle(self, *_args: Any, **options: Any) -> None:
        try:
            aliases = [options["database"]] if options.get("database") else self.choose_databases(Namespace(**options))
        except PgbrokerError as error:
            raise CommandError(str(error), returncode=self.exit_statuses[-1]) from error
        if len(aliases) == 1:
            self.handle_database(**options | {"database": aliases[0]})
        else:
            self._handle_each(aliases, options)

    def choose_databases(self, options: Namespace) -> Sequence[str]:
        settings = get_settings()
        if not settings.has_several_databases or "database" not in options:
            return [settings.database]
        if getattr(options, "covers_all_databases", self.covers_all_databases):
            return settings.databases
        named = self.find_named_databases(options)
        if len(named) > 1:
            places = ", and ".join(f"{name} is in database {alias!r}" for alias, name in named.items())
            raise CommandError(f"This command uses one database, but {places}. Run it separately for each database.")
        if named:
            return list(named)
        alias = current_database()
        others = ", ".join(each for each in settings.databases if each != alias)
        self.stderr.write(f"Using database {alias!r}. Pass --database to select another: {others}.", str)
        return [alias]

    def find_named_databases(self, options: Namespace) -> dict[str, str]:
        """Map the database of each queue and ID on the command line to one of them, for the error message."""
        settings = get_settings()
        named = {settings.database_of_id(row_id): f"ID {row_id}" for row_id in self.find_ids(options)}
        if (queue := self.find_queue(options)) and queue != OUTBOX_QUEUE:
            named[settings.database_of(queue)] = f"queue {queue!r}"
        return named

    def find_ids(self, options: Namespace) -> list[int]:
        ids: list[int] = []
        for value in filter(None, map(vars(options).get, self.id_options)):
            ids += filter(None, map(read_number, value if isinstance(value, list | tuple) else [value]))
        return ids

    def find_queue(self, options: Namespace) -> str | None:
        return getattr(options, "queue", None)

    def finish_json(self, merged: dict[str, Any], status: int) -> dict[str, Any]:
        """Correct the keys that the general rules can't merge."""
        return merged

    def _handle_each(self, aliases: Sequence[str], options: dict[str, Any]) -> None:
        """Run the command in each database, even if it fails in one of them."""
        stdout = self.stdout
        self.stdout = output = DatabaseOutput(stdout, is_json=bool(options.get("json")))
        results: dict[str, dict[str, Any]] = {alias: {"exit_status": 0, "error": None} for alias in aliases}
        try:
            for alias, result in results.items():
                output.alias = alias
                try:
                    self.handle_database(**options | {"database": alias})
                except CommandError as error:
                    result.update(exit_status=error.returncode, error=str(error))
                except SystemExit as stop:
                    result.update(exit_status=stop.code)
        finally:
            self.stdout = stdout
        status = max((result["exit_status"] for result in results.values()), key=self.exit_statuses.index)
        if output.merged:
            write_json(stdout, self.finish_json(output.merged, status) | {"databases": results})
        if status:
            errors = [f"{alias}: {result['error']}" for alias, result in results.items() if result["error"]]
            raise CommandError("\n".join(errors), returncode=status) if errors else SystemExit(status)
