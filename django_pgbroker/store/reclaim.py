"""Recover jobs whose lease has lapsed, and what a worker holds after a commit in doubt."""

import random
from collections.abc import Callable, Collection

from django_pgbroker.domain.failures.retry_by_error import wait_after
from django_pgbroker.domain.records import AttemptResult, ExpiredLease, ReclaimedJob
from django_pgbroker.domain.verdicts import judge_loss
from django_pgbroker.registry import choose_retry_policy, registry
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.failures.quarantine import divert_quarantined
from django_pgbroker.store.gateway import Gateway

#: Jobs that are lost together come back over so much more time for each of them: a hundred over a second.
_SPREAD_SECONDS = 0.01


def reclaim_jobs(
    gateway: Gateway,
    batch: int,
    quarantine_after: Callable[[str], int | None] = lambda _: None,
    *,
    grace_seconds: float = 0.0,
    review: Callable[[ExpiredLease], ExpiredLease | None] = lambda job: job,
) -> list[ReclaimedJob]:
    """Move up to ``batch`` lapsed jobs back to their queue, or to the dead letters when their attempts are spent.

    Those of a type whose losses are quarantined as an error wait there instead.

    Safe in any number of processes, and beside the owner: the acknowledge asks again, under the lock, whether the lease
    is over, and a row that somebody else holds is seen again on the next tick. The more jobs were lost together, the
    longer is the time over which they come back.

    Args:
        gateway: a connection of the broker's own.
        batch: the most jobs to move.
        quarantine_after: asked with a job type's name after how many deaths a job of it waits in quarantine.
        grace_seconds: decides ``LapsedJob.is_worker_gone``.
        review: called after the query, to add what only the caller knows. ``None`` leaves a job with its worker.

    Returns:
        What was moved.

    Raises:
        psycopg.OperationalError: the database is away; nothing has moved.
    """
    rows = gateway.fetch("find_lapsed_jobs", {"batch": batch, "grace": float(grace_seconds)})
    lapsed = [job for row in rows if (job := review(ExpiredLease(*row)))]
    if not lapsed:
        return []
    spread = _SPREAD_SECONDS * (len(lapsed) - 1)
    judged = [_judge(job, spread, quarantine_after(job.job_type)) for job in lapsed]
    results = {result.job_id: result for result in divert_quarantined(gateway, judged)}
    if workers := {job.worker_id for job in lapsed if job.is_shared and job.worker_id is not None}:
        gateway.execute("note_reclaimed_workers", {"ids": array_of_integers(workers)})
    spared = [job.id for job in lapsed if job.has_begun and not job.is_charged]
    report = acknowledge_jobs(gateway, list(results.values()), lapsed=True, spared=spared)
    return [
        ReclaimedJob(
            job.id,
            job.worker_id,
            job.queue,
            job.job_type,
            job.attempt,
            results[job.id].next_state,
            job.is_charged,
            job.tenant,
            job.correlation_id,
        )
        for job in lapsed
        if job.id not in report.busy and job.id not in report.stale
    ]


def _judge(job: ExpiredLease, spread_seconds: float, quarantine_after: int | None) -> AttemptResult:
    """It waits as was said when it was enqueued, or as its type says, where this process knows the type."""
    policy = choose_retry_policy(registry.find(job.job_type), job.headers)
    seconds = wait_after(policy, job.attempt, random.random).seconds
    return judge_loss(job, seconds + spread_seconds * random.random(), quarantine_after)  # noqa: S311 - no secret


def find_claims_of_worker(gateway: Gateway, worker_id: int, registration: str | None = None) -> set[tuple[int, int]]:
    """What the database says one worker holds: pairs of job id and lease token."""
    params = {"worker_id": worker_id, "registration": registration}
    return {(job_id, token) for job_id, token in gateway.fetch("find_claims_of_worker", params)}


def find_recorded_claims(gateway: Gateway, claims: Collection[tuple[int, int]]) -> set[tuple[int, int]]:
    """Which of these claims, pairs of job id and lease token, their owner has acknowledged already."""
    params = {
        "ids": array_of_integers(job_id for job_id, _ in claims),
        "tokens": array_of_integers(token for _, token in claims),
    }
    return {(job_id, token) for job_id, token in gateway.fetch("find_recorded_claims", params)}
