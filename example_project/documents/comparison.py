"""Compare the results of a batch's jobs with a plain loop over the same files."""

from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import batched
from pathlib import Path
from typing import NamedTuple

from django_pgbroker import JobState
from django_pgbroker.models import ArchivedJob, Execution
from example_project.documents.analysis import FALLBACK_ENCODING, Analysis, analyse_file
from example_project.documents.models import Batch, CatalogueEntry, Document

_IDS_PER_QUERY = 1000


class Totals(NamedTuple):
    """Totals over all readable files."""

    files: int
    lines: int
    tokens: int


class Report(NamedTuple):
    """The outcome of a batch. ``mismatches`` lists each mismatch with the plain loop."""

    completed: int
    dead: int
    lost: int
    retried: int
    broken: int
    by_jobs: Totals
    by_plain_loop: Totals
    mismatches: list[str]


class PlainLoopResult(NamedTuple):
    """The plain loop's analysis of each readable file, and the exception name for each other file."""

    analyses: dict[str, Analysis]
    errors: dict[str, str]


def compare(batch: Batch, paths: Sequence[Path]) -> Report:
    """Analyse ``paths`` again without jobs, and compare each file with its document and its job's final state.

    Repaired files are read in their corrected encoding.
    """
    documents = list(Document.objects.filter(batch=batch))
    plain = run_plain_loop(paths, {document.path for document in documents if document.encoding == FALLBACK_ENCODING})
    entries = list(CatalogueEntry.objects.filter(document__batch=batch))
    rows: list[Document | CatalogueEntry] = [*documents, *entries]
    job_ids = [row.job_id for row in rows if row.job_id is not None]
    archived = {job.id: job for job in archived_jobs(job_ids)}
    states = [job.state for job in archived.values()]
    mismatches = [
        *check_files(documents, paths),
        *check_results(documents, plain),
        *check_final_states(documents, plain, archived),
        *check_tracebacks(documents, plain),
        *check_entries(entries, archived),
    ]
    analysed = [document for document in documents if document.analysed_at]
    return Report(
        completed=states.count(JobState.COMPLETED),
        dead=states.count(JobState.DEAD),
        lost=len(documents) + len(entries) - states.count(JobState.COMPLETED) - states.count(JobState.DEAD),
        retried=sum(job.state == JobState.COMPLETED and job.attempt > 1 for job in archived.values()),
        broken=len(plain.errors),
        by_jobs=Totals(
            len(analysed),
            sum(document.line_count or 0 for document in analysed),
            sum(document.token_count or 0 for document in analysed),
        ),
        by_plain_loop=Totals(
            len(plain.analyses),
            sum(analysis.line_count for analysis in plain.analyses.values()),
            sum(analysis.token_count for analysis in plain.analyses.values()),
        ),
        mismatches=mismatches,
    )


def run_plain_loop(paths: Iterable[Path], repaired: Collection[str] = ()) -> PlainLoopResult:
    """Analyse ``paths`` sequentially in this process. Files in ``repaired`` are read with the fallback encoding."""
    plain = PlainLoopResult({}, {})
    for path in paths:
        try:
            plain.analyses[str(path)] = analyse_file(path, FALLBACK_ENCODING if str(path) in repaired else "")
        except Exception as error:
            plain.errors[str(path)] = type(error).__name__
    return plain


def archived_jobs(job_ids: Iterable[int]) -> Iterator[ArchivedJob]:
    """Yield the finished jobs among ``job_ids``."""
    for some in batched(job_ids, _IDS_PER_QUERY):
        yield from ArchivedJob.objects.filter(id__in=some).only("id", "state", "attempt")


def check_files(documents: Iterable[Document], paths: Iterable[Path]) -> Iterator[str]:
    """Check that files and documents match one to one."""
    known, given = {document.path for document in documents}, {str(path) for path in paths}
    yield from (f"{path}: the file has no document" for path in sorted(given - known))
    yield from (f"{path}: unexpected document" for path in sorted(known - given))


def check_results(documents: Iterable[Document], plain: PlainLoopResult) -> Iterator[str]:
    """Check that each job saved the plain loop's result, and saved nothing for an unreadable file."""
    for document in documents:
        saved = Analysis(document.encoding, document.line_count or 0, document.token_count or 0, document.sha256)
        expected = plain.analyses.get(document.path)
        if expected is None and document.analysed_at:
            yield f"{document.path}: the job analysed this file, but the plain loop cannot read it"
        elif expected is not None and (document.analysed_at is None or saved != expected):
            yield f"{document.path}: the job saved {saved}, but the plain loop found {expected}"


def check_final_states(
    documents: Iterable[Document], plain: PlainLoopResult, archived: dict[int, ArchivedJob]
) -> Iterator[str]:
    """Check that the jobs of readable files completed, and that the others are dead letters."""
    for document in documents:
        expected = JobState.DEAD if document.path in plain.errors else JobState.COMPLETED
        job = archived.get(document.job_id or 0)
        if job is None:
            yield f"{document.path}: job {document.job_id} is not in the archive"
        elif job.state != expected:
            yield f"{document.path}: job {job.id} is {JobState(job.state).label}, not {expected.label}"


def check_tracebacks(documents: Iterable[Document], plain: PlainLoopResult) -> Iterator[str]:
    """Check that every attempt on a broken file recorded the same exception as the plain loop."""
    for document in documents:
        if document.path not in plain.errors:
            continue
        tracebacks = Execution.objects.for_job(document.job_id or 0).values_list("traceback", flat=True)
        error = plain.errors[document.path]
        if not tracebacks or any(error not in (text or "") for text in tracebacks):
            yield f"{document.path}: job {document.job_id} is missing a traceback for {error}"


def check_entries(entries: Iterable[CatalogueEntry], archived: dict[int, ArchivedJob]) -> Iterator[str]:
    """Check that every entry was rejected once, and then listed by a retry of the same job."""
    for entry in entries:
        job = archived.get(entry.job_id or 0)
        if job is None:
            yield f"{entry}: job {entry.job_id} is not in the archive"
        elif job.state != JobState.COMPLETED or job.attempt < 2 or entry.contact_count < 2 or entry.listed_at is None:
            yield (
                f"{entry}: not listed on a retry. Job {job.id} is {JobState(job.state).label} "
                f"(attempts: {job.attempt}, catalogue requests: {entry.contact_count})"
            )
