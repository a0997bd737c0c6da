"""The work behind the scheduled jobs: detect changed files and delete old batches."""

import hashlib
from collections import Counter
from pathlib import Path

from example_project.documents.models import Batch, Document

#: The number of recent documents that are compared with their files.
COMPARED_DOCUMENTS = 100

#: The number of recent batches that are kept.
KEPT = 10


def compare_with_files(limit: int = COMPARED_DOCUMENTS) -> dict[str, int]:
    """Count the newest analysed documents by whether their files are unchanged, changed or gone."""
    newest = Document.objects.filter(analysed_at__isnull=False).order_by("-pk").values_list("path", "sha256")[:limit]
    found = Counter(_file_status(Path(path), sha256) for path, sha256 in newest)
    return {status: found[status] for status in ("unchanged", "changed", "gone")}


def forget_old_batches(kept: int = KEPT) -> int:
    """Delete all but the newest batches, with their documents. Return the number of deleted batches."""
    old = list(Batch.objects.order_by("-pk").values_list("pk", flat=True)[kept:])
    Batch.objects.filter(pk__in=old).delete()
    return len(old)


def _file_status(path: Path, sha256: str) -> str:
    try:
        content = path.read_bytes()
    except OSError:
        return "gone"
    return "unchanged" if hashlib.sha256(content).hexdigest() == sha256 else "changed"
