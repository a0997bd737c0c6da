"""``manage.py pgbroker_reindex``: rebuild bloated indexes now."""

from argparse import Namespace

import psycopg
from django.core.management.base import CommandError, CommandParser

from django_pgbroker.domain.text import make_printable
from django_pgbroker.management.base import BrokerCommand
from django_pgbroker.management.errors import ExitCode, printable_message
from django_pgbroker.management.output.text import write_json
from django_pgbroker.operations.reindex import IndexChange, ReindexBusy, ReindexInterrupted, reindex
from django_pgbroker.operations.setup.installation import require_installed
from django_pgbroker.operations.sizes import describe_bytes


class Command(BrokerCommand):
    help = (
        "Rebuild the bloated indexes of the live job tables without blocking workers, and drop indexes left by "
        "interrupted rebuilds. Run it as the owner of the tables. It also succeeds if no index is bloated."
    )
    examples = """
manage.py pgbroker_reindex
manage.py pgbroker_reindex --database direct
"""

    def add_arguments(self, parser: CommandParser) -> None:
        self.add_read_options(parser)

    def run(self, options: Namespace) -> None:
        require_installed(options.database)
        changes: list[IndexChange] = []

        def report(change: IndexChange) -> None:
            changes.append(change)
            if not options.json:
                self.stdout.write(make_printable(_describe(change)))

        try:
            reindex(options.database, report)
        except ReindexBusy as error:
            raise CommandError(f"{error} Try again later.", returncode=ExitCode.NOTHING) from error
        except (ReindexInterrupted, psycopg.Error) as error:
            raise CommandError(f"{printable_message(error)}\nRun the command again to clean up and finish.") from error
        if options.json:
            rebuilt = [each._asdict() for each in changes if each.bytes_before is not None]
            dropped = [each.name for each in changes if each.bytes_before is None]
            write_json(self.stdout, {"rebuilt": rebuilt, "dropped": dropped})
        elif not changes:
            self.stdout.write("No indexes are bloated.")


def _describe(change: IndexChange) -> str:
    name, before, after = change
    if before is None:
        return f"Dropped {name}, left by an interrupted rebuild."
    return f"Rebuilt {name}: {describe_bytes(before)} -> {describe_bytes(after or 0)}."
