"""The base class for ``pgbroker_export`` and ``pgbroker_erase``, with their shared options and output."""

from argparse import Namespace
from collections.abc import Sequence
from typing import Any

from django.core.management.base import CommandError, CommandParser

from django_pgbroker.domain.text import make_printable
from django_pgbroker.management.action_command import system_actor_name
from django_pgbroker.management.all_databases_command import AllDatabasesCommand
from django_pgbroker.management.output.text import write_json, write_rows
from django_pgbroker.operations.actors import read_actor
from django_pgbroker.operations.personal_data.request import RequestReader


class PersonalDataCommand(AllDatabasesCommand):
    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("--tenant", action="append", metavar="NAME", help="Select the data of this tenant.")
        parser.add_argument(
            "--match",
            action="append",
            metavar="KEY=VALUE",
            help="Select the jobs and schedules with this argument, such as user_id=42 or customer.id=7.",
        )
        parser.add_argument(
            "--reason", metavar="TEXT", help="Record this reason in the audit log (up to 200 characters)."
        )
        self.add_read_options(parser)

    def run_on_databases(self, options: Namespace, aliases: Sequence[str]) -> None:
        """The databases share the confirmation, the file and the legal holds."""
        actor = read_actor(system_actor_name(), "command", options.reason)
        tenant, match = _read_once(options, "tenant"), _read_once(options, "match")
        self.run_request(options, RequestReader(aliases, actor, tenant, match))

    def run_request(self, options: Namespace, reader: RequestReader) -> None:
        raise NotImplementedError

    def write_report(self, options: Namespace, report: dict[str, Any]) -> None:
        if options.json:
            write_json(self.stdout, report)
            return
        write_rows(self.stdout, ("table", "rows"), [(table, str(count)) for table, count in report["rows"].items()])
        for problem in report["problems"]:
            self.stderr.write(make_printable(f"{problem['object']}: {problem['why']}"))


def _read_once(options: Namespace, name: str) -> str | None:
    """Reject a repeated option, for which argparse would use the last value. ``call_command()`` passes a string."""
    given = getattr(options, name)
    if given is None or isinstance(given, str):
        return given
    if len(given) != 1:
        raise CommandError(f"--{name} can only be given once. Run the command separately for each value.")
    return str(given[0])
