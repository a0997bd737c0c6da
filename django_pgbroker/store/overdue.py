"""Find running jobs that their worker should have stopped long ago, and take them back. Called by the overdue duty."""

from collections.abc import Sequence

from django_pgbroker.domain.records import AttemptResult, OverdueJob
from django_pgbroker.domain.verdicts import judge_overdue
from django_pgbroker.registry import choose_retry_policy, registry
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.failures.quarantine import divert_quarantined
from django_pgbroker.store.gateway import Gateway


def find_overdue_jobs(gateway: Gateway, batch: int, margin_seconds: float) -> list[OverdueJob]:
    """Up to ``batch`` running jobs that are so much older than their time-out.

    Raises:
        psycopg.OperationalError: the database is away.
    """
    params = {"batch": batch, "margin": float(margin_seconds)}
    return [OverdueJob._make(row) for row in gateway.fetch("find_overdue_jobs", params)]


def take_back_overdue_jobs(gateway: Gateway, jobs: Sequence[OverdueJob]) -> dict[int, AttemptResult]:
    """End these claims as timed out: their holder's verdict will be refused, as its token is over.

    Returns:
        The verdicts on those that were taken back, by the ids of the jobs; others were locked, or had just ended.

    Raises:
        psycopg.OperationalError: the database is away; nothing has moved.
    """
    judged = [judge_overdue(job, choose_retry_policy(registry.find(job.job_type), job.headers)) for job in jobs]
    results = divert_quarantined(gateway, judged)
    report = acknowledge_jobs(gateway, results)
    left = report.busy | report.stale
    return {result.job_id: result for result in results if result.job_id not in left}
