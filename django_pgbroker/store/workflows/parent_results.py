"""What the parents of a running job, or the members of a run group, answered; read on the caller's own connection."""

from django_pgbroker.domain.workflows.parent_results import ParentResult
from django_pgbroker.store.gateway import CallerGateway


def find_parent_results(
    gateway: CallerGateway, most: int, *, job_id: int | None = None, group_id: int | None = None
) -> list[ParentResult]:
    """The results of the completed parents of a job, in the order of its edges, or of the members of a run group.

    Of a group its members' and those of the groups within it, down to 100 levels, as they were made.

    Args:
        gateway: of the handler, or the caller.
        most: results to read.
        job_id: the job that waited for them.
        group_id: instead of it, the run group.

    Raises:
        django.db.DatabaseError: as the server answered; the caller's other writes are untouched.
    """
    params = {"id": job_id, "group_id": group_id, "most": most}
    return [ParentResult._make(row) for row in gateway.fetch_guarded("find_parent_results", params)]
