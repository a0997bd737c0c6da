"""Make scheduled jobs pending when they are due."""

from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.store.due_queues import find_due_queues
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.promote import promote_jobs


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
        done = {queue.name: promote_jobs(gateway, queue.id, share, retry_share=0.0) for queue in queues}
        return TickResult(
            sum(promotion.moved for promotion in done.values()),
            has_more=any(promotion.moved >= share for promotion in done.values()),
            woken_queues=frozenset(name for name, promotion in done.items() if promotion.moved),
        )
