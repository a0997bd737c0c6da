"""The workflow of a batch: one run group and one summary per folder, followed by an overall summary."""

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from django.db import transaction

from django_pgbroker import JobHandle, JobState, RunGroupHandle, open_group, run_group
from example_project.documents.comparison import Totals
from example_project.documents.jobs import summarise_batch, summarise_folder
from example_project.documents.models import Batch

#: The folder name for files that are directly in the batch's folder.
TOP = "."

type Groups = Mapping[str, RunGroupHandle]


def folder_of(batch: Batch, path: Path) -> str:
    """Return the top-level subfolder of the batch that contains the file, or the file's own folder if it is outside."""
    try:
        parts = path.relative_to(Path(batch.folder).resolve()).parts
    except ValueError:
        return path.parent.name
    return parts[0] if len(parts) > 1 else TOP


@transaction.atomic
def open_folders(batch: Batch, paths: Iterable[Path]) -> Groups:
    """Open a run group for each folder. A group completes when all its members have finished, even if some failed.

    Members are added in many transactions, so call ``seal_folders()`` afterwards. Unsealed groups are cancelled after a
    day.
    """
    folders = sorted({folder_of(batch, path) for path in paths})
    return {
        folder: open_group(f"documents:{batch.pk}:{folder}", completion="all_finished", created_by="ingest")
        for folder in folders
    }


@transaction.atomic
def seal_folders(batch: Batch, groups: Groups) -> JobHandle:
    """Seal the groups, enqueue a summary job for each folder, and return the overall summary job.

    Each folder's summary waits for that folder's group. The overall summary waits for the group of summaries.
    """
    correlation_id = f"batch-{batch.pk}"
    with run_group(f"documents:{batch.pk}", created_by="ingest") as summaries:
        for folder, group in groups.items():
            group.seal()
            summarise = summarise_folder.using(group=summaries, depends_on=group, correlation_id=correlation_id)
            summarise.enqueue(folder=folder)
    return summarise_batch.using(depends_on=summaries, correlation_id=correlation_id).enqueue()


def check_summary(summary: JobHandle, expected: Totals) -> Iterator[str]:
    """Check that the overall summary matches the totals of the documents."""
    found = summary.result() if summary.status() is JobState.COMPLETED else {}
    if Totals(found.get("files", 0), found.get("lines", 0), found.get("tokens", 0)) != expected:
        yield f"the summary job returned {found}, but the documents add up to {expected}"
