"""Check from the jobs' history that the catalogue's jobs were unique and kept to their concurrency limit."""

from collections.abc import Iterator
from itertools import accumulate
from typing import NamedTuple

from django_pgbroker.models import ArchivedJob, Execution
from example_project.documents.catalogue import MAX_CONCURRENT_REQUESTS
from example_project.documents.jobs import list_in_catalogue
from example_project.documents.models import Batch, CatalogueEntry


class Listings(NamedTuple):
    entries: int
    jobs: int
    max_concurrent: int

    def __str__(self) -> str:
        return (
            f"Catalogue: {self.entries * 2:,} requests created {self.jobs:,} unique job{'s' * (self.jobs != 1)}. "
            f"At most {self.max_concurrent} ran at once, with a concurrency limit of {MAX_CONCURRENT_REQUESTS}."
        )

    def find_mismatches(self) -> Iterator[str]:
        if self.jobs != self.entries or self.max_concurrent > MAX_CONCURRENT_REQUESTS:
            yield f"expected one job for each catalogue entry, and at most {MAX_CONCURRENT_REQUESTS} running at once"


def count_listings(batch: Batch) -> Listings:
    """Return the catalogue statistics of a batch whose jobs have finished."""
    jobs = ArchivedJob.objects.filter(job_type__name=list_in_catalogue.name, correlation_id=f"batch-{batch.pk}")
    runs = Execution.objects.filter(job_id__in=jobs.values("id"))
    changes = sorted(change for run in runs for change in ((run.leased_at, 1), (run.finished_at, -1)))
    max_concurrent = max(accumulate(step for _, step in changes), default=0)
    return Listings(CatalogueEntry.objects.filter(document__batch=batch).count(), jobs.count(), max_concurrent)
