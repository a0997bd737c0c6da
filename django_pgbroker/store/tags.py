"""Write and search the tags of jobs."""

from collections.abc import Iterable, Mapping
from itertools import batched

from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.tenancy import is_visible

_ROWS_PER_STATEMENT = 10_000


def insert_tags(gateway: CallerGateway | Gateway, jobs: Mapping[int, NewJob]) -> None:
    """Store the tags of jobs that this transaction inserted. The keys are their IDs."""
    _write(gateway, "insert_tags", jobs.items())


def tag_existing_jobs(gateway: CallerGateway, calls: Iterable[tuple[int, NewJob]]) -> None:
    """Give jobs the tags of their duplicates. Each item is a job's ID and a duplicate."""
    _write(gateway, "tag_existing_jobs", calls)


def _write(gateway: CallerGateway | Gateway, statement: str, jobs: Iterable[tuple[int, NewJob]]) -> None:
    rows = ((job_id, job.spec.tenant, tag) for job_id, job in jobs for tag in job.tags)
    for batch in batched(rows, _ROWS_PER_STATEMENT):
        ids, tenants, tags = zip(*batch, strict=True)
        params = {"ids": array_of_integers(ids), "tenants": array_of_texts(tenants), "tags": array_of_texts(tags)}
        gateway.execute(statement, params)


def find_tagged_jobs(gateway: CallerGateway, tag: str, tenant: str | None, limit: int | None) -> list[int]:
    """Return the IDs of the existing jobs with a tag, newest first."""
    if tenant and not is_visible(tenant):
        return []
    return [job_id for (job_id,) in gateway.fetch("find_tagged_jobs", {"tag": tag, "tenant": tenant, "most": limit})]
