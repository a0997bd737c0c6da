"""Reclaim jobs whose lease has expired, and check a worker's claims after an uncertain commit."""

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

#: Retries of jobs that are lost together are spread over this much time per job, so a hundred take a second.
_SPREAD_SECONDS = 0.01


def reclaim_jobs(
    gateway: Gateway,
    batch: int,
    quarantine_after: Callable[[str], int | None] = lambda _: None,
    *,
    grace_seconds: float = 0.0,
    review: Callable[[ExpiredLease], ExpiredLease | None] = lambda job: job,
) -> list[ReclaimedJob]:
    """Requeue up to ``batch`` jobs whose lease has expired, and return them.

    A job with no attempts left becomes a dead letter. One whose error is quarantined is parked. This is safe alongside
    other processes and the job's worker: the expiry is checked again under the row lock, and locked rows are skipped.

    Args:
        quarantine_after: Returns the number of crashes after which a job of the given type is quarantined.
        grace_seconds: Determines ``ExpiredLease.is_worker_gone``.
        review: Called for each job after the query, to add information that only the caller has. Returning ``None``
            leaves the job with its worker.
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
    """Use the retry policy that the job was enqueued with, or else that of its type if this process knows it."""
    policy = choose_retry_policy(registry.find(job.job_type), job.headers)
    seconds = wait_after(policy, job.attempt, random.random).seconds
    return judge_loss(job, seconds + spread_seconds * random.random(), quarantine_after)  # noqa: S311 - no secret


def find_claims_of_worker(gateway: Gateway, worker_id: int, registration: str | None = None) -> set[tuple[int, int]]:
    """Return the job ID and lease token of each claim that the database has for a worker."""
    params = {"worker_id": worker_id, "registration": registration}
    return {(job_id, token) for job_id, token in gateway.fetch("find_claims_of_worker", params)}


def find_recorded_claims(gateway: Gateway, claims: Collection[tuple[int, int]]) -> set[tuple[int, int]]:
    """Return the (job ID, lease token) pairs in ``claims`` that their worker has already acknowledged."""
    params = {
        "ids": array_of_integers(job_id for job_id, _ in claims),
        "tokens": array_of_integers(token for _, token in claims),
    }
    return {(job_id, token) for job_id, token in gateway.fetch("find_recorded_claims", params)}
