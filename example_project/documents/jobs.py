"""The example's jobs. A job may run more than once, so each handler is idempotent."""

import csv
import io
from datetime import timedelta
from pathlib import Path
from typing import Any

from django.utils import timezone

from django_pgbroker import Exponential, JobContext, cron, every, job
from example_project.documents import upkeep
from example_project.documents.analysis import analyse_file
from example_project.documents.catalogue import MAX_CONCURRENT_REQUESTS, ask_catalogue
from example_project.documents.models import CatalogueEntry, Document

SOON = Exponential(base_seconds=0.2, cap_seconds=2)
#: The report is the job's result, so it must fit in ``RESULT_LIMIT_BYTES``.
EXPORTED_DOCUMENTS = 200


@job("documents.analyse_document", max_attempts=3, retry=SOON)
def analyse_document(document_id: int) -> dict[str, Any]:
    """Analyse a document's file and save the result. Fails if the file isn't valid Python source.

    If the document already has an encoding, it overrides the encoding that the file declares.
    """
    document = Document.objects.get(pk=document_id)
    analysis = analyse_file(Path(document.path), document.encoding)
    Document.objects.filter(pk=document_id).update(**analysis._asdict(), analysed_at=timezone.now())
    return analysis._asdict()


@job("documents.list_in_catalogue", max_attempts=5, retry=SOON, concurrency=MAX_CONCURRENT_REQUESTS, unique=True)
def list_in_catalogue(document_id: int) -> dict[str, Any]:
    """List a document in the catalogue. The first attempt always fails, and the retry succeeds."""
    contacts = ask_catalogue(document_id)
    CatalogueEntry.objects.filter(document_id=document_id).update(listed_at=timezone.now())
    return {"contacts": contacts}


@job("documents.summarise_folder")
def summarise_folder(ctx: JobContext, folder: str) -> dict[str, Any]:
    """Add up the results for one folder. Files that could not be read have no result."""
    return {
        "folder": folder,
        "files": len(ctx.results),
        "lines": sum(analysis["line_count"] for analysis in ctx.results),
        "tokens": sum(analysis["token_count"] for analysis in ctx.results),
    }


@job("documents.summarise_batch")
def summarise_batch(ctx: JobContext) -> dict[str, int]:
    """Add up the summaries of all folders."""
    sums = {name: sum(summary[name] for summary in ctx.results) for name in ("files", "lines", "tokens")}
    return {"folders": len(ctx.results), **sums}


@job("documents.export_report")
def export_report(ctx: JobContext) -> str:
    """Analyse the newest readable documents again, report the progress, and return a CSV file."""
    documents = Document.objects.filter(line_count__isnull=False).order_by("-pk")[:EXPORTED_DOCUMENTS]
    output = io.StringIO()
    writer = csv.writer(output)
    writer.writerow(["file", "lines", "tokens"])
    for done, document in enumerate(documents):
        path = Path(document.path)
        ctx.progress(done, len(documents), path.name)
        analysis = analyse_file(path, document.encoding)
        writer.writerow([path.name, analysis.line_count, analysis.token_count])
    return output.getvalue()


@job("documents.compare_with_files", schedule=every(timedelta(minutes=1), misfire="skip", overlap="skip"))
def compare_with_files() -> dict[str, int]:
    """Check every minute whether the newest files have changed since they were analysed.

    Missed runs are skipped, because the next run finds the same changes.
    """
    return upkeep.compare_with_files()


@job("documents.forget_old_batches", schedule=cron("30 2 * * *", tz="Europe/Berlin"))
def forget_old_batches() -> dict[str, int]:
    """Delete all but the newest batches every night. Daylight saving time skips or repeats 02:30 in Berlin."""
    return {"batches": upkeep.forget_old_batches()}
