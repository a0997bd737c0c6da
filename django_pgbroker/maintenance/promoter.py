"""Make scheduled jobs pending when their time has come, for queues that no worker looks after at the moment."""

from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.store.due_queues import find_due_queues
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.promote import promote_jobs


class Promoter(OnDemandTask):
    """Scheduled to pending. Workers promote in their own queues too; both may, at once.

    Retries that would stand beside fresh jobs are left to the workers, who know how many they claim.
    """

    name = "promoter"
    interval_seconds = 15
    is_routine = True

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Promote up to ``batch`` jobs, shared out evenly so that one full queue cannot hold up the others."""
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
