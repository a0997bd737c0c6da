"""``manage.py pgbroker_staging``: make a copy of production's database safe for workers."""

import math
import sys
from argparse import Namespace
from collections.abc import Sequence

from django.core.management.base import CommandError, CommandParser

from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.text import make_printable
from django_pgbroker.management.action_command import confirm, system_actor_name
from django_pgbroker.management.all_databases_command import AllDatabasesCommand
from django_pgbroker.management.errors import ExitCode
from django_pgbroker.management.output.text import write_json
from django_pgbroker.operations.actors import read_actor
from django_pgbroker.operations.setup.staging import CopiedWork, DatabaseCopy, reset_copies, watch_for_workers


class Command(AllDatabasesCommand):
    help = (
        "Make a staging copy of production's database safe, so that workers run and send nothing of production's. "
        "It cancels all unfinished jobs, outbox messages and dead letters, deletes unsent alerts, and disables the "
        "schedules that your code doesn't declare. Don't run it after a real restore."
    )
    examples = """
manage.py pgbroker_staging --dry-run
manage.py pgbroker_staging
manage.py pgbroker_staging --noinput
"""

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument(
            "--noinput",
            "--no-input",
            "--yes",
            action="store_false",
            dest="interactive",
            help="Don't ask for confirmation.",
        )
        parser.add_argument("--dry-run", action="store_true", help="Show the counts without changing anything.")
        self.add_read_options(parser)

    def run_on_databases(self, options: Namespace, aliases: Sequence[str]) -> None:
        copies = [DatabaseCopy(alias) for alias in aliases]
        counts = [copy.count() for copy in copies]
        asks = options.interactive and not options.dry_run
        for copy, work in zip(copies, counts, strict=True):
            (self.stderr if asks or options.json else self.stdout).write(_describe(copy, work), str)
        if asks and not sys.stdin.isatty():
            raise CommandError(
                "Nothing was changed, because stdin is not a terminal. Pass --noinput to confirm.",
                returncode=ExitCode.NOT_PERMITTED,
            )
        if not options.dry_run:
            watch_for_workers(copies, self._announce_wait)
            if asks:
                confirm(self.stderr, "Never do this to production. Is each database above a copy?")
            counts = reset_copies(copies, read_actor(system_actor_name(), "command", None))
        if options.json:
            databases = {copy.alias: copy.address | work._asdict() for copy, work in zip(copies, counts, strict=True)}
            write_json(self.stdout, {"is_dry_run": options.dry_run, "databases": databases})
        elif options.dry_run:
            self.stdout.write("Nothing was changed.")
        else:
            self.stdout.write("Done. The schedules that your code declares will run at their next times.")

    def _announce_wait(self, seconds: float) -> None:
        self.stderr.write(f"Waiting {counted(math.ceil(seconds), 'second')} to check that no worker is running.", str)


def _describe(copy: DatabaseCopy, work: CopiedWork) -> str:
    lines = (
        "Database {name!r} on {host}:{port} (alias {alias!r}):".format(alias=copy.alias, **copy.address),
        f"  Cancel {counted(work.jobs, 'unfinished job')}, including tasks and outbox messages.",
        f"  Discard {counted(work.dead_letters, 'dead letter')}.",
        f"  Delete {counted(work.alerts, 'unsent alert')}.",
        f"  Disable {counted(work.schedules, 'schedule')}.",
    )
    return "\n".join(map(make_printable, lines))
