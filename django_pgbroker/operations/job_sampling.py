"""Answer questions about the job tables that no index serves, by reading a fixed number of pages."""

from django_pgbroker.operations.databases import open_caller_gateway

SAMPLED_PAGES = 200


def estimate_job_counts(using: str) -> dict[int, int]:
    """Return the approximate number of jobs by state. Rare states can be missing."""
    return dict(open_caller_gateway(using).fetch("estimate_job_counts", {"pages": SAMPLED_PAGES}))


def find_recently_finished(using: str, finished_below: int, dead_below: int, limit: int) -> list[int]:
    """Return the IDs below the given ones among the last few thousand jobs that finished."""
    params = {"pages": SAMPLED_PAGES, "finished_below": finished_below, "dead_below": dead_below, "bound": limit}
    return [job_id for (job_id,) in open_caller_gateway(using).fetch("find_recently_finished", params)]
