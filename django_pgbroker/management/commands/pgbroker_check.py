"""``manage.py pgbroker_check``: check stored jobs against new code before a deploy."""

from argparse import Namespace
from dataclasses import asdict

from django.core.management.base import CommandError, CommandParser

from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.text import make_printable
from django_pgbroker.management.base import BrokerCommand
from django_pgbroker.management.output.text import write_json
from django_pgbroker.operations.setup.deploy_check import Problem, check_stored


class Command(BrokerCommand):
    covers_all_databases = True
    help = (
        "Check that this code can run the unfinished jobs and the schedules in the database. Run it with new code "
        "before you deploy. It changes nothing, and exits with status 1 if it finds an error."
    )
    examples = """
manage.py pgbroker_check
manage.py pgbroker_check --dead-letters --json
"""

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("--dead-letters", action="store_true", help="Also check dead letters.")
        self.add_read_options(parser)

    def run(self, options: Namespace) -> None:
        report = check_stored(options.database, dead_letters=options.dead_letters)
        errors = sum(problem.level == "error" for problem in report.problems)
        if options.json:
            write_json(self.stdout, asdict(report))
        else:
            for problem in report.problems:
                self.stdout.write(f"{problem.level.upper()} {make_printable(_subject(problem))}")
                self.stdout.write(f"  {make_printable(problem.message)}")
            self.stdout.write(
                f"Checked {counted(report.jobs, 'job')} and {counted(report.schedules, 'schedule')}: "
                f"{counted(errors, 'error')}, {counted(len(report.problems) - errors, 'warning')}."
            )
        if errors:
            raise CommandError(
                "This code cannot run everything that is stored. Add a default, an alias or an upcaster, or change the "
                "jobs and schedules."
            )


def _subject(problem: Problem) -> str:
    if problem.schedule is not None:
        return f"schedule {problem.schedule}"
    more = ", ..." if problem.count > len(problem.job_ids) else ""
    return f"{problem.job_type}, {counted(problem.count, 'job')} ({', '.join(map(str, problem.job_ids))}{more})"
