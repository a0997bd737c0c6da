"""Archive expired jobs."""

from django_pgbroker.store.gateway import Gateway


def expire_jobs(gateway: Gateway, batch: int) -> list[int]:
    """Archive up to ``batch`` jobs that are past ``expires_at``, even in paused queues, and return their IDs.

    Running jobs are left to their worker, which enforces the deadline. Locked rows are skipped, so any number of
    processes can call this.
    """
    return [job_id for (job_id,) in gateway.fetch("expire_jobs", {"batch": batch})]
