"""``manage.py pgbroker_run JOB_ID``: run one job in the main thread, so that breakpoints work."""

import sys
from argparse import ArgumentParser
from textwrap import indent
from typing import Any

import psycopg
from django.core.management.base import CommandError
from django.db import Error

from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.text import make_lines_printable, make_printable
from django_pgbroker.domain.validation import remove_result_key
from django_pgbroker.management.base import DatabaseCommand, add_database_option
from django_pgbroker.runtime.db.connections import describe_error
from django_pgbroker.service.checks import check_database
from django_pgbroker.worker.options import QueueShare, WorkerOptions
from django_pgbroker.worker.single_run import CannotClaim, SingleRun, SingleRunResult

#: The exit status when the job could not be claimed.
NOT_CLAIMED = 2


def integer(text: str) -> int:
    """A number that no job can have gets the exit status of a job that wasn't claimed."""
    return int(remove_result_key(text))


class Command(DatabaseCommand):
    id_options = ("job_id",)
    help = (
        "Run one pending job in the main thread, so that breakpoint() works. The job is claimed and recorded as in a "
        "worker, but timeouts are not enforced. Exit status: 0 completed, 1 not completed, 2 not claimed."
    )

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("job_id", type=integer, metavar="JOB_ID", help="The job ID.")
        parser.add_argument("--now", action="store_true", help="Run a scheduled job before it is due.")
        add_database_option(parser)

    def handle_database(self, *, job_id: int, now: bool, database: str, **_: Any) -> None:
        # This queue is a placeholder until the job has been looked up.
        options = WorkerOptions((QueueShare("default"),), concurrency=1, database=database)
        try:
            check_database(database)
            run = SingleRun(job_id, options, ignores_due_time=now, write=self._write_status).run()
        except CannotClaim as error:
            raise CommandError(str(error), returncode=NOT_CLAIMED) from error
        except PgbrokerError as error:
            raise CommandError(str(error)) from error
        except (psycopg.Error, Error) as error:
            raise CommandError(f"Cannot use the database: {describe_error(error)}") from error
        self._show(job_id, run)
        if not (run.is_recorded and run.result.outcome is Outcome.COMPLETED):
            sys.exit(1)

    def _write_status(self, line: str) -> None:
        self.stderr.write(make_printable(line))

    def _show(self, job_id: int, run: SingleRunResult) -> None:
        attempt = run.result
        seconds = attempt.run_microseconds / 1_000_000
        if attempt.error and attempt.error.traceback:
            # Indented, so that a line of the exception's message cannot pass for a line of this command.
            self.stdout.write(indent(make_lines_printable(attempt.error.traceback.rstrip()), "    "))
        self.stdout.write(f"Job {job_id}: {attempt.outcome.label} after {seconds:.3f} s.")
        if attempt.reason:
            self.stdout.write(f"Reason: {make_printable(attempt.reason)}")
        if attempt.result is not None:
            self.stdout.write(f"Result: {make_printable(attempt.result)}")
        if not run.is_recorded:
            self.stdout.write(
                "The outcome was not recorded because the claim was lost or the database was unreachable."
            )
        if run.state is not None:
            waits = run.state is JobState.SCHEDULED and attempt.delay_seconds
            self.stdout.write(
                f"The job is now {run.state.label}"
                + (f" and will run again in {attempt.delay_seconds:.1f} s." if waits else ".")
            )
