"""Say of silent workers that they are lost, and forget those that stopped long ago."""

from functools import partial

from django_pgbroker import telemetry
from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.presence import mark_lost_workers, prune_workers


class Presence(OnDemandTask):
    """The list of workers as people see it. What a lost worker held comes back by its lease, not by this."""

    name = "presence"
    interval_seconds = 10

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Mark up to ``batch`` silent workers and delete up to ``batch`` old rows."""
        lost = [] if self.grace.was_outage(seconds_ago=0) else mark_lost_workers(gateway, batch)
        pruned = prune_workers(gateway, batch)
        reports = tuple(
            partial(
                telemetry.warning,
                "worker.lost",
                "A worker stopped sending heartbeats. Its jobs will be reclaimed when their leases expire.",
                worker=worker.name,
                id=worker.id,
                silent_seconds=round(worker.silent_seconds, 1),
            )
            for worker in lost
        )
        return TickResult(len(lost) + pruned, has_more=len(lost) >= batch or pruned >= batch, reports=reports)
