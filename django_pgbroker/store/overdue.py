"""Find and reclaim jobs that are running long after their timeout."""

from collections.abc import Sequence

from django_pgbroker.domain.records import AttemptResult, OverdueJob
from django_pgbroker.domain.verdicts import judge_overdue
from django_pgbroker.registry import choose_retry_policy, registry
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.failures.quarantine import divert_quarantined
from django_pgbroker.store.gateway import Gateway


def find_overdue_jobs(gateway: Gateway, batch: int, margin_seconds: float) -> list[OverdueJob]:
    """Return up to ``batch`` running jobs that are more than ``margin_seconds`` past their timeout."""
    params = {"batch": batch, "margin": float(margin_seconds)}
    return [OverdueJob._make(row) for row in gateway.fetch("find_overdue_jobs", params)]


def take_back_overdue_jobs(gateway: Gateway, jobs: Sequence[OverdueJob]) -> dict[int, AttemptResult]:
    """End these claims as timed out. Their fencing tokens become invalid, so the worker's results are rejected.

    Return the results by job ID. Jobs that are locked or have just finished are left out.
    """
    judged = [judge_overdue(job, choose_retry_policy(registry.find(job.job_type), job.headers)) for job in jobs]
    results = divert_quarantined(gateway, judged)
    report = acknowledge_jobs(gateway, results)
    left = report.busy | report.stale
    return {result.job_id: result for result in results if result.job_id not in left}
