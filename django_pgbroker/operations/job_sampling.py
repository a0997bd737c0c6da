"""Answer questions about the job tables that no index serves, by reading a fixed number of pages."""

from django_pgbroker.operations.databases import open_caller_gateway

SAMPLED_PAGES = 200


def estimate_job_counts(using: str) -> dict[int, int]:
    """Return the approximate number of jobs by state. Rare states can be missing."""
    return dict(open_caller_gateway(using).fetch("estimate_job_counts", {"pages": SAMPLED_PAGES}))


def find_recently_finished(using: str, below_id: int, limit: int) -> list[int]:
    """Return the IDs below ``below_id`` among the last few thousand jobs that finished."""
    params = {"pages": SAMPLED_PAGES, "below_id": below_id, "bound": limit}
    return [job_id for (job_id,) in open_caller_gateway(using).fetch("find_recently_finished", params)]
