"""Act as an operator would: list the error groups, fix one cause, and redrive its dead letters."""

import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from django_pgbroker import JobFilter, JobState, redrive_jobs
from django_pgbroker.models import ArchivedJob, ErrorDelta, ErrorGroup
from example_project.documents.analysis import FALLBACK_ENCODING, Analysis, analyse_file
from example_project.documents.models import Document
from example_project.documents.progress import live_jobs

ACTOR = "demo"
GROUPS_SHOWN = 8
WAIT_SECONDS = 60


class Repair(NamedTuple):
    """The number of redriven jobs, the number that completed, and the problems with the others."""

    redriven: int
    completed: int
    mismatches: list[str]


def describe_groups() -> Iterator[str]:
    """Yield a table of the error groups that have dead letters, largest first."""
    groups = ErrorGroup.objects.filter(dead_count__gt=0).order_by("-dead_count", "fingerprint")
    yield f"{'error group':18}{'dead':>6}{'seen':>6}  error"
    for group in groups[:GROUPS_SHOWN]:
        error = f"{group.error_class.removeprefix('builtins.')}: {group.message or ''}".splitlines()[0]
        yield f"{group.fingerprint:016x}  {group.dead_count:>6}{group.seen_count:>6}  {error[:90]}"


def repair(pause: Callable[[], None]) -> Repair:
    """Set an encoding for each file whose declared one is wrong or unknown, and redrive those error groups.

    Args:
        pause: A function that waits briefly while jobs run.
    """
    job_ids: list[int] = []
    for group in ErrorGroup.objects.filter(dead_count__gt=0, error_class="builtins.SyntaxError"):
        if "encoding" not in (group.message or ""):
            continue
        dead = ArchivedJob.objects.filter(state=JobState.DEAD, fingerprint=group.fingerprint)
        ids = list(dead.values_list("id", flat=True))
        Document.objects.filter(job_id__in=ids).update(encoding=FALLBACK_ENCODING)
        chosen = JobFilter(fingerprint=f"{group.fingerprint:016x}")
        job_ids += redrive_jobs(chosen, actor=ACTOR, reason="set the correct encoding").ids
    wait_until(lambda: not live_jobs(job_ids), pause)
    documents = list(Document.objects.filter(job_id__in=job_ids))
    return Repair(len(job_ids), sum(is_done(document) for document in documents), list(find_mismatches(documents)))


def wait_for_groups(pause: Callable[[], None]) -> None:
    """Wait until the error groups include every error. A maintenance task updates them every few seconds."""
    wait_until(lambda: not ErrorDelta.objects.exists(), pause)


def wait_until(is_over: Callable[[], bool], pause: Callable[[], None]) -> None:
    """Wait until ``is_over()`` is true, for at most a minute. The comparison reports anything that is still missing."""
    until = time.monotonic() + WAIT_SECONDS
    while not is_over() and time.monotonic() < until:
        pause()


def is_done(document: Document) -> bool:
    """Return whether the document matches a direct analysis of its file."""
    found = Analysis(document.encoding, document.line_count or 0, document.token_count or 0, document.sha256)
    return bool(document.analysed_at) and found == analyse_file(Path(document.path), FALLBACK_ENCODING)


def find_mismatches(documents: list[Document]) -> Iterator[str]:
    """Yield a message for each file that the repair did not fix."""
    for document in documents:
        if not is_done(document):
            yield f"{document.path}: the result after the redrive differs from the plain loop"
