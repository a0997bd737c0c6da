"""A workflow over a batch: a run group a folder, a summary of each, and one of all. Used by ingest and the demo."""

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from django.db import transaction

from django_pgbroker import JobHandle, JobState, RunGroupHandle, open_group, run_group
from example_project.documents.comparison import Totals
from example_project.documents.jobs import summarise_batch, summarise_folder
from example_project.documents.models import Batch

#: Of the files that lie in the folder itself, and of those that are not below it.
TOP = "."

type Groups = Mapping[str, RunGroupHandle]


def folder_of(batch: Batch, path: Path) -> str:
    """The folder below that of the batch in which a file lies."""
    try:
        parts = path.relative_to(Path(batch.folder).resolve()).parts
    except ValueError:
        return path.parent.name
    return parts[0] if len(parts) > 1 else TOP


@transaction.atomic
def open_folders(batch: Batch, paths: Iterable[Path]) -> Groups:
    """Open a run group for each folder; it is complete when every member has ended, well or not.

    They take members from many transactions, so they are sealed by ``seal_folders``, or else cancelled in a day.
    """
    folders = sorted({folder_of(batch, path) for path in paths})
    return {
        folder: open_group(f"documents:{batch.pk}:{folder}", completion="all_finished", created_by="ingest")
        for folder in folders
    }


@transaction.atomic
def seal_folders(batch: Batch, groups: Groups) -> JobHandle:
    """Take no more members, and enqueue a summary of each folder and one of all, which is the last job.

    Each summary waits for the group of its folder, and the last one for the group of the summaries.
    """
    correlation_id = f"batch-{batch.pk}"
    with run_group(f"documents:{batch.pk}", created_by="ingest") as summaries:
        for folder, group in groups.items():
            group.seal()
            summarise = summarise_folder.using(group=summaries, depends_on=group, correlation_id=correlation_id)
            summarise.enqueue(folder=folder)
    return summarise_batch.using(depends_on=summaries, correlation_id=correlation_id).enqueue()


def check_summary(summary: JobHandle, expected: Totals) -> Iterator[str]:
    """What the last job of a batch answers is what the documents hold."""
    found = summary.result() if summary.status() is JobState.COMPLETED else {}
    if Totals(found.get("files", 0), found.get("lines", 0), found.get("tokens", 0)) != expected:
        yield f"the summary job returned {found}, but the documents add up to {expected}"
