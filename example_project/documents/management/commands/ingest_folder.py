"""``manage.py ingest_folder FOLDER``: enqueue the analysis of every Python file below a folder."""

from pathlib import Path
from typing import Any

from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.template.defaultfilters import pluralize

from example_project.documents.ingest import UnusableFolder, find_sources, ingest
from example_project.documents.management.numbers import at_least_one
from example_project.documents.models import Batch
from example_project.documents.summary import open_folders, seal_folders


class Command(BaseCommand):
    help = "Create a document and enqueue a job for each Python file in a folder, 100 files per transaction."

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("folder", type=Path, help="Read this folder and its subfolders.")
        parser.add_argument("--limit", type=at_least_one, help="Read at most this many files.")

    def handle(self, *args: Any, folder: Path, limit: int | None, **options: Any) -> None:
        try:
            paths = find_sources(folder, limit)
        except UnusableFolder as error:
            raise CommandError(str(error)) from error
        batch = Batch.objects.create(folder=str(folder))
        groups = open_folders(batch, paths)
        jobs = sum(len(job_ids) for job_ids in ingest(batch, paths, groups))
        summary = seal_folders(batch, groups)
        self.stdout.write(
            f"Enqueued {jobs} job{pluralize(jobs)} for {len(paths)} file{pluralize(paths)} as {batch}. "
            f"Job {summary.id} will summarise {len(groups)} folder{pluralize(groups)}."
        )
