"""Read the results of a job's parents or a run group's members."""

from django_pgbroker.domain.workflows.parent_results import ParentResult
from django_pgbroker.store.gateway import CallerGateway


def find_parent_results(
    gateway: CallerGateway, most: int, *, job_id: int | None = None, group_id: int | None = None
) -> list[ParentResult]:
    """Return the results of a job's completed parents in the order of its edges, or those of a run group's members.

    A group contributes the results of its members and nested groups, up to 100 levels deep, in creation order. An error
    leaves the caller's transaction usable.
    """
    params = {"id": job_id, "group_id": group_id, "most": most}
    return [ParentResult._make(row) for row in gateway.fetch_guarded("find_parent_results", params)]
