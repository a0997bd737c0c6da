"""Renew and extend leases, and reclaim jobs whose lease has expired or whose timeout has long passed."""

import random
from collections.abc import Callable, Collection, Sequence

from django_pgbroker.domain.attempt_results import LOST_AFTER_SUCCESS, decide_after_loss, decide_overdue
from django_pgbroker.domain.failures.no_retry import decide_lost_for_good, forbid_retry
from django_pgbroker.domain.failures.retry_by_error import wait_after
from django_pgbroker.domain.failures.timeout_limit import limit_timeouts
from django_pgbroker.domain.records import (
    AttemptResult,
    ClaimedJob,
    ExpiredLease,
    OverdueJob,
    ReclaimedJob,
    RenewalReport,
)
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.registry import choose_retry_policy, choose_timeout_limit, registry
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.arrays import array_of_booleans, array_of_integers
from django_pgbroker.store.direct_gateway import DirectGateway
from django_pgbroker.store.failures.quarantine import divert_quarantined
from django_pgbroker.store.gateway import CallerGateway, Gateway

_RENEWAL_STATUSES = RenewalReport._fields

#: Retries of jobs that are lost together are spread over this much time per job, so a hundred take a second.
_SPREAD_SECONDS = 0.01


def renew_leases(
    gateway: Gateway, claims: Collection[ClaimedJob], started: Collection[int], lease_seconds: float
) -> RenewalReport:
    """Renew leases for ``lease_seconds`` from now.

    Args:
        claims: At least one claim.
        started: The IDs of the jobs whose handler has started.

    Returns:
        The jobs that need attention. A ``busy`` job is locked and should be retried, a ``stale`` job has lost its
        lease, and a ``cancelled`` job should be stopped.
    """
    ordered = sorted(claims)
    params = {
        "ids": array_of_integers(claim.id for claim in ordered),
        "tokens": array_of_integers(claim.lease_token for claim in ordered),
        "begun": array_of_booleans(claim.id in started for claim in ordered),
        "lease_seconds": lease_seconds,
    }
    rows = gateway.fetch("renew_leases", params)
    return RenewalReport(
        *(frozenset(job_id for job_id, status in rows if status == field) for field in _RENEWAL_STATUSES)
    )


def record_starts(
    gateway: Gateway | DirectGateway,
    starting: Collection[ClaimedJob],
    succeeded: Collection[ClaimedJob],
    lease_seconds: float,
) -> set[int]:
    """Record starts and successes ahead of the poll cycle. Only the jobs whose IDs are returned may start."""
    states = {claim.id: (claim.id, claim.lease_token, True) for claim in succeeded}
    states |= {claim.id: (claim.id, claim.lease_token, False) for claim in starting}
    ids, tokens, has_succeeded = zip(*sorted(states.values()), strict=True)
    params = {
        "ids": array_of_integers(ids),
        "tokens": array_of_integers(tokens),
        "succeeded": array_of_booleans(has_succeeded),
        "lease_seconds": lease_seconds,
    }
    return {job_id for (job_id,) in gateway.fetch("record_starts", params)}


def extend_lease(gateway: CallerGateway, claim: ClaimedJob, lease_seconds: float) -> None:
    """Extend a lease until ``lease_seconds`` after the job's timeout. Do nothing if the lease is lost.

    This is for atomic jobs under ``REPEATABLE READ`` or ``SERIALIZABLE``, whose transaction cannot delete a row that
    was updated after its snapshot. The lease is extended once before the transaction starts, and heartbeats then leave
    the row alone.
    """
    gateway.execute("extend_lease", {"id": claim.id, "token": claim.lease_token, "lease_seconds": lease_seconds})


def expire_extended_leases(gateway: Gateway, lease_seconds: float) -> int:
    """Expire the extended leases of workers that sent no heartbeat for ``lease_seconds``, and return their number."""
    return gateway.execute("expire_extended_leases", {"lease_seconds": lease_seconds})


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
    rows = gateway.fetch("find_expired_leases", {"batch": batch, "grace": float(grace_seconds)})
    expired = [job for row in rows if (job := review(ExpiredLease(*row)))]
    if not expired:
        return []
    spread = _SPREAD_SECONDS * (len(expired) - 1)
    losses = [_decide_loss(job, spread, quarantine_after(job.job_type)) for job in expired]
    results = {result.job_id: result for result in divert_quarantined(gateway, losses)}
    if workers := {job.worker_id for job in expired if job.is_shared and job.worker_id is not None}:
        gateway.execute("mark_reclaimed_workers", {"ids": array_of_integers(workers)})
    spared = [job.id for job in expired if job.has_begun and not job.is_charged]
    report = acknowledge_jobs(gateway, list(results.values()), only_expired=True, spared=spared)
    return [
        ReclaimedJob(
            job.id,
            job.worker_id,
            job.queue,
            job.job_type,
            job.attempt,
            _find_next_state(job, results[job.id]),
            job.is_charged,
            job.tenant,
            job.correlation_id,
            results[job.id].reason if results[job.id].next_state is JobState.DEAD else None,
        )
        for job in expired
        if job.id not in report.busy and job.id not in report.stale
    ]


def _find_next_state(job: ExpiredLease, result: AttemptResult) -> JobState:
    """Return ``CANCELLED`` for a job that ``acknowledge_jobs`` didn't requeue because of a cancellation."""
    return JobState.CANCELLED if job.is_cancel_requested and not result.next_state.is_finished else result.next_state


def _decide_loss(job: ExpiredLease, spread_seconds: float, quarantine_after: int | None) -> AttemptResult:
    """Use the retry policy that the job was enqueued with, or else that of its type if this process knows it."""
    if job.has_succeeded:
        return AttemptResult(job.id, job.lease_token, Outcome.COMPLETED, JobState.COMPLETED, reason=LOST_AFTER_SUCCESS)
    job_type = registry.find(job.job_type)
    if job.is_start_certain and not job.has_begun and (job_type is None or job_type.at_most_once):
        return AttemptResult(job.id, job.lease_token, Outcome.RELEASED, JobState.PENDING)
    if job_type is not None and job_type.at_most_once:
        return decide_lost_for_good(job.id, job.lease_token, job.job_type)
    policy = choose_retry_policy(job_type, job.headers)
    seconds = wait_after(policy, job.attempt, random.random).seconds
    seconds += spread_seconds * random.random()  # noqa: S311 - no secret
    result = forbid_retry(decide_after_loss(job, seconds, quarantine_after), job_type)
    return limit_timeouts(result, job, choose_timeout_limit(job_type, job.max_attempts))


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


def find_overdue_jobs(gateway: Gateway | CallerGateway, batch: int, margin_seconds: float) -> list[OverdueJob]:
    """Return up to ``batch`` running jobs that are more than ``margin_seconds`` past their timeout."""
    params = {"batch": batch, "margin": float(margin_seconds)}
    return [OverdueJob._make(row) for row in gateway.fetch("find_overdue_jobs", params)]


def find_limit_holders(gateway: Gateway, job_ids: Collection[int]) -> set[int]:
    """Return those of these running jobs that hold a concurrency limit or a sequence."""
    return {job_id for (job_id,) in gateway.fetch("find_limit_holders", {"ids": array_of_integers(job_ids)})}


def reclaim_overdue_jobs(gateway: Gateway, jobs: Sequence[OverdueJob]) -> dict[int, AttemptResult]:
    """End these claims as timed out. Their fencing tokens become invalid, so the worker's results are rejected.

    Return the results by job ID. Jobs that are locked or have just finished are left out.
    """
    results = divert_quarantined(gateway, map(_decide_overdue, jobs))
    report = acknowledge_jobs(gateway, results)
    skipped = report.busy | report.stale
    return {result.job_id: result for result in results if result.job_id not in skipped}


def _decide_overdue(job: OverdueJob) -> AttemptResult:
    job_type = registry.find(job.job_type)
    result = forbid_retry(decide_overdue(job, choose_retry_policy(job_type, job.headers)), job_type)
    return limit_timeouts(result, job, choose_timeout_limit(job_type, job.max_attempts))
