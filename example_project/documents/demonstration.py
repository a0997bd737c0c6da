"""The steps of the ``demo`` command: start the processes, enqueue the jobs, wait, and compare the results."""

import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from django.conf import settings
from django.db import Error

from django_pgbroker import JobHandle, JobState
from example_project.documents.account import USERNAME, open_account
from example_project.documents.children import ChildEnded, Children
from example_project.documents.comparison import Report, compare
from example_project.documents.database import DatabaseStopped, is_database_reachable, migrate
from example_project.documents.ingest import broken_sources, find_sources, ingest, jobs_for
from example_project.documents.listings import count_listings
from example_project.documents.models import Batch
from example_project.documents.progress import Count, Display, count, display, live_jobs
from example_project.documents.repair import Repair, describe_groups, repair, wait_for_groups, wait_until
from example_project.documents.stopping import ParentWatcher
from example_project.documents.summary import check_summary, open_folders, seal_folders
from example_project.documents.web import choose_port, start_web_server

TICK_SECONDS = 0.25
#: Longer than a lease plus the reclaim interval, so that a killed worker's jobs run again before the demo gives up.
STALL_SECONDS = 120

INTRODUCTION = """\
This demo counts the lines and tokens of Python files, with one job for each file.
Some jobs fail on purpose: a flaky service causes retries, and broken files become dead letters.
"""

#: The pages to visit, as paths below the web server's address.
TOUR = {
    "Click Export to see a progress bar": "export/",
    "Watch the queues on the dashboard": "admin/django_pgbroker/",
    "Open an error to see its traceback": "admin/django_pgbroker/errorgroup/",
}


class Result(NamedTuple):
    """The comparison, the time from the first enqueue until the last job finished, and the result of the repair."""

    report: Report
    seconds: float
    repair: Repair


class Demonstration:
    """One run of the demo. Use :meth:`run` inside ``stop_on_signals()``."""

    def __init__(self, folder: Path, limit: int | None, concurrency: int, write: Callable[[str], object]) -> None:
        """Find the files to analyse.

        Args:
            folder: The folder that contains the Python files.
            limit: The maximum number of files.
            concurrency: The number of worker threads.
            write: A function that prints a line.

        Raises:
            UnusableFolder: The folder does not exist.
        """
        self.folder = folder
        self.paths = [*find_sources(folder, limit), *broken_sources()]
        self.concurrency = concurrency
        self.write = write
        self.parent = ParentWatcher()

    def run(self, after: Callable[[Result], None]) -> Result:
        """Run the demo, and call ``after`` with the result while the web server and the worker are still running.

        Raises:
            StopAsked: A signal was received.
            ChildEnded: The worker or the web server failed.
            PortTaken: PORT is set to a port that is in use.
            DatabaseUnusable: The database cannot be reached or migrated, or has stopped.
        """
        choose_port(settings.PORT)  # Fail early if the port is unavailable.
        self.write(INTRODUCTION)
        self.write("Migrating the database.")
        migrate()
        with Children() as self.children:
            try:
                return self.work(after)
            except (Error, ChildEnded, DatabaseStopped):
                if is_database_reachable():
                    raise
                # The stopped database is the root cause, so hide the errors that follow from it.
                self.children.shorten_shutdown()
                raise DatabaseStopped from None

    def work(self, after: Callable[[Result], None]) -> Result:
        """Start the child processes, run the jobs, and compare the results."""
        self.account = describe_account(open_account())
        self.children.start("worker", "pgbroker_worker", "--queues", "default", "--concurrency", str(self.concurrency))
        self.address = start_web_server(self.children, self.pause)
        self.write(f"Admin: {self.address}  {self.account}")
        started = time.monotonic()
        batch, summary = self.enqueue_and_wait()
        seconds = time.monotonic() - started
        report = compare(batch, self.paths)
        report.mismatches.extend(check_summary(summary, report.by_jobs))
        self.write(f"Summary job for all folders: {describe(summary)}")
        listings = count_listings(batch)
        report.mismatches.extend(listings.find_mismatches())
        self.write(str(listings))
        result = Result(report, seconds, self.repair())
        after(result)
        return result

    def repair(self) -> Repair:
        """Print the error groups, fix the errors with a known cause, and redrive their jobs."""
        wait_for_groups(self.pause)
        for line in describe_groups():
            self.write(line)
        return repair(self.pause)

    def enqueue_and_wait(self) -> tuple[Batch, JobHandle]:
        """Enqueue the jobs, show their progress, and wait until they and the summary job have finished."""
        batch = Batch.objects.create(folder=str(self.folder))
        self.write(f"Enqueueing {len(self.paths):,} files from {self.folder} as {batch}, 100 per transaction.")
        job_ids: set[int] = set()
        groups = open_folders(batch, self.paths)
        with display(total=jobs_for(len(self.paths))) as shown:
            for some in ingest(batch, self.paths, groups):
                job_ids.update(some)
                shown.show(count(batch, job_ids))
                self.check()
            summary = seal_folders(batch, groups)
            self.wait_until_done(batch, job_ids, shown)
        wait_until(lambda: not live_jobs([summary.id]), self.pause)
        return batch, summary

    def wait_until_done(self, batch: Batch, job_ids: set[int], shown: Display) -> None:
        """Show progress until all jobs have finished, or until nothing has changed for ``STALL_SECONDS``."""
        last, changed_at = Count(0), time.monotonic()
        while True:
            now = count(batch, job_ids)
            shown.show(now)
            if now != last:
                last, changed_at = now, time.monotonic()
            # The example's tables are cheap to query. Check the job table only once they suggest that the work is over.
            quiet_seconds = time.monotonic() - changed_at
            if (now.done >= len(job_ids) or quiet_seconds > 2) and not live_jobs(job_ids):
                return
            if quiet_seconds > STALL_SECONDS:
                self.write(f"No progress for {STALL_SECONDS} seconds.")
                return
            self.pause()

    def show_tour(self) -> None:
        """Print where to click."""
        self.write(f"\nLog in as {self.account}, and then:")
        for purpose, path in TOUR.items():
            self.write(f"  {purpose + ':':37}{self.address.removesuffix('admin/')}{path}")

    def run_forever(self) -> None:
        """Keep the processes running until the demo is stopped."""
        while True:
            self.pause()

    def pause(self) -> None:
        """Check that the demo can continue, then sleep briefly."""
        self.check()
        time.sleep(TICK_SECONDS)

    def check(self) -> None:
        """Raise an exception if the database has stopped, a child has failed, or the parent ``make`` has exited."""
        if not is_database_reachable():
            raise DatabaseStopped
        self.children.check_alive()
        self.parent.check_alive()


def describe(summary: JobHandle) -> str:
    """Format the result of a batch's summary job."""
    if summary.status() is not JobState.COMPLETED:
        return f"no result, because job {summary.id} is {summary.status()}"
    return ", ".join(
        f"{number:,} {name.removesuffix('s') if number == 1 else name}" for name, number in summary.result().items()
    )


def describe_account(password: str | None) -> str:
    """Format the login instructions."""
    if password is None:
        return f"user {USERNAME} (existing account, password unchanged)"
    return f"user {USERNAME}, password {password}"
