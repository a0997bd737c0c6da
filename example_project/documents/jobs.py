"""The jobs of the example. Each may run twice: it writes or answers what it finds, whatever was there before."""

from datetime import timedelta
from pathlib import Path
from typing import Any

from django.utils import timezone

from django_pgbroker import Exponential, JobContext, cron, every, job
from example_project.documents import upkeep
from example_project.documents.analysis import analyse_file
from example_project.documents.catalogue import ask_catalogue
from example_project.documents.models import CatalogueEntry, Document

SOON = Exponential(base_seconds=0.2, cap_seconds=2)


@job("documents.analyse_document", max_attempts=3, retry=SOON)
def analyse_document(document_id: int) -> dict[str, Any]:
    """Analyse a document's file and save what it holds. Fails on a file that is no Python source.

    A document that has an encoding already is read in it: so an operator helps a file whose own declaration is wrong.
    """
    document = Document.objects.get(pk=document_id)
    analysis = analyse_file(Path(document.path), document.encoding)
    Document.objects.filter(pk=document_id).update(**analysis._asdict(), analysed_at=timezone.now())
    return analysis._asdict()


@job("documents.list_in_catalogue", max_attempts=5, retry=SOON)
def list_in_catalogue(document_id: int) -> dict[str, Any]:
    """Have the catalogue list a document. Its first refusal is an ordinary failure, and the retry succeeds."""
    contacts = ask_catalogue(document_id)
    CatalogueEntry.objects.filter(document_id=document_id).update(listed_at=timezone.now())
    return {"contacts": contacts}


@job("documents.summarise_folder")
def summarise_folder(ctx: JobContext, folder: str) -> dict[str, Any]:
    """Add up what the analyses of a folder answered; the files that could not be read have no answer."""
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


@job("documents.compare_with_files", schedule=every(timedelta(minutes=1), misfire="skip", overlap="skip"))
def compare_with_files() -> dict[str, int]:
    """Look each minute whether the newest files are as they were: edit one, and it counts as changed.

    Nobody needs the looks that were missed while no worker ran: the next one sees the same.
    """
    return upkeep.compare_with_files()


@job("documents.forget_old_batches", schedule=cron("30 2 * * *", tz="Europe/Berlin"))
def forget_old_batches() -> dict[str, int]:
    """Delete all but the newest batches, each night. One night a year has no half past two in Berlin, one has two."""
    return {"batches": upkeep.forget_old_batches()}
