"""``manage.py pgbroker_types``: list, show, quarantine and release job types."""

from argparse import Namespace
from dataclasses import asdict

from django.core.management.base import CommandParser

from django_pgbroker.domain.action_types import Action
from django_pgbroker.management.action_command import ActionCommand
from django_pgbroker.management.output.text import format_time, write_json, write_rows
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.queries.job_types import TypeOverview, find_type, list_types
from django_pgbroker.runtime.declarations import declare_late_types

_COLUMNS = ("job type", "quarantined", "by", "reason", "crashes", "breakers", "declared")


class Command(ActionCommand):
    subject = "job_type"
    noun = "job type"
    help = "List, quarantine and release job types. Run `pgbroker_types SUBCOMMAND --help` for details."
    examples = """
manage.py pgbroker_types list
manage.py pgbroker_types quarantine shop.charge --reason 'it charges twice'
manage.py pgbroker_types release shop.charge
"""

    def add_arguments(self, parser: CommandParser) -> None:
        purpose = "List job types, quarantined types first."
        listing = self.add_subcommand(parser, "list", self.list_all, purpose, ["", "--quarantined --json"])
        listing.add_argument("--quarantined", action="store_true", help="Show only quarantined job types.")
        self.add_read_options(listing)
        self.add_show(parser, self.show, "Show a job type's quarantine status and circuit breakers.", "shop.charge")
        self.add_actions(parser)

    def add_target(self, parser: CommandParser, action: Action | None) -> None:
        parser.add_argument("target", metavar="JOB_TYPE", help="The job type.")

    def list_all(self, options: Namespace) -> None:
        declare_late_types(open_caller_gateway(options.database))
        types = list_types(options.database, quarantined_only=options.quarantined)
        if options.json:
            write_json(self.stdout, {"job_types": [_as_json(each) for each in types]})
        else:
            empty = "No job types are quarantined." if options.quarantined else "No job types yet."
            write_rows(self.stdout, _COLUMNS, [_row(each) for each in types], empty=empty)

    def show(self, options: Namespace) -> None:
        declare_late_types(open_caller_gateway(options.database))
        found = find_type(options.target, options.database)
        if options.json:
            write_json(self.stdout, _as_json(found))
        else:
            write_rows(self.stdout, ("field", "value"), list(zip(_COLUMNS, _row(found), strict=True)), full_width=True)


def _as_json(job_type: TypeOverview) -> dict[str, object]:
    return asdict(job_type) | {"is_quarantined": job_type.is_quarantined}


def _row(job_type: TypeOverview) -> tuple[str, ...]:
    return (
        job_type.name,
        format_time(job_type.quarantined_at),
        job_type.quarantined_by or "",
        job_type.quarantine_reason or "",
        str(job_type.deaths or ""),
        ", ".join(job_type.breakers),
        "yes" if job_type.is_declared else "",
    )
