"""``manage.py demo``: run jobs with a worker and a web server until Ctrl-C, or until they finish with ``--once``."""

import sys
from pathlib import Path
from typing import Any

from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.template.defaultfilters import pluralize

from example_project.documents.children import ChildEnded
from example_project.documents.comparison import Report
from example_project.documents.database import DatabaseUnusable
from example_project.documents.demonstration import Demonstration, Result
from example_project.documents.ingest import STANDARD_LIBRARY, UnusableFolder
from example_project.documents.management.numbers import at_least_one
from example_project.documents.repair import Repair
from example_project.documents.stopping import StopAsked, stop_on_signals
from example_project.documents.web import PortTaken

MISMATCHES_SHOWN = 20
#: The exit status that a shell reports for a process ended by Ctrl-C.
STOPPED_EARLY = 130


class Command(BaseCommand):
    help = (
        "Migrate the database, create an admin account, start a web server and a worker, and analyse a folder of "
        "Python files with jobs. The results are compared with a plain loop over the same files. Runs until Ctrl-C."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument(
            "folder",
            nargs="?",
            type=Path,
            default=STANDARD_LIBRARY,
            help="Analyse this folder. Defaults to %(default)s.",
        )
        parser.add_argument("--limit", type=at_least_one, help="Read at most this many files from the folder.")
        parser.add_argument(
            "--once", action="store_true", help="Exit when done. The status is 1 if a job is lost or a result differs."
        )
        parser.add_argument(
            "--concurrency",
            type=at_least_one,
            default=10,
            help="Run this many worker threads. Defaults to %(default)s.",
        )

    def handle(self, *args: Any, folder: Path, limit: int | None, once: bool, concurrency: int, **options: Any) -> None:
        try:
            with stop_on_signals():
                demonstration = Demonstration(folder, limit, concurrency, self.print_line)

                def stay(result: Result) -> None:
                    self.summarise(result.report, result.repair)
                    if not once:
                        demonstration.show_tour()
                        self.print_line("The worker, web server and schedules are still running. Press Ctrl-C to stop.")
                        demonstration.run_forever()

                result = demonstration.run(after=stay)
        except StopAsked:
            self.print_line("\nStopped all demo processes.")
            sys.exit(STOPPED_EARLY if once else 0)
        except (ChildEnded, DatabaseUnusable, UnusableFolder, PortTaken) as error:
            raise CommandError(str(error)) from error
        self.conclude(result)

    def print_line(self, line: str) -> None:
        self.stdout.write(line)
        self.stdout.flush()

    def summarise(self, report: Report, repair: Repair) -> None:
        self.print_line(f"{'':12}{'files':>10}{'lines':>12}{'tokens':>12}")
        for name, totals in (("jobs", report.by_jobs), ("plain loop", report.by_plain_loop)):
            self.print_line(f"{name:12}{totals.files:>10,}{totals.lines:>12,}{totals.tokens:>12,}")
        self.print_line(
            f"{report.retried} job{pluralize(report.retried)} succeeded on a retry. "
            f"{report.broken} broken file{pluralize(report.broken)} left "
            f"{report.dead} dead letter{pluralize(report.dead)}."
        )
        self.print_line(
            f"Fixed the encoding errors: {repair.redriven} redriven by error group, {repair.completed} completed."
        )
        mismatches = [*report.mismatches, *repair.mismatches]
        for mismatch in mismatches[:MISMATCHES_SHOWN]:
            self.print_line(f"MISMATCH: {mismatch}")
        if len(mismatches) > MISMATCHES_SHOWN:
            self.print_line(f"... and {len(mismatches) - MISMATCHES_SHOWN} more")

    def conclude(self, result: Result) -> None:
        report, repair = result.report, result.repair
        completed, dead = report.completed + repair.completed, report.dead - repair.completed
        self.print_line(f"demo: {completed} completed, {dead} dead, {report.lost} lost in {result.seconds:.1f} s")
        if report.mismatches or repair.mismatches or report.lost:
            sys.exit(1)
