"""Count and display a batch's progress, as a live bar in a terminal or as plain lines elsewhere."""

import sys
import time
from collections.abc import Iterable
from itertools import batched
from typing import NamedTuple, Protocol, Self

from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn

from django_pgbroker import JobState
from django_pgbroker.models import ArchivedJob, Job
from example_project.documents.models import Batch, CatalogueEntry, Document

_IDS_PER_QUERY = 1000


class Count(NamedTuple):
    """The progress of a batch's jobs."""

    enqueued: int
    analysed: int = 0
    listed: int = 0
    dead: int = 0

    @property
    def done(self) -> int:
        """The number of jobs that have succeeded or are dead."""
        return self.analysed + self.listed + self.dead

    def __str__(self) -> str:
        return f"{self.analysed} analysed, {self.listed} listed, {self.dead} dead"


def count(batch: Batch, job_ids: set[int]) -> Count:
    """Count the results in the example's tables, and the batch's dead letters, without scanning the job history."""
    if not job_ids:
        return Count(0)
    dead = ArchivedJob.objects.filter(state=JobState.DEAD, id__gte=min(job_ids)).values_list("id", flat=True)
    return Count(
        enqueued=len(job_ids),
        analysed=Document.objects.filter(batch=batch, analysed_at__isnull=False).count(),
        listed=CatalogueEntry.objects.filter(document__batch=batch, listed_at__isnull=False).count(),
        dead=len(job_ids.intersection(dead)),
    )


def live_jobs(job_ids: Iterable[int]) -> set[int]:
    """Return the IDs in ``job_ids`` whose jobs have not finished."""
    live: set[int] = set()
    for some in batched(job_ids, _IDS_PER_QUERY):
        live.update(Job.objects.filter(id__in=some).values_list("id", flat=True))
    return live


class Display(Protocol):
    """Displays progress as it changes."""

    def show(self, now: Count) -> None:
        """Display the current progress."""

    def __enter__(self) -> Self: ...

    def __exit__(self, *error: object) -> None: ...


class Bar:
    """A progress bar for terminals."""

    def __init__(self, total: int) -> None:
        self._progress = Progress(
            BarColumn(bar_width=20), MofNCompleteColumn(), TextColumn("{task.fields[words]}"), TimeElapsedColumn()
        )
        self._task = self._progress.add_task("jobs", total=total, words="")

    def show(self, now: Count) -> None:
        self._progress.update(self._task, completed=now.done, words=str(now))

    def __enter__(self) -> Self:
        self._progress.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._progress.stop()


class Lines:
    """Prints at most one line per second, for logs and pipes."""

    def __init__(self, total: int) -> None:
        self._total = total
        self._last: Count | None = None
        self._next_at = 0.0

    def show(self, now: Count) -> None:
        """Print the progress if it has changed, and either a second has passed or the batch is done."""
        if now != self._last and (time.monotonic() >= self._next_at or now.done == self._total):
            self._last, self._next_at = now, time.monotonic() + 1
            sys.stdout.write(f"{now.done}/{self._total} jobs: {now}\n")
            sys.stdout.flush()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        pass


def display(total: int) -> Display:
    """Return the display that suits standard output, for a batch of ``total`` jobs."""
    return Bar(total) if sys.stdout.isatty() else Lines(total)
