"""Erase the same selection in one or more databases."""

from django_pgbroker.operations.personal_data.erase import Erasure, ErasureReport
from django_pgbroker.operations.personal_data.request import Request, RequestReader, find_tenant_id
from django_pgbroker.store.personal_data.holds import Hold, find_holds


def erase_each(requests: list[Request], *, is_dry_run: bool) -> ErasureReport:
    """Erase in each database. Access to all of them is checked before anything is erased."""
    erasures = [Erasure(request, _find_other_holds(request, requests)) for request in requests]
    total = ErasureReport()
    for request, erasure in zip(requests, erasures, strict=True):
        report = erasure.preview() if is_dry_run else erasure.run()
        total.rows.update(report.rows)
        total.remaining_jobs += report.remaining_jobs
        total.held_tenants |= report.held_tenants
        total.problems.include(report.problems, request.prefix)
    return total


def erase_everywhere(reader: RequestReader) -> ErasureReport:
    first = erase_each(reader.read(), is_dry_run=False)
    if len(reader.aliases) == 1 or not first.is_complete:
        return first
    # No forwarding job is left, but one may have created its job, and its tenant, in a database that was already done.
    second = erase_each(reader.read(), is_dry_run=False)
    second.rows.update(first.rows)
    return second


def _find_other_holds(request: Request, requests: list[Request]) -> list[Hold]:
    """Return the legal holds in the other databases. They count because a database added later doesn't have them."""
    return [
        hold._replace(tenant_id=tenant_id)
        for other in requests
        if other is not request
        for hold in find_holds(other.gateway)
        if (tenant_id := find_tenant_id(request.gateway.alias, hold.tenant))
    ]
