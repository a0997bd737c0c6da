"""What an operator does the morning after: see which errors there are, fix one, and redrive its dead letters."""

import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from django_pgbroker import JobFilter, JobState, redrive_jobs
from django_pgbroker.models import ArchivedJob, ErrorDelta, ErrorGroup
from example_project.documents.analysis import GIVEN_ENCODING, Analysis, analyse_file
from example_project.documents.models import Document
from example_project.documents.progress import live_jobs

ACTOR = "demo"
GROUPS_SHOWN = 8
WAIT_SECONDS = 60


class Repair(NamedTuple):
    """What came of it: the jobs that were redriven, how many of them completed, and what is wrong with the others."""

    redriven: int
    completed: int
    complaints: list[str]


def describe_groups() -> Iterator[str]:
    """The groups with dead letters, one a line, the largest first."""
    groups = ErrorGroup.objects.filter(dead_count__gt=0).order_by("-dead_count", "fingerprint")
    yield f"{'error group':18}{'dead':>6}{'seen':>6}  error"
    for group in groups[:GROUPS_SHOWN]:
        error = f"{group.error_class.removeprefix('builtins.')}: {group.message or ''}".splitlines()[0]
        yield f"{group.fingerprint:016x}  {group.dead_count:>6}{group.seen_count:>6}  {error[:90]}"


def repair(pause: Callable[[], None]) -> Repair:
    """Say of every file whose encoding is wrong or unknown how to read it, and redrive the groups of these errors.

    Args:
        pause: lets a moment pass while jobs run.
    """
    job_ids: list[int] = []
    for group in ErrorGroup.objects.filter(dead_count__gt=0, error_class="builtins.SyntaxError"):
        if "encoding" not in (group.message or ""):
            continue
        dead = ArchivedJob.objects.filter(state=JobState.DEAD, fingerprint=group.fingerprint)
        ids = list(dead.values_list("id", flat=True))
        Document.objects.filter(job_id__in=ids).update(encoding=GIVEN_ENCODING)
        chosen = JobFilter(fingerprint=f"{group.fingerprint:016x}")
        job_ids += redrive_jobs(chosen, actor=ACTOR, reason="set the correct encoding").ids
    wait_until(lambda: not live_jobs(job_ids), pause)
    documents = list(Document.objects.filter(job_id__in=job_ids))
    return Repair(len(job_ids), sum(is_done(document) for document in documents), list(complain(documents)))


def wait_for_groups(pause: Callable[[], None]) -> None:
    """Return when the groups know of every error: a duty of the worker counts them every few seconds."""
    wait_until(lambda: not ErrorDelta.objects.exists(), pause)


def wait_until(is_over: Callable[[], bool], pause: Callable[[], None]) -> None:
    """Return when it is, or after a minute: what is missing then is told by the comparison."""
    until = time.monotonic() + WAIT_SECONDS
    while not is_over() and time.monotonic() < until:
        pause()


def is_done(document: Document) -> bool:
    """Whether the document holds what a plain reading of its file finds."""
    found = Analysis(document.encoding, document.line_count or 0, document.token_count or 0, document.sha256)
    return bool(document.analysed_at) and found == analyse_file(Path(document.path), GIVEN_ENCODING)


def complain(documents: list[Document]) -> Iterator[str]:
    """Name the files that the fix did not help."""
    for document in documents:
        if not is_done(document):
            yield f"{document.path}: the result after the redrive differs from the plain loop"
