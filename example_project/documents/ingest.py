"""Read a folder into documents and enqueue their jobs, with 100 files per transaction."""

import sysconfig
from collections.abc import Iterator
from itertools import batched
from pathlib import Path

from django.db import transaction

from example_project.documents.jobs import analyse_document, list_in_catalogue
from example_project.documents.models import Batch, CatalogueEntry, Document
from example_project.documents.summary import Groups, folder_of

FILES_PER_TRANSACTION = 100
#: Every tenth document of each transaction is also listed in the catalogue.
CATALOGUED_EVERY = 10

STANDARD_LIBRARY = Path(sysconfig.get_path("stdlib"))
BROKEN_SOURCES = Path(__file__).parent / "broken"
_NOT_SOURCES = {"site-packages", "dist-packages", "__pycache__"}


class UnusableFolder(Exception):
    """The folder cannot be read into documents."""


def find_sources(folder: Path, limit: int | None = None) -> list[Path]:
    """Return up to ``limit`` Python files below ``folder`` in a fixed order, excluding installed packages.

    Files whose names are not valid UTF-8 are skipped, because a text column can't store them.

    Raises:
        UnusableFolder: The folder does not exist, or its name is not valid UTF-8.
    """
    if not folder.is_dir():
        raise UnusableFolder(f"{str(folder)!a} is not a folder. Choose a folder that contains Python files.")
    if not is_text(folder.resolve()):
        raise UnusableFolder(f"The folder name {str(folder)!a} is not valid UTF-8. Rename the folder.")
    found = [path for path in sorted(folder.resolve().rglob("*.py")) if is_source(path, folder.resolve())]
    return found[:limit]


def is_source(path: Path, folder: Path) -> bool:
    """Return whether ``path`` is a file with a storable name that is not in an installed package or a cache."""
    return not _NOT_SOURCES & set(path.relative_to(folder).parts) and path.is_file() and is_text(path)


def is_text(path: Path) -> bool:
    """Return whether ``path`` can be encoded as UTF-8."""
    try:
        str(path).encode()
    except UnicodeEncodeError:
        return False
    return True


def broken_sources() -> list[Path]:
    """Return the invalid source files that ship with the example. Their jobs become dead letters."""
    return sorted(BROKEN_SOURCES.glob("*.py.txt"))


def jobs_for(file_count: int) -> int:
    """Return the number of jobs that ingesting this many files enqueues."""
    return file_count + len(range(0, file_count, CATALOGUED_EVERY))


def ingest(batch: Batch, paths: list[Path], groups: Groups) -> Iterator[list[int]]:
    """Save and enqueue ``paths`` in transactions of 100. Yield the job IDs of each transaction after its commit."""
    for hundred in batched(paths, FILES_PER_TRANSACTION):
        yield ingest_hundred(batch, hundred, groups)


@transaction.atomic
def ingest_hundred(batch: Batch, paths: tuple[Path, ...], groups: Groups) -> list[int]:
    """Atomically save a document for each path and enqueue its jobs. Return the job IDs.

    Each analysis job is a member of its folder's run group.
    """
    documents = Document.objects.bulk_create([Document(batch=batch, path=str(path)) for path in paths])
    analyse = {
        folder: analyse_document.using(group=group, correlation_id=f"batch-{batch.pk}")
        for folder, group in groups.items()
    }
    for document in documents:
        folder = folder_of(batch, Path(document.path))
        document.job_id = analyse[folder].enqueue(document_id=document.pk).id
    Document.objects.bulk_update(documents, ["job_id"])

    entries = CatalogueEntry.objects.bulk_create(
        [CatalogueEntry(document=document) for document in documents[::CATALOGUED_EVERY]]
    )
    listing = list_in_catalogue.using(correlation_id=f"batch-{batch.pk}")
    for entry in entries:
        entry.job_id = listing.enqueue(document_id=entry.document_id).id
        # Like a double click. The job is unique, so this returns the same job.
        listing.enqueue(document_id=entry.document_id)
    CatalogueEntry.objects.bulk_update(entries, ["job_id"])
    rows: list[Document | CatalogueEntry] = [*documents, *entries]
    return [row.job_id for row in rows if row.job_id is not None]
