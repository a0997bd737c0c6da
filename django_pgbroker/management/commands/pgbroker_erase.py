"""``manage.py pgbroker_erase``: erase the data of a tenant or a person."""

from argparse import Namespace

from django.core.management.base import CommandError, CommandParser

from django_pgbroker.domain.formatting import counted
from django_pgbroker.management.action_command import confirm, require_terminal
from django_pgbroker.management.errors import ExitCode
from django_pgbroker.management.personal_data_command import PersonalDataCommand
from django_pgbroker.operations.personal_data.erase import (
    ErasureReport,
    erase_each,
    erase_everywhere,
    require_erasure_access,
)
from django_pgbroker.operations.personal_data.request import RequestReader


class Command(PersonalDataCommand):
    help = (
        "Permanently erase the data of a tenant, or of the jobs with a given argument. If the command is interrupted, "
        "run it again."
    )
    examples = """
manage.py pgbroker_erase --match user_id=42 --dry-run
manage.py pgbroker_erase --tenant acme --match user_id=42 --reason 'request 1187'
manage.py pgbroker_erase --tenant acme --yes --json
"""

    def add_arguments(self, parser: CommandParser) -> None:
        super().add_arguments(parser)
        parser.add_argument("--dry-run", action="store_true", help="Count the rows without changing anything.")
        parser.add_argument("--yes", action="store_true", help="Don't ask for confirmation.")

    def run_request(self, options: Namespace, reader: RequestReader) -> None:
        requests, tenant = reader.read(), reader.tenant
        for request in requests:
            require_erasure_access(request)
        if not (options.dry_run or options.yes):
            require_terminal()
            preview = erase_each(requests, is_dry_run=True)
            scope = f"tenant {tenant!r}" if tenant else "all tenants"
            confirm(self.stderr, f"Permanently erase {_describe(preview)} in {scope}?")
        report = erase_each(requests, is_dry_run=True) if options.dry_run else erase_everywhere(reader)
        self.write_report(options, {"is_dry_run": options.dry_run, **report.as_json()})
        summary = f"{'Would erase' if options.dry_run else 'Erased'} {_describe(report)}."
        if not report.is_complete:
            raise CommandError(" ".join([summary, *_list_leftovers(report)]), returncode=ExitCode.PARTIAL)
        if not report.rows.total():
            raise CommandError("No data matches. Nothing was erased.", returncode=ExitCode.NOTHING)
        if self.stdout.isatty() and not options.json:
            self.stdout.write(summary)


def _describe(report: ErasureReport) -> str:
    jobs = report.rows["job"] + report.rows["archived_job"]
    return f"{counted(jobs, 'job')} and {counted(report.rows.total() - jobs, 'other row')}"


def _list_leftovers(report: ErasureReport) -> list[str]:
    found = []
    if report.remaining_jobs:
        jobs = counted(report.remaining_jobs, "job is", "jobs are")
        found.append(f"{jobs} still running or in use. Wait a moment, then run the command again.")
    if report.held_tenants:
        found.append(f"Skipped tenants under a legal hold: {', '.join(sorted(report.held_tenants))}.")
    if report.problems.count:
        found.append(f"{counted(report.problems.count, 'object')} could not be examined or erased.")
    return found
