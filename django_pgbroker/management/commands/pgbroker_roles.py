"""``manage.py pgbroker_roles``: create the Django groups for the three roles, and add missing permissions."""

from argparse import Namespace
from dataclasses import asdict

from django.core.management.base import CommandParser

from django_pgbroker.management.base import BrokerCommand
from django_pgbroker.management.output.text import write_json, write_rows
from django_pgbroker.operations.setup.roles import RoleReport, create_roles


class Command(BrokerCommand):
    help = (
        "Create the groups 'pgbroker viewer', 'pgbroker operator' and 'pgbroker admin', and add any missing "
        "permissions. Permissions are never removed, so you can run this after every upgrade."
    )
    examples = """
manage.py pgbroker_roles --dry-run
manage.py pgbroker_roles
"""

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument(
            "--dry-run", action="store_true", help="Show what would be added without changing anything."
        )
        parser.add_argument("--json", action="store_true", help="Print one JSON object instead of text.")

    def run(self, options: Namespace) -> None:
        reports = create_roles(dry_run=options.dry_run)
        if options.json:
            write_json(self.stdout, {"is_dry_run": options.dry_run, "roles": [asdict(each) for each in reports]})
            return
        write_rows(
            self.stdout, ("group", "status", "existing", "added", "permissions added"), [_row(each) for each in reports]
        )
        if options.dry_run and self.stdout.isatty():
            self.stdout.write("Dry run. Nothing was changed.")


def _row(report: RoleReport) -> tuple[str, ...]:
    return (
        report.group,
        "new" if report.is_new else "exists",
        str(report.had),
        str(len(report.added)),
        ", ".join(report.added),
    )
