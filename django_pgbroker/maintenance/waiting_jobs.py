"""Tasks that promote, expire and park jobs that are waiting to run."""

from functools import partial

from django_pgbroker import telemetry
from django_pgbroker.maintenance.base import OnDemandTask, TickResult
from django_pgbroker.registry import registry
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.unknown_types import MovedJobs, park_unknown_jobs, wake_known_jobs
from django_pgbroker.store.waiting_jobs import expire_jobs, find_due_queues, promote_jobs


class Promoter(OnDemandTask):
    """Make scheduled jobs pending when they are due, in case no worker is polling their queue.

    Workers also promote jobs in their own queues, and both can do so concurrently. Retries that would compete with new
    jobs are left to the workers, which know how many jobs they claim.
    """

    name = "promoter"
    interval_seconds = 15
    is_routine = True

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Promote up to ``batch`` jobs, split evenly so that one full queue can't delay the others."""
        queues = find_due_queues(gateway)
        if not queues:
            return TickResult(0)
        share = max(batch // len(queues), 1)
        promotions = {queue.name: promote_jobs(gateway, queue.id, share, retry_share=0.0) for queue in queues}
        return TickResult(
            sum(promotion.moved for promotion in promotions.values()),
            has_more=any(promotion.moved >= share for promotion in promotions.values()),
            woken_queues=frozenset(name for name, promotion in promotions.items() if promotion.moved),
        )


class Expirer(OnDemandTask):
    """Archive jobs that weren't started before ``expires_at``, including those in paused queues.

    Claims already skip these jobs, so this only records the outcome.
    """

    name = "expirer"
    interval_seconds = 15

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        expired = len(expire_jobs(gateway, batch))
        return TickResult(expired, has_more=expired >= batch)


class UnknownTypeParker(OnDemandTask):
    """Park jobs of unknown types, and unpark them when a worker has their type.

    Claims skip these jobs anyway, but many of them at the head of a queue would make every claim slow.
    """

    name = "unknown_types"
    interval_seconds = 15

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        woken = wake_known_jobs(gateway, batch)
        parked = park_unknown_jobs(gateway, batch, registry.names())
        woken_count = sum(queue.jobs for queue in woken)
        parked_count = sum(job_type.jobs for job_type in parked)
        return TickResult(
            woken_count + parked_count,
            has_more=max(woken_count, parked_count) >= batch,
            woken_queues=frozenset(queue.name for queue in woken),
            reports=tuple(_report_unknown_type(job_type) for job_type in parked),
        )


def _report_unknown_type(parked: MovedJobs) -> partial[None]:
    return partial(
        telemetry.warning,
        "job_type.unknown",
        "No running worker has this job type. Its jobs are parked until you start a worker that does.",
        job_type=parked.name,
        jobs=parked.jobs,
    )
